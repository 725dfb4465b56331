//! Reads the labels `traefik.http.serverstransports.NAME.*`, which say how the proxy verifies tasks
//! with the scheme `https`.

use super::{
    fields::{Field, Fields, group_fields},
    report::Report,
};
use crate::{grants::name_in_labels, normalize::parse_host, route::TaskTls};
use std::{collections::BTreeMap, sync::Arc};
use swarm_types::ProxySpec;

/// Applies to the load balancers that name no transport.
const DEFAULT_NAME: &str = "default";
/// Each handshake reads the roots.
const ROOTS_BYTES_MAX: usize = 16 << 10;

/// The error is the reason why the routes with this transport are closed.
type Transport = Result<Arc<TaskTls>, String>;

/// The transports that the load balancers of one service can name. Only those of the proxy's
/// settings have an `@` in their keys.
pub(super) struct Transports(BTreeMap<String, Transport>);

impl Transports {
    pub(super) fn read(
        groups: BTreeMap<String, Vec<Field<'_>>>,
        proxy: &ProxySpec,
        report: &mut Report,
    ) -> Self {
        // The import has reported their problems.
        let configured = group_fields(proxy.transports.as_ref()).map(|(name, fields)| {
            (name.to_owned(), read_transport(fields, &mut Report::default()))
        });
        let own = groups.into_iter().map(|(name, fields)| (name, read_transport(fields, report)));
        Self(own.chain(configured).collect())
    }

    pub(super) fn resolve(&self, reference: Option<&str>) -> Transport {
        let Some(reference) =
            reference.filter(|reference| !["", ProxySpec::DEFAULT_TRANSPORT].contains(reference))
        else {
            let default = self.0.get(DEFAULT_NAME).or(self.0.get(ProxySpec::DEFAULT_TRANSPORT));
            return default.cloned().unwrap_or_else(|| Ok(Arc::default()));
        };

        let transport = self
            .0
            .get(&reference.to_ascii_lowercase())
            .or_else(|| self.0.get(&name_in_labels(reference)?))
            .cloned();
        transport.unwrap_or_else(|| {
            Err(format!(
                "neither the service nor `swarm route import` has defined the serverstransport \
                 {reference}"
            ))
        })
    }
}

pub(super) fn read_transport(fields: Vec<Field<'_>>, report: &mut Report) -> Transport {
    report.demote_errors(|report| {
        let mut fields = Fields::new(fields, report);
        fields.close_on(
            &["certificates", "peercerturi", "spiffe", "ciphersuites", "minversion", "maxversion"],
            "",
        );
        fields.ignore(&["forwardingtimeouts", "maxidleconnsperhost"], "");
        // Only gRPC uses HTTP/2.
        fields.flag("disablehttp2");

        let parse_name = |name| {
            parse_host(name).filter(|host| !host.starts_with('*')).ok_or("expected a host name")
        };
        let tls = TaskTls {
            server_name: fields.optional("servername", parse_name),
            roots: fields.optional("rootcas", parse_roots),
            skips_verification: fields.flag("insecureskipverify"),
        };

        fields.finish().map_or(Ok(Arc::new(tls)), Err)
    })
}

pub(super) fn parse_roots(value: &str) -> Result<String, &'static str> {
    let is_valid = value.len() <= ROOTS_BYTES_MAX
        && value.split(',').all(|item| item.trim().starts_with("-----BEGIN CERTIFICATE-----"));
    if !is_valid {
        return Err("expected up to 16 KiB of certificates in PEM; the proxy reads no file");
    }

    Ok(value.replace(',', "\n"))
}
