//! Checks networks, secrets and configs.

use super::{
    checker::{Checker, Risk},
    labels::{LabelOwner, check_labels},
};
use crate::grants::Field;
use std::collections::BTreeMap;
use swarm_routing::is_host_granted;
use swarm_types::{
    DRIVER_OVERLAY, Driver, Ipam, NetworkCreate, OPTION_ENCRYPTED, OPTION_MTU, PayloadSpec,
    SCOPE_SWARM, access::GrantKind, is_default,
};

pub(super) fn check_network(checker: &mut Checker<'_>, spec: &NetworkCreate) {
    let NetworkCreate {
        name,
        check_duplicate: _,
        driver,
        scope,
        enable_ipv4: _,
        enable_ipv6: _,
        ipam,
        internal: _,
        attachable: _,
        ingress,
        config_only,
        config_from,
        options,
        labels,
    } = spec;
    if !checker.check_size(spec) {
        return;
    }

    let stored = checker.view.state.network_named(name);
    checker.check_name(name, stored.map(|stored| &stored.spec.labels));
    check_labels(checker, LabelOwner::Network, labels);

    for (field, is_valid) in [
        ("Driver", matches!(driver.as_str(), "" | DRIVER_OVERLAY)),
        ("Scope", matches!(scope.as_str(), "" | SCOPE_SWARM)),
        ("Ingress", !ingress),
        ("ConfigOnly", !config_only),
        ("ConfigFrom", config_from.iter().all(is_default)),
    ] {
        if !is_valid {
            let message = "a deployer creates only plain overlay networks; an admin can create and \
                           grant others";
            checker.report(Risk::Host, field, message, None);
        }
    }

    if let Some(Ipam { driver, options, config }) = ipam {
        let has_default_driver =
            matches!(driver.as_str(), "" | "default") && options.iter().all(BTreeMap::is_empty);
        checker.check_field(Field::IPAM, has_default_driver && config.is_empty());
    }
    checker.check_field(
        Field::NETWORK_OPTIONS,
        options.keys().all(|key| key == OPTION_ENCRYPTED || key == OPTION_MTU),
    );
}

/// A template in the data reads only what its task has anyway.
pub(super) fn check_payload(
    checker: &mut Checker<'_>,
    kind: GrantKind,
    spec: &PayloadSpec,
    hosts: &[String],
) {
    let PayloadSpec {
        name,
        labels,
        data: _,
        driver,
        templating: None | Some(Driver { name: _, options: _ }),
    } = spec;
    if !checker.check_size(&(name, labels, &spec.templating)) {
        return;
    }

    let state = &checker.view.state;
    let stored = match kind {
        GrantKind::Secret => state.secret_named(name).map(|stored| &stored.spec.labels),
        _ => state.config_named(name).map(|stored| &stored.spec.labels),
    };
    checker.check_name(name, stored);
    check_labels(checker, LabelOwner::Payload, labels);

    if driver.is_some() {
        checker.report(Risk::OtherStacks, "Driver", "a secret must bring its own data", None);
    }
    for host in hosts.iter().filter(|host| !is_host_granted(&checker.policy.grants, host)) {
        checker.require(Risk::OtherStacks, "Data", GrantKind::Host, host);
    }
}
