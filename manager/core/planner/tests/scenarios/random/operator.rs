//! Writes the services of one stack as the manager does: each write passes the rules of all
//! features and the quota.

use crate::world::World;
use std::{error::Error, sync::Arc};
use swarm_access::{Principal, View, check_quota};
use swarm_deploy::{
    DeploymentOptions, LeaderTime, StackWriter, advance_deployment, capture_revision,
    fail_deployment, start_deployment,
};
use swarm_planner::{
    canary::{check_canary_spec, check_canary_update},
    commands::{new_service_with, remove_service, update_service_with},
    payloads::{choose_payload_versions, make_payload_current},
    revisions::record_revision,
    sidecars::{check_sidecar_pairs, check_sidecar_spec},
};
use swarm_state::{Batch, Change, Guard, Object, RevisionService, Service, Stack, State};
use swarm_types::{
    deploy::{PayloadVersions, RollbackScope},
    *,
};

pub(super) const STACK: &str = "shop";

pub(super) type Refusal = Box<dyn Error>;

pub(super) struct Operator<'w>(pub(super) &'w mut World);

impl Operator<'_> {
    pub(super) fn put(&mut self, spec: ServiceSpec) -> Result<(), Refusal> {
        let changes = self.plan_put(spec, None)?;
        self.commit_within_quota(changes)
    }

    fn plan_put(
        &mut self,
        spec: ServiceSpec,
        deployed: Option<&PayloadVersions>,
    ) -> Result<Vec<Change>, Refusal> {
        let World { state, now, ids, .. } = &mut *self.0;
        validate::check_mode(&spec)?;
        placement::check_affinity(&spec)?;
        check_canary_spec(&spec)?;
        check_sidecar_spec(&spec)?;
        check_sidecar_pairs(state, &spec)?;
        if let Some(policy) = spec.labels.get(autoscale::AUTOSCALE_LABEL) {
            autoscale::AutoscalePolicy::parse(policy, &spec)?;
        }
        let stored = state.service_named(&spec.name);
        let versions =
            choose_payload_versions(state, stored.map(|stored| &**stored), &spec, deployed);
        let mut changes = match stored {
            Some(stored) => update_service_with(stored, spec, versions, *now, ids),
            None => new_service_with(spec, versions, *now, ids).1,
        };
        for change in &mut changes {
            if let Change::Put { object: Object::Service(service), .. } = change {
                check_canary_update(service)?;
                record_revision(state, Arc::make_mut(service), "ann", *now);
            }
        }
        Ok(changes)
    }

    pub(super) fn commit_within_quota(&mut self, changes: Vec<Change>) -> Result<(), Refusal> {
        let view = View { state: self.0.state.clone(), principal: Principal::local() };
        let services = changes.iter().filter_map(|change| match change {
            Change::Put { object: object @ Object::Service(_), .. } => Some(object),
            _ => None,
        });
        let policy = view.state.access().policy(STACK).expect("the stack has a quota");
        check_quota(&view, &view.state, policy, &Vec::from_iter(services))?;
        self.0.commit(Actor::Operator, changes);
        Ok(())
    }

    /// Starts a deployment that changes these services and keeps the others.
    pub(super) fn deploy(
        &mut self,
        specs: Vec<ServiceSpec>,
        rollback: RollbackScope,
    ) -> Result<(), Refusal> {
        let services = specs.iter().map(|spec| spec.name.clone()).collect();
        let mut outcome = self.0.state.clone();
        for spec in specs {
            let changes = self.plan_put(spec, None)?;
            outcome.apply(
                outcome.applied() + 1,
                vec![Batch { by: Actor::Operator, guards: vec![], changes }],
            );
        }
        let World { state, now, ids, .. } = &mut *self.0;
        let revision = capture_revision(&outcome, STACK, ids);
        let options = DeploymentOptions {
            services,
            rollback,
            created_by: "ann".into(),
            ..DeploymentOptions::default()
        };
        let (_, changes) = start_deployment(state, STACK, revision, options, *now, ids);
        self.0.commit(Actor::Operator, changes);
        Ok(())
    }

    pub(super) fn advance_deployment(&mut self) {
        let time = LeaderTime { now: self.0.now, leader_since: self.0.leader_since };
        if let Err(refusal) = advance_deployment(self, STACK, time) {
            let mut failed = Stack::clone(
                self.0.state.stacks().named(STACK).expect("the stack has a deployment"),
            );
            let mut changes =
                fail_deployment(&self.0.state, &mut failed, refusal.to_string(), time.now);
            changes.push(Change::update(Object::Stack(Arc::new(failed))));
            self.0.commit(Actor::Planner, changes);
        }
    }
}

impl StackWriter for Operator<'_> {
    type Error = Refusal;

    fn state(&self) -> &State {
        &self.0.state
    }

    fn add(&mut self, _: Vec<Guard>, changes: Vec<Change>) -> Result<(), Refusal> {
        self.0.commit(Actor::Operator, changes);
        Ok(())
    }

    fn put_services(
        &mut self,
        services: &[RevisionService],
        deployed: Option<&PayloadVersions>,
    ) -> Result<(), Refusal> {
        for service in services {
            let state = &self.0.state;
            let spec = with_network_ids(state, &service.spec);

            if state.service_named(&spec.name).is_none_or(|stored| *stored.current.spec != spec) {
                let changes = self.plan_put(spec, deployed)?;
                self.commit_within_quota(changes)?;
            }
        }
        Ok(())
    }

    fn remove_service(&mut self, service: &Arc<Service>) -> Result<(), Refusal> {
        self.add(Vec::new(), remove_service(service))
    }

    fn make_payload_current(&mut self, id: PayloadId, version: u64) -> Result<(), Refusal> {
        let changes = make_payload_current(&self.0.state, id, version, self.0.now)
            .ok_or("the version is gone")?;
        self.add(Vec::new(), changes)
    }
}

/// A revision has the names of the networks.
fn with_network_ids(state: &State, spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    for attached in &mut spec.task_template.networks {
        if let Some(network) = state.networks().find(|own| own.spec.name == attached.target) {
            attached.target = network.id.to_string();
        }
    }
    spec
}
