//! Applies a log entry: checks the preconditions of each batch, stores its objects and reports the
//! changes as events.

use crate::{Batch, Change, Conflict, Guard, Key, Object, Service, State, claims};
use std::{net::IpAddr, sync::Arc};
use swarm_types::{Actor, NetworkId, SpecId, Version};

/// The change of one object.
#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    pub key: Key,
    /// `None` if the object was created.
    pub old: Option<Object>,
    /// `None` if the object was deleted.
    pub new: Option<Object>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct ApplyOutcome {
    /// One result per batch, in order: the new version of its objects.
    pub results: Vec<Result<Version, Conflict>>,
    pub events: Vec<Event>,
}

impl State {
    /// Returns a copy as it would be after an operator's write. A conflict leaves it unchanged.
    #[must_use]
    pub fn preview_changes(&self, changes: Vec<Change>) -> Self {
        let batch = Batch { by: Actor::Operator, guards: Vec::new(), changes };
        let mut after = self.clone();
        after.apply(self.applied() + 1, vec![batch]);
        after
    }

    /// Applies the entry at log index `index`. A batch with a conflict changes nothing.
    pub fn apply(&mut self, index: u64, entry: Vec<Batch>) -> ApplyOutcome {
        let mut applied = ApplyOutcome::default();
        for batch in entry {
            // A single put is checked before it is stored, and a new audit record never conflicts.
            // They need no copy for a rollback.
            let is_record = |change: &Change| {
                matches!(
                    change,
                    Change::Put { replaces: Version { index: 0 }, object: Object::AuditRecord(_) }
                )
            };
            let is_atomic = match &batch.changes[..] {
                [Change::Put { .. }, rest @ ..] => rest.iter().all(is_record),
                _ => false,
            };
            let before = if is_atomic { None } else { Some(self.clone()) };
            let events_before = applied.events.len();

            match self.apply_batch(index, batch, &mut applied) {
                Ok(()) => applied.results.push(Ok(Version { index })),
                Err(conflict) => {
                    if let Some(before) = before {
                        *self = before;
                    }
                    applied.events.truncate(events_before);
                    applied.results.push(Err(conflict));
                }
            }
        }

        self.applied = index;
        applied
    }

    /// Marks an index without changes (membership entries, blank entries) as applied.
    pub fn skip(&mut self, index: u64) {
        self.applied = index;
    }

    fn apply_batch(
        &mut self,
        index: u64,
        batch: Batch,
        applied: &mut ApplyOutcome,
    ) -> Result<(), Conflict> {
        for guard in &batch.guards {
            self.check_guard(*guard)?;
        }

        let mut specs_deleted = Vec::new();
        for change in batch.changes {
            let (key, old, new) = match change {
                Change::Put { replaces, object } => {
                    let key = object.key();
                    self.check_version(key, replaces, matches!(object, Object::Spec(_)))?;
                    self.check_object(&object, batch.by)?;
                    if self.store_allocator_hints(&object) {
                        continue;
                    }

                    let mut new = with_version(object, index);
                    if let Object::AuditRecord(record) = &mut new {
                        Arc::make_mut(record).sequence = self.access.audit_log.last_sequence() + 1;
                    }
                    (key, self.put(new.clone()), Some(new))
                }
                Change::Delete { replaces, key } => {
                    let stored = self.version(key).ok_or(Conflict::Version {
                        key,
                        expected: replaces,
                        stored: Version::default(),
                    })?;
                    if stored != replaces {
                        return Err(Conflict::Version { key, expected: replaces, stored });
                    }

                    if let Key::Spec(id) = key {
                        specs_deleted.push(id);
                    }
                    if let Key::Network(id) = key
                        && self.addresses_of(id).next().is_some()
                    {
                        return Err(Conflict::Network(id));
                    }

                    (key, self.delete(key), None)
                }
            };

            self.changed.insert(key.table(), index);
            applied.events.push(Event { key, old, new });
        }

        // A later change of the batch may release a deleted template.
        match specs_deleted.into_iter().find(|id| self.spec_uses(*id) > 0) {
            Some(id) => Err(Conflict::Spec(id)),
            None => Ok(()),
        }
    }

