//! Takes over the certificates that another ACME client has obtained. The leader then renews them
//! like its own.

use crate::demand::is_certifiable;
use std::{collections::BTreeMap, sync::Arc};
use swarm_acme::{schedule::default_renewal, settings::directory_url, writes::to_stored};
use swarm_pki::ServerCertificate;
use swarm_state::{AcmeCertificate, Certificate, Change, KeyedChain, Object, State};
use swarm_types::{AcmeSpec, CertificateId, Payload, Timestamp, routes::RouteImportPlan};

/// A name keeps its certificate from the same server if that lasts at least as long.
pub fn import_certificates(
    state: &State,
    acme: &AcmeSpec,
    pems: &BTreeMap<String, Payload>,
    now: Timestamp,
    plan: &mut RouteImportPlan,
) -> Vec<Change> {
    let mut valid = Vec::new();
    for (title, pem) in pems {
        match parse_valid(pem, now) {
            Ok(certificate) => valid.push(certificate),
            Err(reason) => {
                plan.warnings.push(format!("the certificate {title} is left out: {reason}"))
            }
        }
    }
    if acme.email.is_empty() && !valid.is_empty() {
        let warning = "the certificates will not be renewed until you run \
                       `swarm update --acme-email ADDRESS`";
        plan.warnings.push(warning.to_owned());
    }

    // Each name gets the certificate that expires last.
    valid.sort_by_key(|(_, keyed)| keyed.expires_at);
    let latest = BTreeMap::from_iter(
        valid.iter().flat_map(|(names, keyed)| names.iter().map(move |name| (name, keyed))),
    );

    let directory = directory_url(acme);
    let mut changes = Vec::new();
    for (name, keyed) in latest.into_iter().filter(|(name, _)| is_certifiable(name)) {
        let stored = state.certificate_named(name);
        let keeps_own = stored.and_then(|stored| stored.acme.as_ref()).is_some_and(|own| {
            own.directory == directory && own.keyed.expires_at >= keyed.expires_at
        });
        if keeps_own {
            continue;
        }

        plan.changes.push(format!("certificate of {name}, valid until {}", keyed.expires_at));
        let create = || Certificate::new(CertificateId::from_random(rand::random()), name.clone());
        let acme = Some(AcmeCertificate {
            keyed: keyed.clone(),
            directory: directory.to_owned(),
            renew_at: default_renewal(keyed),
        });
        let object = Object::Certificate(Arc::new(Certificate {
            acme,
            failure: None,
            ..stored.map_or_else(create, |stored| (**stored).clone())
        }));
        changes.push(if stored.is_some() {
            Change::update(object)
        } else {
            Change::create(object)
        });
    }

    changes
}

fn parse_valid(pem: &Payload, now: Timestamp) -> Result<(Vec<String>, KeyedChain), String> {
    let parsed = ServerCertificate::from_pem(pem.bytes()).map_err(|error| error.to_string())?;
    let start = Timestamp::from_system(parsed.not_before);
    let end = Timestamp::from_system(parsed.not_after);
    if !(start..end).contains(&now) {
        return Err(format!("it is valid only from {start} until {end}"));
    }

    Ok((parsed.names.clone(), to_stored(parsed, start)))
}
