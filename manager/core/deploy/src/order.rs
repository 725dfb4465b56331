//! Orders the services of a stack by `depends_on`.
//!
//! A *migration* is a job that a service awaits with `service_completed_successfully`. The
//! migrations and their dependencies go first.

use std::collections::{BTreeMap, BTreeSet};
use swarm_state::{State, Task};
use swarm_types::{
    ServiceSpec,
    access::stack_of,
    deploy::{Dependency, DependencyCondition, StackServiceSpec},
    sidecar::primary_name,
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OrderError {
    #[error("the stack has two services named {0}")]
    Duplicate(String),
    #[error("service {service} depends on {dependency}, which the stack does not define")]
    UnknownDependency { service: String, dependency: String },
    #[error(
        "service {service} waits for {dependency} to complete, which needs the mode \
         replicated-job or global-job, and no schedule"
    )]
    NotAJob { service: String, dependency: String },
    /// The first service is also the last.
    #[error("depends_on has a cycle: {}", .0.join(" -> "))]
    Cycle(Vec<String>),
}

/// Returns the indexes of the services in the order of their deployment. An optional dependency may
/// be missing.
pub fn deploy_order(services: &[StackServiceSpec]) -> Result<Vec<usize>, OrderError> {
    let dependencies = resolve_dependencies(services)?;
    let mut order = sort_topologically(&dependencies).map_err(|cycle| {
        OrderError::Cycle(cycle.iter().map(|index| services[*index].spec.name.clone()).collect())
    })?;

    // The sort is stable, so each service stays behind its dependencies.
    let graph = DependencyGraph::new(
        services.iter().map(|service| (&service.spec, &service.depends_on[..])),
    );
    order.sort_by_key(|index| !graph.goes_first(&services[*index].spec.name));
    Ok(order)
}

/// Whether the task is a sidecar that depends on the health of its primary. The agent then orders
/// the two containers at each start.
#[must_use]
pub fn awaits_healthy_primary(state: &State, task: &Task) -> bool {
    let find_condition = || {
        let spec =
            &task.primary().and(task.service_id).and_then(|id| state.service(id))?.current.spec;
        let primary = primary_name(&spec.labels)?;
        let stack = state.stacks().named(stack_of(&spec.labels)?)?;
        let deployed = state.stacks().revision(stack.deployment.target)?.service(&spec.name)?;
        Some(deployed.depends_on.iter().find(|entry| entry.service == primary)?.condition)
    };

    find_condition() == Some(DependencyCondition::Healthy)
}

fn resolve_dependencies(services: &[StackServiceSpec]) -> Result<Vec<BTreeSet<usize>>, OrderError> {
    let mut indexes = BTreeMap::new();
    for (index, service) in services.iter().enumerate() {
        if indexes.insert(&service.spec.name, index).is_some() {
            return Err(OrderError::Duplicate(service.spec.name.clone()));
        }
    }

    let resolve = |service: &StackServiceSpec, entry: &Dependency| {
        let service = service.spec.name.clone();
        let dependency = entry.service.clone();
        match indexes.get(&dependency) {
            None if entry.optional => None,
            None => Some(Err(OrderError::UnknownDependency { service, dependency })),
            Some(index) if awaits_completion(entry) && !is_job(&services[*index].spec) => {
                Some(Err(OrderError::NotAJob { service, dependency }))
            }
            Some(index) => Some(Ok(*index)),
        }
    };
    let resolve_primary = |service: &StackServiceSpec| {
        let primary = primary_name(&service.spec.labels)?;
        let entry = Dependency {
            service: primary,
            condition: DependencyCondition::Started,
            optional: false,
        };
        resolve(service, &entry)
    };

    services
        .iter()
        .map(|service| {
            let declared = service.depends_on.iter().filter_map(|entry| resolve(service, entry));
            declared.chain(resolve_primary(service)).collect()
        })
        .collect()
}

/// Returns each index after its dependencies, or else a cycle whose first index is also its last.
pub(crate) fn sort_topologically(
    dependencies: &[BTreeSet<usize>],
) -> Result<Vec<usize>, Vec<usize>> {
    let mut dependents = vec![Vec::new(); dependencies.len()];
    for (index, dependencies) in dependencies.iter().enumerate() {
        dependencies.iter().for_each(|dependency| dependents[*dependency].push(index));
    }

    // An index joins the order when all its dependencies are in it.
    let mut open: Vec<usize> = dependencies.iter().map(BTreeSet::len).collect();
    let mut order: Vec<usize> = (0..dependencies.len()).filter(|index| open[*index] == 0).collect();
    let mut visited = 0;
    while let Some(&index) = order.get(visited) {
        visited += 1;
        for &dependent in &dependents[index] {
            open[dependent] -= 1;
            if open[dependent] == 0 {
                order.push(dependent);
            }
        }
    }

    match find_cycle(dependencies, &open) {
        Some(cycle) => Err(cycle),
        None => Ok(order),
    }
}

