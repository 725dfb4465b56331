//! Passes published ports between Docker's swarm and this one while both run on the same hosts.
//!
//! The setting is a label of the cluster and not of the service. So only an admin changes it, it is
//! in no revision, and one write switches several services.

use crate::{Labels, text_enum::text_enum};

text_enum! {
    /// How the nodes treat the ingress ports of a service. They reserve none of them, so dockerd
    /// can bind them at any time.
    #[derive(Default)]
    PortHandover as "PortHandover" {
        /// Docker's tasks receive the new connections.
        #[default] Standby = "standby",
        /// The tasks of this swarm receive the new connections. While none is in service, Docker's
        /// tasks do.
        Override = "override",
    }
}

impl PortHandover {
    /// The name of a service follows it. The service need not exist yet.
    pub const LABEL_PREFIX: &str = "swarm.adopt.ports.";

    #[must_use]
    pub fn label(service_name: &str) -> String {
        format!("{}{service_name}", Self::LABEL_PREFIX)
    }

    #[must_use]
    pub fn of(cluster_labels: &Labels, service_name: &str) -> Option<Self> {
        cluster_labels.get(&Self::label(service_name))?.parse().ok()
    }
}