    /// Stores a network whose allocator hints alone changed, and returns whether that was the
    /// case. The version stays the same, so guards on the network and on its table still hold.
    fn store_allocator_hints(&mut self, object: &Object) -> bool {
        let Object::Network(new) = object else { return false };
        let only_hints =
            self.network(new.id).is_some_and(|stored| stored.differs_in_hints_only(new));
        if only_hints {
            self.put(object.clone());
        }
        only_hints
    }

    fn check_guard(&self, guard: Guard) -> Result<(), Conflict> {
        let holds = match guard {
            Guard::At(key, version) => self.version(key) == Some(version),
            Guard::Unchanged(table, index) => self.changed(table) <= index,
        };
        if holds { Ok(()) } else { Err(Conflict::Guard(guard)) }
    }

    fn check_version(&self, key: Key, expected: Version, immutable: bool) -> Result<(), Conflict> {
        match self.version(key) {
            // The batch creates the object.
            None if expected == Version::default() => Ok(()),
            // The batch replaces the version that its writer has read.
            Some(stored) if stored == expected && !immutable && stored != Version::default() => {
                Ok(())
            }
            stored => Err(Conflict::Version { key, expected, stored: stored.unwrap_or_default() }),
        }
    }

    fn check_object(&self, object: &Object, by: Actor) -> Result<(), Conflict> {
        match object {
            Object::Service(service) => {
                require_free_name(self.services.name_holder(service).map(Key::Service))?;
                self.check_spec(service.current.template)?;
                self.check_endpoint(service)?;
                service.previous.as_ref().map_or(Ok(()), |p| self.check_spec(p.template))
            }
            Object::Task(task) => {
                self.check_spec(task.spec)?;
                for (network, address) in claims::addresses(task) {
                    self.check_address(network, address, Key::Task(task.id))?;
                }

                let Some(old) = self.tasks.get(&task.id) else { return Ok(()) };
                let from = old.status.state;
                let to = task.status.state;
                if from != to && !from.allows(to, by) {
                    return Err(Conflict::Transition { task: task.id, from, to });
                }
                if task.desired_state < old.desired_state {
                    return Err(Conflict::Transition {
                        task: task.id,
                        from: old.desired_state,
                        to: task.desired_state,
                    });
                }
                Ok(())
            }
            Object::Network(network) => {
                require_free_name(self.networks.name_holder(network).map(Key::Network))
            }
            Object::Secret(secret) => {
                require_free_name(self.secrets.name_holder(secret).map(Key::Secret))
            }
            Object::Config(config) => {
                require_free_name(self.configs.name_holder(config).map(Key::Config))
            }
            Object::Certificate(certificate) => {
                require_free_name(self.certificates.name_holder(certificate).map(Key::Certificate))
            }
            Object::User(user) => {
                require_free_name(self.access.users.name_holder(user).map(Key::User))
            }
            Object::StackPolicy(policy) => {
                require_free_name(self.access.policies.name_holder(policy).map(Key::StackPolicy))
            }
            Object::Cluster(_)
            | Object::Node(_)
            | Object::AlertSettings(_)
            | Object::AlertLog(_)
            | Object::PayloadVersion(_)
            | Object::RegistryLogin(_)
            | Object::SsoProvider(_)
            | Object::SpentToken(_)
            | Object::Spec(_)
            | Object::ServiceHistory(_)
            | Object::BrowserSession(_)
            | Object::Stack(_)
            | Object::StackRevision(_)
            | Object::Volume(_)
            | Object::VolumeMove(_)
            | Object::BackupSettings(_)
            | Object::BackupSource(_)
            | Object::BackupRun(_)
            | Object::AuditRecord(_) => Ok(()),
        }
    }

