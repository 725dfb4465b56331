//! Stores the objects in tables and maintains the indexes. Lookups by name ignore case.
//!
//! Iterators yield tasks, secrets and configs in an order that may differ between managers, and all
//! other objects in id order.

use crate::{
    AccessTables, AlertTables, BackupTables, Certificate, Cluster, Key, Network, Node, Object,
    PayloadVersion, Service, StackTables, Table, Task, TaskClass, VersionContent, VolumeTables,
    claims, collections::named_table::NamedTable, payloads::PayloadTable, task_table::TaskTable,
};
use imbl::{OrdMap, OrdSet};
use std::{net::IpAddr, sync::Arc};
use swarm_types::{
    Config, ConfigId, Labels, NetworkId, NodeId, Payload, PayloadId, PayloadSpec, PayloadVersionId,
    PortProtocol, Release, Secret, SecretId, ServiceId, SharedSpec, SpecId, TaskId, Version,
};

/// The replicated state at one log index. A clone costs a few reference counts.
///
/// Invariants: the indexes match the tables, and the template of every task and service is stored.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    pub(crate) applied: u64,
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) nodes: OrdMap<NodeId, Arc<Node>>,
    /// The nodes that have a manager address.
    pub(crate) managers: OrdSet<NodeId>,
    pub(crate) services: NamedTable<Service>,
    /// The sidecars by the name of their primary, which need not exist.
    pub(crate) sidecars: OrdSet<(String, Option<ServiceId>)>,
    pub(crate) service_histories: OrdMap<ServiceId, Arc<crate::ServiceHistory>>,
    pub(crate) tasks: TaskTable,
    pub(crate) specs: OrdMap<SpecId, Arc<SharedSpec>>,
    pub(crate) secrets: PayloadTable<SecretId>,
    pub(crate) configs: PayloadTable<ConfigId>,
    pub(crate) payload_versions: OrdMap<PayloadVersionId, Arc<PayloadVersion>>,
    pub(crate) networks: NamedTable<Network>,
    pub(crate) certificates: NamedTable<Certificate>,
    pub(crate) access: AccessTables,
    pub(crate) alerts: AlertTables,
    pub(crate) stacks: StackTables,
    pub(crate) volumes: VolumeTables,
    pub(crate) backups: BackupTables,
    /// The holder of each ingress port.
    pub(crate) ports: OrdMap<(PortProtocol, u32), ServiceId>,
    /// The holder of each allocated address.
    pub(crate) addresses: OrdMap<(NetworkId, IpAddr), Key>,
    /// The number of references to each template. No entry is zero.
    pub(crate) spec_uses: OrdMap<SpecId, u64>,
    /// Log index of the last change of each table.
    pub(crate) changed: OrdMap<Table, u64>,
}

impl State {
    /// The log index of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The log index of the last change in a table; zero if there was none.
    #[must_use]
    pub fn changed(&self, table: Table) -> u64 {
        self.changed.get(&table).copied().unwrap_or(0)
    }

    /// The log index of the last change in any table. Later entries changed nothing.
    #[must_use]
    pub fn last_change(&self) -> u64 {
        self.changed.values().copied().max().unwrap_or(0)
    }

