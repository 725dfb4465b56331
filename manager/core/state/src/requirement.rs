//! Finds the release that a batch or a state needs. The manager's version gate compares it with the
//! releases of the managers.

use crate::{Batch, Change, Cluster, Guard, Object, State, Table};
use std::fmt;
use swarm_types::{DnsProvider, Extensions, Release};

/// A feature that only managers from `release` on know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requirement {
    pub release: Release,
    pub feature: Feature,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Feature {
    Table(Table),
    /// The name of a label of a service.
    Label(String),
    /// The flag of a setting of the cluster.
    Setting(&'static str),
    /// An older manager would drop the issuers, and the credential would then exceed them.
    CredentialIssuers,
    /// The provider of a DNS zone.
    DnsZone(DnsProvider),
    /// An older manager would drop the slot from the record, and its next task would start empty.
    AnonymousVolumes,
    /// An older manager would restore only the first member.
    MemberRestore,
    /// An older manager would drop the home, and tie its services to the lost node again.
    Homes,
}

/// This build must not use the state, because it would ignore or drop a part of it.
#[derive(Debug, thiserror::Error)]
#[error(
    "a newer release wrote this state: install release {0} or later; this is release {current}",
    current = Release::CURRENT
)]
pub struct NewerState(Release);

impl Requirement {
    pub const ANONYMOUS_VOLUMES: Self =
        Self { release: Release::V0_3, feature: Feature::AnonymousVolumes };

    pub const HOMES: Self = Self { release: Release::V0_4, feature: Feature::Homes };

    /// Whether the gate ignores a silent manager whose node is down. The loss of that host is the
    /// reason for the restore that needs a home. If it returns with an older release, it stops.
    #[must_use]
    pub fn ignores_lost_managers(&self) -> bool {
        self.feature == Feature::Homes
    }

    /// Whether a batch with the feature passes the gate without a query of the managers.
    #[must_use]
    pub fn is_met(&self, state: &State) -> bool {
        self.release <= state.min_release()
    }

    /// Returns the newest feature of a batch that needs more than [`State::min_release`].
    ///
    /// A label that its service already has needs nothing, so that the service can always be
    /// scaled, rolled back and planned.
    #[must_use]
    pub fn unmet(state: &State, batch: &Batch) -> Option<Self> {
        // An older manager cannot decode a guard on a new table either.
        let guarded = batch.guards.iter().map(|guard| match guard {
            Guard::At(key, _) => key.table(),
            Guard::Unchanged(table, _) => *table,
        });
        let changed = batch.changes.iter().map(|change| change.key().table());
        let tables = guarded
            .chain(changed)
            .map(|table| Self { release: table.since(), feature: Feature::Table(table) });

        let services = batch.changes.iter().filter_map(|change| match change {
            Change::Put { object: Object::Service(service), .. } => Some(service),
            _ => None,
        });
        let labels = services.flat_map(|service| {
            service.current.spec.labels.iter().filter_map(move |(name, value)| {
                let release = Extensions::required_release(name, value)?;
                let is_stored = state
                    .service(service.id)
                    .is_some_and(|stored| stored.has_stored_label(name, value));
                if is_stored {
                    None
                } else {
                    Some(Self { release, feature: Feature::Label(name.clone()) })
                }
            })
        });

        // A new cluster has one manager, which sets the minimum itself.
        let settings = batch.changes.iter().filter_map(|change| match change {
            Change::Put { object: Object::Cluster(cluster), .. } if state.cluster().is_some() => {
                cluster
                    .api
                    .spec
                    .newest_setting()
                    .map(|(flag, release)| Self { release, feature: Feature::Setting(flag) })
            }
            _ => None,
        });

        let fields = batch.changes.iter().filter_map(|change| match change {
            Change::Put { object: Object::User(user), .. }
                if user
                    .api
                    .credentials
                    .iter()
                    .any(|credential| !credential.origin.issuers.is_empty()) =>
            {
                Some(Self { release: Release::V0_2, feature: Feature::CredentialIssuers })
            }
            Change::Put { object: Object::Cluster(cluster), .. } if state.cluster().is_some() => {
                let providers = cluster.dns_zones.values().map(|zone| zone.provider);
                let newest = providers.max_by_key(|provider| provider.profile().since)?;
                Some(Self { release: newest.profile().since, feature: Feature::DnsZone(newest) })
            }
            Change::Put { object: Object::Volume(volume), .. } if volume.anonymous.is_some() => {
                Some(Self::ANONYMOUS_VOLUMES)
            }
            Change::Put { object: Object::VolumeMove(moving), .. }
                if moving.members().is_some() =>
            {
                Some(Self { release: Release::V0_3, feature: Feature::MemberRestore })
            }
            _ => None,
        });

        let homes = batch.changes.iter().filter_map(|change| match change {
            Change::Put { object: Object::Cluster(cluster), .. } if !cluster.homes.is_empty() => {
                Some(Self::HOMES)
            }
            _ => None,
        });

        tables
            .chain(labels)
            .chain(settings)
            .chain(fields)
            .chain(homes)
            .filter(|requirement| !requirement.is_met(state))
            .max_by_key(|requirement| requirement.release)
    }
}

impl Cluster {
    /// Checks that this build knows all features that the cluster uses.
    pub fn check_release(&self) -> Result<(), NewerState> {
        match self.min_release {
            Some(release) if release > Release::CURRENT => Err(NewerState(release)),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Table(Table::RegistryLogins) => f.write_str("a login to a registry"),
            Self::Table(Table::Sso) => f.write_str("single sign-on"),
            Self::Table(table) => write!(f, "the use of {}", format!("{table:?}").to_lowercase()),
            Self::Label(name) => write!(f, "the label {name}"),
            Self::Setting(flag) => write!(f, "the setting {flag}"),
            Self::CredentialIssuers => f.write_str("a credential that one user issues to another"),
            Self::DnsZone(provider) => write!(f, "a DNS zone at {provider}"),
            Self::AnonymousVolumes => f.write_str("an anonymous volume that belongs to a slot"),
            Self::MemberRestore => f.write_str("the restore of all members of a service"),
            Self::Homes => f.write_str("the restore of a tied service on another node"),
        }
    }
}