    fn check_endpoint(&self, service: &Service) -> Result<(), Conflict> {
        for (protocol, port) in claims::ports(service) {
            if let Some(holder) = self.port_holder(protocol, port).filter(|id| *id != service.id) {
                return Err(Conflict::PortTaken { port, protocol, holder });
            }
        }

        service.virtual_addresses().try_for_each(|(network, address)| {
            self.check_address(network, address, Key::Service(service.id))
        })
    }

    fn check_address(
        &self,
        network: NetworkId,
        address: IpAddr,
        holder: Key,
    ) -> Result<(), Conflict> {
        match self.address_holder(network, address) {
            Some(other) if other != holder => {
                Err(Conflict::AddressTaken { network, address, holder: other })
            }
            Some(_) => Ok(()),
            None if self.network(network).is_some() => Ok(()),
            None => Err(Conflict::Network(network)),
        }
    }

    fn check_spec(&self, id: SpecId) -> Result<(), Conflict> {
        if self.specs.contains_key(&id) { Ok(()) } else { Err(Conflict::Spec(id)) }
    }
}

fn require_free_name(holder: Option<Key>) -> Result<(), Conflict> {
    holder.map_or(Ok(()), |holder| Err(Conflict::NameTaken { holder }))
}

/// Sets the object's version to the log index.
fn with_version(mut object: Object, index: u64) -> Object {
    let version = Version { index };
    match &mut object {
        Object::Cluster(cluster) => {
            let cluster = Arc::make_mut(cluster);
            cluster.api.version = version;
            stamp_spec(&mut cluster.spec_version, version);
        }
        Object::Node(node) => {
            let node = Arc::make_mut(node);
            node.api.version = version;
            stamp_spec(&mut node.spec_version, version);
        }
        Object::Service(service) => {
            let service = Arc::make_mut(service);
            service.version = version;
            stamp_spec(&mut service.spec_version, version);
        }
        Object::Task(task) => Arc::make_mut(task).version = version,
        Object::Network(network) => Arc::make_mut(network).version = version,
        Object::Secret(secret) => Arc::make_mut(secret).version = version,
        Object::Config(config) => Arc::make_mut(config).version = version,
        Object::PayloadVersion(stored) => Arc::make_mut(stored).version = version,
        Object::Certificate(certificate) => Arc::make_mut(certificate).version = version,
        Object::AlertSettings(settings) => Arc::make_mut(settings).version = version,
        Object::AlertLog(log) => Arc::make_mut(log).version = version,
        Object::RegistryLogin(login) => Arc::make_mut(login).version = version,
        Object::SsoProvider(provider) => Arc::make_mut(provider).version = version,
        Object::SpentToken(token) => Arc::make_mut(token).version = version,
        Object::StackPolicy(policy) => Arc::make_mut(policy).version = version,
        Object::Stack(stack) => Arc::make_mut(stack).version = version,
        Object::StackRevision(revision) => Arc::make_mut(revision).version = version,
        Object::Volume(volume) => Arc::make_mut(volume).version = version,
        Object::VolumeMove(volume_move) => Arc::make_mut(volume_move).version = version,
        Object::BackupSettings(settings) => Arc::make_mut(settings).version = version,
        Object::BackupSource(source) => Arc::make_mut(source).version = version,
        Object::BackupRun(run) => Arc::make_mut(run).version = version,
        Object::BrowserSession(session) => Arc::make_mut(session).version = version,
        Object::User(user) => Arc::make_mut(user).api.version = version,
        Object::Spec(_) | Object::ServiceHistory(_) | Object::AuditRecord(_) => {}
    }

    object
}

/// A change of the spec is marked by a zero `spec_version`.
fn stamp_spec(spec_version: &mut Version, version: Version) {
    if *spec_version == Version::default() {
        *spec_version = version;
    }
}