    #[must_use]
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster.as_ref()
    }

    /// Returns the settings of the reverse proxy while it is on.
    #[must_use]
    pub fn proxy(&self) -> Option<&swarm_types::ProxySpec> {
        self.cluster.as_ref()?.api.spec.proxy.as_deref().filter(|proxy| proxy.enabled)
    }

    /// Returns the settings of the API port while it is on.
    #[must_use]
    pub fn api_port(&self) -> Option<&swarm_types::ApiSpec> {
        self.cluster.as_ref()?.api.spec.api.as_deref().filter(|api| api.enabled)
    }

    /// Returns the name of the web UI while the proxy serves it.
    #[must_use]
    pub fn ui_host(&self) -> Option<&str> {
        self.proxy()
            .and(self.api_port())
            .map(|api| api.ui_host.as_str())
            .filter(|host| !host.is_empty())
    }

    /// Returns the release that every manager must have. It never decreases.
    #[must_use]
    pub fn min_release(&self) -> Release {
        self.cluster().and_then(|cluster| cluster.min_release).unwrap_or(Release::FIRST)
    }

    #[must_use]
    pub fn encrypts_data_path(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.api.spec.encrypt_data_path == Some(true))
    }

    #[must_use]
    pub fn is_rehearsal(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.rehearsal.is_some())
    }

    pub fn check_rehearsal(
        &self,
        effect: crate::ExternalEffect,
    ) -> Result<(), crate::ForbiddenInRehearsal> {
        if self.is_rehearsal() { Err(crate::ForbiddenInRehearsal(effect)) } else { Ok(()) }
    }

    /// Whether the labels for devices and privileges have an effect.
    #[must_use]
    pub fn has_host_access(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.api.spec.host_access == Some(true))
    }

    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }

    /// Returns the id for a node that was removed.
    #[must_use]
    pub fn hostname(&self, id: NodeId) -> String {
        self.node(id).map_or_else(|| id.to_string(), |node| node.api.description.hostname.clone())
    }

    pub fn nodes(&self) -> impl DoubleEndedIterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// Returns the nodes that have a manager address.
    pub fn managers(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.managers.iter().filter_map(|id| self.nodes.get(id))
    }

    #[must_use]
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    #[must_use]
    pub fn service(&self, id: ServiceId) -> Option<&Arc<Service>> {
        self.services.get(&id)
    }

    #[must_use]
    pub fn service_named(&self, name: &str) -> Option<&Arc<Service>> {
        self.services.named(name)
    }

    /// Returns the revisions of a service before its current one, oldest first.
    #[must_use]
    pub fn former_revisions(&self, id: ServiceId) -> &[crate::ServiceRevision] {
        self.service_histories.get(&id).map_or(&[], |history| &history.revisions)
    }

    pub fn services(&self) -> impl DoubleEndedIterator<Item = &Arc<Service>> {
        self.services.values()
    }

    #[must_use]
    pub fn task(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.tasks.get(&id)
    }

    pub fn tasks(&self) -> impl DoubleEndedIterator<Item = &Arc<Task>> {
        self.tasks.values()
    }

    #[must_use]
    pub fn task_count(&self) -> usize {
        self.tasks.len()
    }

    /// Returns the tasks of a service, even if the service is deleted.
    pub fn tasks_of_service(&self, id: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.of_service(id)
    }

    /// Returns how many tasks of each class a service has. The cost does not depend on the number
    /// of tasks.
    pub fn task_counts(&self, id: ServiceId) -> impl Iterator<Item = (TaskClass, u64)> {
        self.tasks.counts(id)
    }

    #[must_use]
    pub fn count_in_service(&self, id: ServiceId) -> u64 {
        self.task_counts(id).filter(|(class, _)| class.is_in_service).map(|(_, count)| count).sum()
    }

    /// Whether the task's health lets DNS, the load balancers and the proxies send it new
    /// connections.
    #[must_use]
    pub fn gets_connections(&self, task: &Task) -> bool {
        match task.service_id {
            Some(service) if task.is_fallback() => self.count_in_service(service) == 0,
            _ => task.is_in_service(),
        }
    }

    /// Includes deleted services.
    pub fn services_with_tasks(&self) -> impl Iterator<Item = ServiceId> {
        self.tasks.services()
    }

    /// Includes ended tasks.
    pub fn tasks_of_node(&self, id: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.of_node(id)
    }

    #[must_use]
    pub fn network(&self, id: NetworkId) -> Option<&Arc<Network>> {
        self.networks.get(&id)
    }

    /// Ignores removed networks.
    #[must_use]
    pub fn network_named(&self, name: &str) -> Option<&Arc<Network>> {
        self.networks.named(name)
    }

    /// Includes removed networks.
    pub fn networks(&self) -> impl DoubleEndedIterator<Item = &Arc<Network>> {
        self.networks.values()
    }

    /// Returns the network unless it is removed.
    #[must_use]
    pub fn live_network(&self, id: NetworkId) -> Option<&Arc<Network>> {
        self.networks.get(&id).filter(|n| !n.is_removed())
    }

    /// Returns the networks that are not removed.
    pub fn live_networks(&self) -> impl DoubleEndedIterator<Item = &Arc<Network>> {
        self.networks.values().filter(|n| !n.is_removed())
    }

    #[must_use]
    pub fn ingress(&self) -> Option<&Arc<Network>> {
        self.live_networks().find(|n| n.spec.ingress)
    }

    /// Returns the service that holds an ingress port.
    #[must_use]
    pub fn port_holder(&self, protocol: PortProtocol, port: u32) -> Option<ServiceId> {
        self.ports.get(&(protocol, port)).copied()
    }

    #[must_use]
    pub fn address_holder(&self, network: NetworkId, address: IpAddr) -> Option<Key> {
        self.addresses.get(&(network, address)).copied()
    }

    /// Returns the allocated addresses of a network in order, with their holders: services, and
    /// tasks that have not ended.
    pub fn addresses_of(&self, network: NetworkId) -> impl Iterator<Item = (IpAddr, Key)> {
        let lowest = IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED);
        let held = self
            .addresses
            .range((network, lowest)..)
            .take_while(move |((id, _), _)| *id == network);
        held.map(|((_, address), holder)| (*address, *holder))
    }

    /// Returns a task template.
    #[must_use]
    pub fn spec(&self, id: SpecId) -> Option<&Arc<SharedSpec>> {
        self.specs.get(&id)
    }

    pub fn specs(&self) -> impl DoubleEndedIterator<Item = &Arc<SharedSpec>> {
        self.specs.values()
    }

    /// Counts the references of tasks and services to a template.
    #[must_use]
    pub fn spec_uses(&self, id: SpecId) -> u64 {
        self.spec_uses.get(&id).copied().unwrap_or(0)
    }

    pub fn unused_specs(&self) -> impl Iterator<Item = SpecId> {
        self.specs.keys().copied().filter(|id| !self.spec_uses.contains_key(id))
    }

    #[must_use]
    pub fn secret(&self, id: SecretId) -> Option<&Arc<Secret>> {
        self.secrets.rows.get(&id)
    }

    #[must_use]
    pub fn secret_named(&self, name: &str) -> Option<&Arc<Secret>> {
        self.secrets.named(name)
    }

    pub fn secrets(&self) -> impl DoubleEndedIterator<Item = &Arc<Secret>> {
        self.secrets.rows.values()
    }

    #[must_use]
    pub fn config(&self, id: ConfigId) -> Option<&Arc<Config>> {
        self.configs.rows.get(&id)
    }

    #[must_use]
    pub fn config_named(&self, name: &str) -> Option<&Arc<Config>> {
        self.configs.named(name)
    }

    pub fn configs(&self) -> impl DoubleEndedIterator<Item = &Arc<Config>> {
        self.configs.rows.values()
    }

    /// Returns the spec of a secret or config, with the data of its current version.
    #[must_use]
    pub fn payload(&self, id: PayloadId) -> Option<&PayloadSpec> {
        self.secret(id.into())
            .map(|secret| &secret.spec)
            .or_else(|| self.config(id.into()).map(|config| &config.spec))
    }

    /// Omits an admin's secrets and configs whose data has never changed.
    pub fn payload_versions(&self) -> impl Iterator<Item = &Arc<PayloadVersion>> {
        self.payload_versions.values()
    }

    #[must_use]
    pub fn payload_version(&self, id: PayloadVersionId) -> Option<&Arc<PayloadVersion>> {
        self.payload_versions.get(&id)
    }

    /// Returns its part of [`Self::payload_versions`] in ascending order.
    pub fn versions_of_payload(
        &self,
        payload: PayloadId,
    ) -> impl DoubleEndedIterator<Item = &Arc<PayloadVersion>> {
        let first = PayloadVersionId { payload, number: 0 };
        let last = PayloadVersionId { payload, number: u64::MAX };
        self.payload_versions.range(first..=last).map(|(_, version)| version)
    }

    #[must_use]
    pub fn current_payload_version(&self, id: PayloadId) -> u64 {
        self.versions_of_payload(id)
            .find(|stored| matches!(stored.content, VersionContent::Current(_)))
            .map_or(1, |stored| stored.id.number)
    }

    #[must_use]
    pub fn payload_data(&self, payload: PayloadId, number: u64) -> Option<&Payload> {
        let current = &self.payload(payload)?.data;
        let stored = self.payload_versions.get(&PayloadVersionId { payload, number });

        match stored.map(|stored| &stored.content) {
            Some(VersionContent::Stored(data)) => Some(data),
            _ if number == self.current_payload_version(payload) => Some(current),
            _ => None,
        }
    }

    #[must_use]
    pub fn certificate_named(&self, name: &str) -> Option<&Arc<Certificate>> {
        self.certificates.named(name)
    }

    pub fn certificates(&self) -> impl DoubleEndedIterator<Item = &Arc<Certificate>> {
        self.certificates.values()
    }

    /// Returns the users, the policies of stacks and the audit log.
    #[must_use]
    pub fn access(&self) -> &AccessTables {
        &self.access
    }

    #[must_use]
    pub fn alerts(&self) -> &AlertTables {
        &self.alerts
    }

    #[must_use]
    pub fn stacks(&self) -> &StackTables {
        &self.stacks
    }

    #[must_use]
    pub fn volumes(&self) -> &VolumeTables {
        &self.volumes
    }

    #[must_use]
    pub fn backups(&self) -> &BackupTables {
        &self.backups
    }

    /// Returns the services, networks, secrets and configs of a stack, including removed networks.
    pub fn stack_objects(&self, stack: &str) -> impl Iterator<Item = Object> {
        self.access
            .stack_keys(stack)
            .filter_map(|key| self.get(key))
            .filter(move |object| object.stack() == Some(stack))
    }

    /// Returns the labels that name the stack of a task: those of its service, or those in its
    /// template once the service is removed.
    #[must_use]
    pub fn task_owner_labels(&self, task: &Task) -> Option<&Labels> {
        match self.service(task.service_id?) {
            Some(service) => Some(&service.current.spec.labels),
            None => Some(&self.spec(task.spec)?.service_labels),
        }
    }

    #[must_use]
    pub fn get(&self, key: Key) -> Option<Object> {
        match key {
            Key::Cluster => self.cluster.clone().map(Object::Cluster),
            Key::Node(id) => self.nodes.get(&id).cloned().map(Object::Node),
            Key::Service(id) => self.services.get(&id).cloned().map(Object::Service),
            Key::ServiceHistory(id) => {
                self.service_histories.get(&id).cloned().map(Object::ServiceHistory)
            }
            Key::Task(id) => self.tasks.get(&id).cloned().map(Object::Task),
            Key::Spec(id) => self.specs.get(&id).cloned().map(Object::Spec),
            Key::Network(id) => self.networks.get(&id).cloned().map(Object::Network),
            Key::Secret(id) => self.secrets.rows.get(&id).cloned().map(Object::Secret),
            Key::Config(id) => self.configs.rows.get(&id).cloned().map(Object::Config),
            Key::PayloadVersion(id) => {
                self.payload_versions.get(&id).cloned().map(Object::PayloadVersion)
            }
            Key::Certificate(id) => self.certificates.get(&id).cloned().map(Object::Certificate),
            Key::AlertSettings => self.alerts.settings.clone().map(Object::AlertSettings),
            Key::AlertLog => self.alerts.log.clone().map(Object::AlertLog),
            Key::RegistryLogin(id) => {
                self.access.registry_logins.get(&id).cloned().map(Object::RegistryLogin)
            }
            Key::SsoProvider(id) => {
                self.access.sso_providers.get(&id).cloned().map(Object::SsoProvider)
            }
            Key::SpentToken(id) => {
                self.access.spent_tokens.get(&id).cloned().map(Object::SpentToken)
            }
            Key::User(id) => self.access.users.get(&id).cloned().map(Object::User),
            Key::BrowserSession(id) => {
                self.access.sessions.get(&id).cloned().map(Object::BrowserSession)
            }
            Key::StackPolicy(id) => self.access.policies.get(&id).cloned().map(Object::StackPolicy),
            Key::Stack(id) => self.stacks.stacks.get(&id).cloned().map(Object::Stack),
            Key::StackRevision(id) => {
                self.stacks.revisions.get(&id).cloned().map(Object::StackRevision)
            }
            Key::Volume(id) => self.volumes.volumes.get(&id).cloned().map(Object::Volume),
            Key::VolumeMove(id) => self.volumes.moves.get(&id).cloned().map(Object::VolumeMove),
            Key::BackupSettings => self.backups.settings.clone().map(Object::BackupSettings),
            Key::BackupSource(id) => {
                self.backups.sources.get(&id).cloned().map(Object::BackupSource)
            }
            Key::BackupRun(id) => self.backups.runs.get(&id).cloned().map(Object::BackupRun),
            Key::AuditRecord => None,
        }
    }

    /// Returns the stored version of an object. Templates have version zero.
    #[must_use]
    pub fn version(&self, key: Key) -> Option<Version> {
        self.get(key).map(|object| object.version())
    }

    /// Stores an object, updates the indexes and returns the replaced object. The caller has
    /// checked the change.
    pub(crate) fn put(&mut self, object: Object) -> Option<Object> {
        let old = self.put_into_table(object.clone());
        self.access.index_stack(object.key(), old.as_ref(), Some(&object));
        old
    }

    fn put_into_table(&mut self, object: Object) -> Option<Object> {
        match object {
            Object::Cluster(new) => self.cluster.replace(new).map(Object::Cluster),
            Object::Node(new) => {
                match new.manager_addr {
                    Some(_) => drop(self.managers.insert(new.api.id)),
                    None => drop(self.managers.remove(&new.api.id)),
                }
                self.nodes.insert(new.api.id, new).map(Object::Node)
            }
            Object::Spec(new) => self.specs.insert(new.id, new).map(Object::Spec),
            Object::Network(new) => self.networks.insert(new).map(Object::Network),
            Object::Secret(new) => self.secrets.insert(new).map(Object::Secret),
            Object::Config(new) => self.configs.insert(new).map(Object::Config),
            Object::PayloadVersion(new) => {
                self.payload_versions.insert(new.id, new).map(Object::PayloadVersion)
            }
            Object::Certificate(new) => self.certificates.insert(new).map(Object::Certificate),
            Object::AlertSettings(new) => {
                self.alerts.settings.replace(new).map(Object::AlertSettings)
            }
            Object::AlertLog(new) => self.alerts.log.replace(new).map(Object::AlertLog),
            Object::RegistryLogin(new) => {
                self.access.registry_logins.insert(new.id, new).map(Object::RegistryLogin)
            }
            Object::SsoProvider(new) => {
                self.access.sso_providers.insert(new.id, new).map(Object::SsoProvider)
            }
            Object::SpentToken(new) => {
                self.access.spent_tokens.insert(new.id, new).map(Object::SpentToken)
            }
            Object::User(new) => self.access.users.insert(new).map(Object::User),
            Object::BrowserSession(new) => {
                self.access.sessions.insert(new.id, new).map(Object::BrowserSession)
            }
            Object::StackPolicy(new) => self.access.policies.insert(new).map(Object::StackPolicy),
            Object::Stack(new) => self.stacks.stacks.insert(new.id, new).map(Object::Stack),
            Object::StackRevision(new) => {
                self.stacks.revisions.insert(new.id, new).map(Object::StackRevision)
            }
            Object::Volume(new) => self.volumes.insert_volume(new).map(Object::Volume),
            Object::VolumeMove(new) => {
                self.volumes.moves.insert(new.id, new).map(Object::VolumeMove)
            }
            Object::BackupSettings(new) => {
                self.backups.settings.replace(new).map(Object::BackupSettings)
            }
            Object::BackupSource(new) => {
                self.backups.sources.insert(new.id, new).map(Object::BackupSource)
            }
            Object::BackupRun(new) => self.backups.runs.insert(new.id, new).map(Object::BackupRun),
            Object::AuditRecord(new) => {
                self.access.audit_log.append(new);
                None
            }
            Object::ServiceHistory(new) => {
                self.service_histories.insert(new.service, new).map(Object::ServiceHistory)
            }
            Object::Service(new) => {
                let old = self.services.insert(Arc::clone(&new));
                self.index_sidecar(old.as_deref(), Some(&new));

                self.use_service_specs(&new, 1);
                if let Some(old) = &old {
                    self.use_service_specs(old, -1);
                    if let Some(history) = crate::ServiceHistory::after_change(
                        self.former_revisions(old.id),
                        old,
                        &new,
                    ) {
                        self.service_histories.insert(old.id, Arc::new(history));
                    }
                }

                if old.as_ref().is_none_or(|old| old.endpoint != new.endpoint) {
                    if let Some(old) = &old {
                        self.release_endpoint(old);
                    }
                    self.hold_endpoint(&new);
                }

                old.map(Object::Service)
            }
            Object::Task(new) => {
                let old = self.tasks.insert(&new);
                self.move_addresses(old.as_deref(), Some(&new));

                if old.as_ref().map(|old| old.spec) != Some(new.spec) {
                    self.use_spec(new.spec, 1);
                    if let Some(old) = &old {
                        self.use_spec(old.spec, -1);
                    }
                }

                old.map(Object::Task)
            }
        }
    }

    /// Deletes an object and returns it. The caller has checked the change.
    pub(crate) fn delete(&mut self, key: Key) -> Option<Object> {
        let old = self.delete_from_table(key);
        self.access.index_stack(key, old.as_ref(), None);
        old
    }

    fn delete_from_table(&mut self, key: Key) -> Option<Object> {
        match key {
            Key::Cluster => self.cluster.take().map(Object::Cluster),
            Key::Node(id) => {
                self.managers.remove(&id);
                self.nodes.remove(&id).map(Object::Node)
            }
            Key::Spec(id) => self.specs.remove(&id).map(Object::Spec),
            Key::Network(id) => self.networks.remove(&id).map(Object::Network),
            Key::Secret(id) => self.secrets.remove(id).map(Object::Secret),
            Key::Config(id) => self.configs.remove(id).map(Object::Config),
            Key::PayloadVersion(id) => {
                self.payload_versions.remove(&id).map(Object::PayloadVersion)
            }
            Key::Certificate(id) => self.certificates.remove(&id).map(Object::Certificate),
            Key::AlertSettings => self.alerts.settings.take().map(Object::AlertSettings),
            Key::AlertLog => self.alerts.log.take().map(Object::AlertLog),
            Key::RegistryLogin(id) => {
                self.access.registry_logins.remove(&id).map(Object::RegistryLogin)
            }
            Key::SsoProvider(id) => self.access.sso_providers.remove(&id).map(Object::SsoProvider),
            Key::SpentToken(id) => self.access.spent_tokens.remove(&id).map(Object::SpentToken),
            Key::User(id) => self.access.users.remove(&id).map(Object::User),
            Key::BrowserSession(id) => self.access.sessions.remove(&id).map(Object::BrowserSession),
            Key::StackPolicy(id) => self.access.policies.remove(&id).map(Object::StackPolicy),
            Key::Stack(id) => self.stacks.stacks.remove(&id).map(Object::Stack),
            Key::StackRevision(id) => self.stacks.revisions.remove(&id).map(Object::StackRevision),
            Key::Volume(id) => self.volumes.remove_volume(id).map(Object::Volume),
            Key::VolumeMove(id) => self.volumes.moves.remove(&id).map(Object::VolumeMove),
            Key::BackupSettings => self.backups.settings.take().map(Object::BackupSettings),
            Key::BackupSource(id) => self.backups.sources.remove(&id).map(Object::BackupSource),
            Key::BackupRun(id) => self.backups.runs.remove(&id).map(Object::BackupRun),
            Key::AuditRecord => None,
            Key::ServiceHistory(id) => {
                self.service_histories.remove(&id).map(Object::ServiceHistory)
            }
            Key::Service(id) => {
                let old = self.services.remove(&id)?;
                self.index_sidecar(Some(&old), None);
                self.use_service_specs(&old, -1);
                self.release_endpoint(&old);
                self.service_histories.remove(&id);
                Some(Object::Service(old))
            }
            Key::Task(id) => {
                let old = self.tasks.remove(&id)?;
                self.move_addresses(Some(&old), None);
                self.use_spec(old.spec, -1);
                Some(Object::Task(old))
            }
        }
    }

    fn hold_endpoint(&mut self, service: &Service) {
        for (protocol, port) in claims::ports(service) {
            self.ports.insert((protocol, port), service.id);
        }
        for address in service.virtual_addresses() {
            self.addresses.insert(address, Key::Service(service.id));
        }
    }

    fn release_endpoint(&mut self, service: &Service) {
        for port in claims::ports(service) {
            self.ports.remove(&port);
        }
        for address in service.virtual_addresses() {
            self.addresses.remove(&address);
        }
    }

    fn move_addresses(&mut self, old: Option<&Task>, new: Option<&Task>) {
        let held = |task: Option<&Task>| task.is_some_and(claims::is_holding);
        if held(old) == held(new) && old.map(|t| &t.attachments) == new.map(|t| &t.attachments) {
            return;
        }

        for address in old.into_iter().flat_map(claims::addresses) {
            self.addresses.remove(&address);
        }
        if let Some(task) = new {
            for address in claims::addresses(task) {
                self.addresses.insert(address, Key::Task(task.id));
            }
        }
    }

    fn use_service_specs(&mut self, service: &Service, by: i64) {
        for stored in std::iter::once(&service.current).chain(&service.previous) {
            self.use_spec(stored.template, by);
        }
    }

    fn use_spec(&mut self, id: SpecId, by: i64) {
        let uses = self.spec_uses.entry(id).or_insert(0);
        *uses = uses
            .checked_add_signed(by)
            .expect("a template is released only after it was referenced");
        if *uses == 0 {
            self.spec_uses.remove(&id);
        }
    }
}
