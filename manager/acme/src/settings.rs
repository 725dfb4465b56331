//! Decides which names go to which ACME server.

use crate::dns::zones::validating_zone;
use std::net::IpAddr;
use swarm_state::{ExternalEffect, State};
use swarm_types::AcmeSpec;

pub(crate) const LETS_ENCRYPT: &str = instant_acme::LetsEncrypt::Production.url();
const INTERNAL_SUFFIXES: [&str; 6] =
    [".localhost", ".localdomain", ".local", ".internal", ".lan", ".home.arpa"];
/// Only a private ACME server can validate these.
const UNDELEGATED_SUFFIXES: [&str; 5] = [".test", ".example", ".invalid", ".corp", ".home"];

pub fn directory_url(acme: &AcmeSpec) -> &str {
    if acme.directory.is_empty() { LETS_ENCRYPT } else { &acme.directory }
}

/// A wildcard needs the challenge DNS-01.
pub fn uses_acme(state: &State, acme: &AcmeSpec, name: &str) -> bool {
    let is_on =
        !acme.email.is_empty() && state.check_rehearsal(ExternalEffect::CertificateOrder).is_ok();
    if !is_on {
        return false;
    }

    let can_validate = !name.starts_with('*') || validating_zone(state, name).is_some();
    can_validate && !is_internal(acme, name)
}

pub fn is_internal(acme: &AcmeSpec, name: &str) -> bool {
    let ends_with_any = |suffixes: &[&str]| suffixes.iter().any(|suffix| name.ends_with(suffix));
    let is_public_ca =
        [LETS_ENCRYPT, instant_acme::LetsEncrypt::Staging.url()].contains(&directory_url(acme));

    !name.contains('.')
        || name.parse::<IpAddr>().is_ok()
        || ends_with_any(&INTERNAL_SUFFIXES)
        || (is_public_ca && ends_with_any(&UNDELEGATED_SUFFIXES))
}
