//! Evaluates the filters of a container list that the engine would answer wrongly: `is-task`,
//! `network`, `publish` and `volume`.

use crate::{http::filters::Filters, task_containers::is_task};
use serde_json::Value;
use std::ops::RangeInclusive;
use swarm_engine_api::{Query, with_parameter};

#[derive(Debug, Default, PartialEq)]
pub(super) struct ContainerFilter {
    is_task: Option<bool>,
    /// The values of `publish` and `expose`. One match of either kind suffices.
    ports: Vec<PortFilter>,
    volumes: Vec<String>,
    /// Names and id prefixes.
    networks: Vec<String>,
    limit: Option<usize>,
}

impl ContainerFilter {
    /// Returns the gateway's filters and the query for the engine. Invalid filters stay in the
    /// query, so that the engine reports them.
    pub(super) fn split_query(query: &str) -> (Self, String) {
        let mut filters = Filters::of(query).unwrap_or_default();
        let has_word =
            |words: [&str; 2]| filters.words("is-task").iter().any(|word| words.contains(word));
        let is_task = if has_word(["true", "1"]) {
            Some(true)
        } else if has_word(["false", "0"]) {
            Some(false)
        } else {
            None
        };

        let parse = |key, field| {
            filters.words(key).into_iter().map(move |word| PortFilter::parse(field, word))
        };
        let ports: Option<Vec<_>> =
            parse("publish", "PublicPort").chain(parse("expose", "PrivatePort")).collect();
        let volumes = filters.words("volume").into_iter().map(str::to_owned).collect();
        let networks = filters.words("network").into_iter().map(str::to_owned).collect();

        let mut own =
            Self { is_task, ports: ports.unwrap_or_default(), volumes, networks, limit: None };
        if own == Self::default() {
            return (own, query.to_owned());
        }

        filters.remove("network");
        if own.is_task.is_some() {
            filters.remove("is-task");
        }
        if !own.ports.is_empty() {
            filters.remove("publish");
            filters.remove("expose");
        }
        let mut query = filters.replace_in(query);

        own.limit = Query::parse(&query).get("limit").parse().ok().filter(|limit| *limit > 0);
        if own.limit.is_some() {
            // A limit applies after the filters, and includes stopped containers.
            query = with_parameter(&with_parameter(&query, "limit", "0"), "all", "1");
        }

        (own, query)
    }

    /// The summaries must be edited already.
    pub(super) fn apply(&self, summaries: &mut Vec<Value>) {
        summaries.retain(|summary| self.matches(summary));
        summaries.truncate(self.limit.unwrap_or(usize::MAX));
    }

    fn matches(&self, summary: &Value) -> bool {
        let items = |field: &str| summary[field].as_array().into_iter().flatten();
        let has_volume = |volume: &String| {
            items("Mounts").any(|mount| {
                ["Name", "Source", "Destination"].iter().any(|field| mount[field] == *volume)
            })
        };
        let is_on = |network: &String| {
            let mut endpoints =
                summary["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
            endpoints.any(|(name, endpoint)| {
                name == network
                    || endpoint["NetworkID"].as_str().is_some_and(|id| id.starts_with(network))
            })
        };

        let matches_task = self.is_task.is_none_or(|expected| is_task(summary) == expected);
        let matches_port = self.ports.is_empty()
            || self.ports.iter().any(|filter| items("Ports").any(|port| filter.matches(port)));
        let matches_network = self.networks.is_empty() || self.networks.iter().any(is_on);
        let matches_volume = self.volumes.is_empty() || self.volumes.iter().any(has_volume);
        matches_task && matches_port && matches_network && matches_volume
    }
}

#[derive(Debug, PartialEq)]
struct PortFilter {
    field: &'static str,
    numbers: RangeInclusive<u64>,
    protocol: String,
}

impl PortFilter {
    /// Parses `PORT[-PORT][/PROTOCOL]`.
    fn parse(field: &'static str, text: &str) -> Option<Self> {
        let (range, protocol) = text.split_once('/').unwrap_or((text, ""));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let first: u16 = first.parse().ok()?;
        let last: u16 = last.parse().ok()?;
        let protocol = if protocol.is_empty() { "tcp" } else { protocol }.to_owned();
        (first <= last).then_some(Self { field, numbers: first.into()..=last.into(), protocol })
    }

    fn matches(&self, port: &Value) -> bool {
        port["Type"] == self.protocol
            && self.numbers.contains(&port[self.field].as_u64().unwrap_or_default())
    }
}
