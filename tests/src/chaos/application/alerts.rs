//! Compares the outages that the test has caused or observed with the alerts that the webhook has
//! received.

use super::{installation::Installation, plan::Incident};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, Instant},
};

pub(super) const ALERT_WAIT: Duration = Duration::from_secs(10);
/// Covers an election, the heartbeat timeout under a new leader, and one and a half waits.
pub(super) const LASTING_OUTAGE: Duration = Duration::from_secs(70);
/// A manager without a leader knows of no other problem.
const NO_LEADER: &str = "finds no leader";

pub(super) struct Outage {
    /// The title of an error must contain one of these.
    titles: Vec<String>,
    period: Range<Instant>,
}

impl Outage {
    /// The outage ends now.
    pub(super) fn of_stack(stack: &str, since: Instant) -> Self {
        Self {
            titles: vec![
                format!("{stack}_web runs"),
                format!("{stack}_db runs"),
                NO_LEADER.to_owned(),
            ],
            period: since..Instant::now(),
        }
    }

    /// Returns `None` for an incident that leaves the host in service, or in planned work.
    pub(super) fn of_host(
        incident: Incident,
        host: u8,
        is_drained: bool,
        period: Range<Instant>,
    ) -> Option<Self> {
        let title = match incident {
            Incident::ManagerCrash | Incident::ContainerCrash => return None,
            Incident::SiteReboot => NO_LEADER.to_owned(),
            Incident::FullDisk => format!("h{host} is short of disk space"),
            _ if is_drained => return None,
            _ => format!("h{host} is down"),
        };
        Some(Self { titles: vec![title], period })
    }

    /// Finds an error that was open at the start of the outage, or arrived during it.
    fn find_alert<'a>(&self, alerts: &'a [(Instant, Value)]) -> Option<&'a Value> {
        let during =
            alerts.iter().filter(|(at, _)| self.period.contains(at)).map(|(_, alert)| alert);
        during.chain(open_alerts(alerts, self.period.start)).find(|alert| {
            let title = alert["Title"].as_str().unwrap_or_default();
            alert["State"] == "firing"
                && alert["Severity"] == "error"
                && self.titles.iter().any(|part| title.contains(part))
        })
    }
}

pub(super) fn open_alerts(
    alerts: &[(Instant, Value)],
    time: Instant,
) -> impl Iterator<Item = &Value> {
    let newest = BTreeMap::from_iter(
        alerts
            .iter()
            .filter(|(at, _)| *at <= time)
            .map(|(_, alert)| (alert["Key"].as_str(), alert)),
    );
    newest.into_values().filter(|alert| alert["State"] == "firing")
}

/// Prints all alerts, and fails if a lasting outage has none.
pub(super) fn check_alerts(installation: &Installation, outages: &[Outage]) -> Result<()> {
    let second = |at: Instant| (at - installation.started_at).as_secs();
    let alerts = installation.webhook.alerts();
    for (at, alert) in &alerts {
        let fields = ["State", "Severity", "Title", "Cause"]
            .map(|field| alert[field].as_str().unwrap_or_default());
        println!("alert at {} s: {}", second(*at), fields.join(": "));
    }
    let mut silent = Vec::new();
    for outage in
        outages.iter().filter(|outage| outage.period.end - outage.period.start >= LASTING_OUTAGE)
    {
        let period =
            format!("from {} s to {} s", second(outage.period.start), second(outage.period.end));
        match outage.find_alert(&alerts) {
            Some(alert) => println!("the outage {period} sent {}", alert["Title"]),
            None => silent.push(format!("none of {:?} {period}", outage.titles)),
        }
    }
    ensure!(silent.is_empty(), "lasting outages sent no alert: {}", silent.join("; "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_an_open_alert_of_the_same_subject_covers_an_outage() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let alert = |second, state, title| {
            (at(second), json!({"Key": title, "Title": title, "State": state, "Severity": "error"}))
        };
        let alerts = [
            alert(10, "firing", "h1 is down"),
            alert(20, "resolved", "h1 is down"),
            alert(30, "firing", "h2 is down"),
        ];
        let is_covered = |(from, to)| {
            Outage { titles: vec!["h1 is down".to_owned()], period: at(from)..at(to) }
                .find_alert(&alerts)
                .is_some()
        };
        assert_eq!(
            [(0, 9), (5, 15), (12, 18), (21, 40)].map(is_covered),
            [false, true, true, false]
        );
    }
}