/// Each service with an open dependency depends on another such service, so a walk along them
/// returns to one.
fn find_cycle(dependencies: &[BTreeSet<usize>], open: &[usize]) -> Option<Vec<usize>> {
    let mut path = vec![open.iter().position(|count| *count > 0)?];
    loop {
        let next = *dependencies[*path.last()?].iter().find(|index| open[**index] > 0)?;
        let start = path.iter().position(|index| *index == next);
        path.push(next);
        if let Some(start) = start {
            return Some(path.split_off(start));
        }
    }
}

/// Whether a deployment runs the service to its completion. It only stores a job on a schedule.
pub(crate) fn is_job(spec: &ServiceSpec) -> bool {
    spec.mode.is_job() && !swarm_types::schedule::is_scheduled(spec)
}

pub(crate) fn awaits_completion(dependency: &Dependency) -> bool {
    dependency.condition == DependencyCondition::CompletedSuccessfully
}

pub(crate) struct DependencyGraph<'a> {
    declared: BTreeMap<&'a str, &'a [Dependency]>,
    /// The primary of each sidecar.
    primaries: BTreeMap<&'a str, &'a str>,
    migrations: BTreeSet<&'a str>,
    /// The migrations and all that they depend on.
    first: BTreeSet<&'a str>,
}

impl<'a> DependencyGraph<'a> {
    pub(crate) fn new(services: impl Iterator<Item = (&'a ServiceSpec, &'a [Dependency])>) -> Self {
        let mut declared = BTreeMap::new();
        let mut primaries = BTreeMap::new();
        for (spec, dependencies) in services {
            declared.insert(spec.name.as_str(), dependencies);
            if let Some(primary) = primary_name(&spec.labels) {
                primaries.insert(spec.name.as_str(), primary);
            }
        }
        let primaries: BTreeMap<_, _> = primaries
            .into_iter()
            .filter_map(|(name, of)| Some((name, *declared.get_key_value(&*of)?.0)))
            .collect();

        let entries = || declared.values().copied().flatten();
        let migrations: BTreeSet<_> = entries()
            .filter(|entry| awaits_completion(entry))
            .map(|entry| entry.service.as_str())
            .collect();

        let mut first = BTreeSet::new();
        let mut unvisited = Vec::from_iter(migrations.iter().copied());
        while let Some(name) = unvisited.pop() {
            if first.insert(name) {
                unvisited.extend(primaries.get(name));
                let dependencies = declared.get(name).copied().unwrap_or_default();
                unvisited.extend(dependencies.iter().map(|entry| entry.service.as_str()));
            }
        }

        Self { declared, primaries, migrations, first }
    }

    /// Returns what a service waits for: its dependencies, and every migration unless it goes
    /// first.
    ///
    /// A sidecar waits with its primary and never for it, because the new tasks of the primary wait
    /// for their sidecars. See [`awaits_healthy_primary`].
    pub(crate) fn prerequisites(
        &self,
        name: &str,
    ) -> impl Iterator<Item = (&'a str, DependencyCondition)> {
        let primary = self.primaries.get(name).copied();
        let declared = [Some(name), primary]
            .map(|name| self.declared.get(name?).copied())
            .into_iter()
            .flatten()
            .flatten();
        let declared = declared
            .map(|entry| (&*entry.service, entry.condition))
            .filter(move |(other, _)| Some(*other) != primary);

        let goes_first = self.goes_first(primary.unwrap_or(name));
        let awaited = if goes_first { None } else { Some(&self.migrations) };
        let migrations = awaited
            .into_iter()
            .flatten()
            .map(|migration| (*migration, DependencyCondition::CompletedSuccessfully));

        declared.chain(migrations)
    }

    /// Whether services depend on this one, and none requires it.
    pub(crate) fn is_optional(&self, name: &str) -> bool {
        let mut entries = self
            .declared
            .values()
            .copied()
            .flatten()
            .filter(|entry| entry.service == name)
            .peekable();

        entries.peek().is_some() && entries.all(|entry| entry.optional)
    }

    fn goes_first(&self, name: &str) -> bool {
        self.first.contains(name)
    }
}
