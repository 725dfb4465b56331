//! Decides which nodes choose the image behind a name, which nodes learn that name, and which nodes
//! may fetch the image. Does no I/O.

use aws_lc_rs::hmac;
use std::{cmp::Reverse, collections::BTreeSet, time::Duration};
use subtle::ConstantTimeEq as _;
use swarm_access::{Principal, View, credentials_for_lookup, credentials_for_template};
use swarm_protocol::images::{CredentialsRequest, ImageGrant, ImageName, ImageQuery, ImageSource};
use swarm_state::{State, Task};
use swarm_types::{
    ImageSharing, NodeId, Role, ServiceId, SharedSpec, TaskState,
    registry_attempts::RegistryCredentials, validate::ImageReference,
};

/// A busy engine has needed five seconds for an inspection.
pub(in crate::streams) const NODE_TIMEOUT: Duration = Duration::from_secs(8);
/// Bounds the response.
const SOURCES_MAX: usize = 16;

#[derive(Debug, Clone, Copy)]
pub(crate) struct SharingSettings {
    pub(super) sharing: ImageSharing,
    pub(super) shares_pulled: bool,
}

impl SharingSettings {
    pub(crate) fn of(state: &State) -> Self {
        let spec = state.cluster().map(|cluster| &cluster.api.spec);
        let sharing = spec.and_then(|spec| spec.image_sharing).unwrap_or_default();
        Self {
            sharing,
            shares_pulled: spec.is_some_and(|spec| spec.share_pulled_images == Some(true)),
        }
    }

    /// Whether a node with this role decides which config the name stands for. A digest needs such
    /// a node only if it is a registry's.
    pub(super) fn trusts(self, role: Role, name: &ImageName) -> bool {
        match (self.sharing, role, name.digest()) {
            (ImageSharing::Off, ..) => false,
            (_, Role::Manager, None) => true,
            (_, Role::Manager, Some(_)) => self.shares_pulled,
            (_, Role::Worker, None) => self.searches_workers(name),
            (_, Role::Worker, Some(_)) => false,
        }
    }

    /// Whether any worker may have built the image.
    pub(super) fn searches_workers(self, name: &ImageName) -> bool {
        self.sharing == ImageSharing::On && !name.has_registry()
    }
}

/// Decides which sources are trusted, whatever they claim, and drops the other sources of a tag.
pub(super) fn admit_sources(
    state: &State,
    query: &ImageQuery,
    mut sources: Vec<ImageSource>,
) -> Vec<ImageSource> {
    let settings = SharingSettings::of(state);
    let is_digest = query.name.digest().is_some();

    sources.retain_mut(|source| {
        let is_trusted_node = settings.trusts(role_of(state, source.node), &query.name);
        source.is_trusted = is_trusted_node && (!is_digest || query.accepts_registry_digest);
        source.is_trusted || is_digest
    });
    sources
}

/// Narrows the admitted sources, which all callers share, to those of one caller.
pub(super) struct SourceFilter<'a> {
    pub(super) name: &'a ImageName,
    pub(super) caller: NodeId,
    pub(super) accepts_any_platform: bool,
    /// Otherwise a digest may name a build that the caller only inspects, or runs in an emulator.
    pub(super) is_for_task: bool,
    /// Whether the digest is a registry's, which needs a trusted source.
    pub(super) is_for_registry: bool,
}

impl SourceFilter<'_> {
    /// Puts the newest build of a tag first. For a digest, puts the managers first and otherwise
    /// keeps the order.
    pub(super) fn select(&self, state: &State, mut sources: Vec<ImageSource>) -> Vec<ImageSource> {
        let architecture =
            |node| state.node(node).map(|node| &node.api.description.platform.architecture);
        sources.retain(|source| {
            if source.node == self.caller && self.name.digest().is_some() {
                return false;
            }
            if self.accepts_any_platform {
                return true;
            }

            match self.runs_build(state, source) {
                Some(runs) => runs,
                // The platform of the build does not decide, so that of its node does.
                None if source.is_trusted => architecture(source.node) == architecture(self.caller),
                None => true,
            }
        });

        if self.is_for_registry && !sources.iter().any(|source| source.is_trusted) {
            sources.clear();
        }

        if self.name.digest().is_some() {
            sources.sort_by_key(|source| role_of(state, source.node) != Role::Manager);
        } else {
            sources.sort_by_key(|source| Reverse((source.copy.rank(), source.node)));
        }
        sources.truncate(SOURCES_MAX);
        sources
    }

    /// Returns the architecture of a build that the caller cannot run.
    pub(super) fn find_other_architecture(
        &self,
        state: &State,
        sources: &[ImageSource],
    ) -> Option<String> {
        let source = sources.iter().find(|source| self.runs_build(state, source) == Some(false))?;
        Some(source.copy.platform.architecture.clone())
    }

    /// Returns `None` unless the platform of a build decides. A node does not report whether it
    /// runs images of 32 bits.
    fn runs_build(
        &self,
        state: &State,
        ImageSource { copy, is_trusted, .. }: &ImageSource,
    ) -> Option<bool> {
        let is_comparable = !copy.is_in_registry
            && matches!(copy.platform.architecture.as_str(), "amd64" | "arm64");
        let platform_counts = *is_trusted || self.is_for_task;
        if !is_comparable || !platform_counts {
            return None;
        }

        let caller = state.node(self.caller)?;
        Some(swarm_planner::scheduler::runs_on(
            std::slice::from_ref(&copy.platform),
            &caller.api.description.platform,
        ))
    }
}

/// Returns the nodes that may receive the name in a search: the managers and, for a digest, the
/// workers that know it from a task.
pub(super) fn informed_nodes(state: &State, name: &ImageName) -> BTreeSet<NodeId> {
    let specs = state
        .specs()
        .filter(|spec| name.digest().is_some() && image_of(spec).as_ref() == Some(name));
    let (specs, services): (BTreeSet<_>, BTreeSet<_>) =
        specs.map(|spec| (spec.id, spec.service_id)).unzip();

    let tasks = services.into_iter().flatten().flat_map(|service| state.tasks_of_service(service));
    let of_tasks = tasks.filter(|task| specs.contains(&task.spec)).filter_map(|task| task.node_id);

    let managers = state.nodes().filter(|node| node.role == Role::Manager).map(|node| node.id());
    managers.chain(of_tasks).collect()
}

/// Whether the node may search for the image and fetch it.
pub(super) fn may_fetch(
    state: &State,
    node: NodeId,
    name: &ImageName,
    grant: Option<&ImageGrant>,
) -> bool {
    if role_of(state, node) == Role::Manager {
        return true;
    }

    // A worker gets the images of its own tasks that have not ended.
    let mut specs = state
        .tasks_of_node(node)
        .filter(|task| !task.status.state.is_terminal())
        .filter_map(|task| state.spec(task.spec));
    if specs.any(|spec| image_of(spec).as_ref() == Some(name)) {
        return true;
    }

    // Any other image needs the grant of a manager.
    match (grant, grant_image(state, node, name)) {
        (Some(given), Some(valid)) => given.0.ct_eq(&valid.0).into(),
        _ => false,
    }
}

/// The nodes that may replace the registry for a task of one service.
#[derive(Debug, Default)]
pub(super) struct ServiceSources {
    nodes: BTreeSet<NodeId>,
    /// Empty if no manager has read the manifest. Only managers are sources then, and the caller
    /// trusts them.
    pub(super) recorded_configs: BTreeSet<String>,
}

impl ServiceSources {
    /// Only a task that has run proves that the service may have the image, so a restricted stack
    /// gains no foreign one by its digest.
    pub(super) fn find(
        state: &State,
        caller: NodeId,
        service: ServiceId,
        name: &ImageName,
    ) -> Self {
        let specs = state.specs().filter(|spec| {
            spec.service_id == Some(service) && image_of(spec).as_ref() == Some(name)
        });
        let specs: BTreeSet<_> = specs.map(|spec| spec.id).collect();
        let is_needed = state
            .tasks_of_node(caller)
            .any(|task| specs.contains(&task.spec) && !task.status.state.is_terminal());
        if !is_needed {
            return Self::default();
        }
        let Some(stored) = state.service(service) else { return Self::default() };
        let Some(digest) = name.digest() else { return Self::default() };

        let recorded_configs = stored.image_configs.get(digest).cloned().unwrap_or_default();
        let has_run = |task: &Task| {
            task.running_since.is_some()
                || matches!(task.status.state, TaskState::Running | TaskState::Complete)
        };
        let architecture =
            |node| state.node(node).map(|node| &node.api.description.platform.architecture);
        let nodes = state
            .tasks_of_service(service)
            .filter(|task| specs.contains(&task.spec) && has_run(task))
            .filter_map(|task| task.node_id);
        let nodes =
            nodes.filter(|node| *node != caller && architecture(*node) == architecture(caller));

        // The caller can verify the image of a worker only against a record.
        let has_record = !recorded_configs.is_empty();
        let nodes = nodes.filter(|node| has_record || role_of(state, *node) == Role::Manager);
        Self { nodes: nodes.collect(), recorded_configs }
    }

    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.nodes.contains(&node)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(super) fn select(&self, sources: Vec<ImageSource>) -> Vec<ImageSource> {
        let sources =
            sources.into_iter().filter(|source| self.contains(source.node)).take(SOURCES_MAX);
        sources
            .map(|source| ImageSource { is_trusted: self.recorded_configs.is_empty(), ..source })
            .collect()
    }
}

/// Returns the registry and its credentials. A worker gets them only for a task of its own that has
/// not ended.
pub(crate) fn choose_credentials(
    state: State,
    caller: NodeId,
    request: &CredentialsRequest,
) -> Option<(String, Vec<RegistryCredentials>)> {
    match request {
        CredentialsRequest::Pull(id) => {
            let task = state.task(*id)?;
            if task.node_id != Some(caller) || task.status.state.is_terminal() {
                return None;
            }

            let spec = state.spec(task.spec)?;
            let image =
                ImageReference::parse(&spec.template.container_spec.as_ref()?.image).ok()?;
            Some((image.domain, credentials_for_template(&state, spec)))
        }
        CredentialsRequest::Lookup { image, stack } => {
            if role_of(&state, caller) != Role::Manager {
                return None;
            }

            let image = ImageReference::parse(image.repository()).ok()?;
            let view = View { state, principal: Principal::local() };
            let candidates = credentials_for_lookup(&view, stack.as_deref(), &image);
            Some((image.domain, candidates))
        }
    }
}

/// The key is the managers' join token, which all managers and no workers have. A grant needs no
/// expiry, because a digest names the same image forever. Returns `None` for a tag.
pub(crate) fn grant_image(state: &State, node: NodeId, name: &ImageName) -> Option<ImageGrant> {
    name.digest()?;

    let tokens = state.cluster()?.api.join_tokens.as_ref()?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, tokens.manager.as_bytes());
    let signature = hmac::sign(&key, format!("image grant {node} {name}").as_bytes());
    Some(ImageGrant(signature.as_ref().to_vec()))
}

/// An unknown node counts as a worker.
pub(in crate::streams) fn role_of(state: &State, node: NodeId) -> Role {
    state.node(node).map_or(Role::Worker, |node| node.role)
}

pub(in crate::streams) fn image_of(spec: &SharedSpec) -> Option<ImageName> {
    ImageName::parse(&spec.template.container_spec.as_ref()?.image)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use swarm_protocol::images::ImageCopy;
    use swarm_state::{Batch, Change, Cluster, Object};
    use swarm_types::{
        Actor, ClusterId, ContainerSpec, Platform, RegistryAuth, SpecId, TaskId, Timestamp,
    };

    /// `@1` stands for a digest of ones.
    fn name(text: &str) -> ImageName {
        let full = text
            .split_once('@')
            .map(|(repository, digit)| format!("{repository}@sha256:{}", digit.repeat(64)));
        ImageName::parse(full.as_deref().unwrap_or(text)).unwrap()
    }

    fn node(number: u8) -> NodeId {
        NodeId::from_random([number; 16])
    }

    #[test]
    fn the_settings_decide_which_roles_choose_an_image() {
        use ImageSharing::{Managers, Off, On};
        assert_eq!(SharingSettings::of(&State::default()).sharing, Managers);
        for (sharing, shares_pulled, image, manager, worker) in [
            (Managers, false, "shop", true, false),
            (Managers, false, "registry.example/shop", true, false),
            (Managers, false, "shop@1", false, false),
            (Managers, true, "shop", true, false),
            (Managers, true, "shop@1", true, false),
            (On, false, "shop", true, true),
            (On, false, "team/shop:1", true, true),
            (On, false, "registry.example/shop", true, false),
            (On, false, "localhost:5000/shop", true, false),
            (On, false, "shop@1", false, false),
            (On, true, "shop@1", true, false),
            (On, true, "registry.example/shop@1", true, false),
            (Off, true, "shop", false, false),
            (Off, true, "shop@1", false, false),
        ] {
            let settings = SharingSettings { sharing, shares_pulled };
            let trusted =
                [Role::Manager, Role::Worker].map(|role| settings.trusts(role, &name(image)));
            assert_eq!(trusted, [manager, worker], "{settings:?} {image}");
        }
    }

    /// Node 1 is the manager. Node 2 runs `shop@1`, node 3 has run it, node 4 runs the tag `shop`,
    /// and node 5 has no task.
    fn state() -> State {
        let now = Timestamp::default();
        let mut swarm = swarm_fixtures::swarm(ClusterId::from_random([1; 16]), now);
        swarm.join_tokens =
            Some(swarm_types::JoinTokens { worker: "w".into(), manager: "m".into() });
        let mut objects = vec![Object::Cluster(Arc::new(Cluster::new(swarm, String::new())))];
        for number in 1..=5 {
            let role = if number == 1 { Role::Manager } else { Role::Worker };
            objects.push(Object::Node(Arc::new(swarm_state::Node {
                role,
                ..swarm_fixtures::ready_node(node(number), "h", now)
            })));
        }
        for (number, image, state) in [
            (2, "shop@1", TaskState::Preparing),
            (3, "shop@1", TaskState::Failed),
            (4, "shop", TaskState::Running),
        ] {
            let service = ServiceId::from_random([number; 16]);
            let mut spec = swarm_fixtures::spec(SpecId::from_random([number; 16]));
            spec.service_id = Some(service);
            spec.template.container_spec =
                Some(ContainerSpec { image: name(image).to_string(), ..ContainerSpec::default() });
            let mut task = swarm_fixtures::task(TaskId::from_random([number; 16]), spec.id, now);
            (task.service_id, task.node_id, task.status.state) =
                (Some(service), Some(node(number)), state);
            let service = swarm_fixtures::service(service, &format!("s{number}"), spec.id, now);
            objects.extend([
                Object::Spec(Arc::new(spec)),
                Object::Service(Arc::new(service)),
                Object::Task(Arc::new(task)),
            ]);
        }
        let mut state = State::default();
        state.apply(
            1,
            vec![Batch {
                by: Actor::Planner,
                guards: vec![],
                changes: objects.into_iter().map(Change::create).collect(),
            }],
        );
        state
    }

    #[test]
    fn a_worker_learns_of_and_fetches_only_the_images_of_its_tasks() {
        let state = state();
        for (image, informed, fetching) in [
            ("shop@1", &[1, 2, 3][..], &[1, 2][..]),
            ("shop@2", &[1], &[1]),
            ("cart@1", &[1], &[1]),
            ("shop", &[1], &[1, 4]),
            ("shop:2", &[1], &[1]),
        ] {
            assert_eq!(
                informed_nodes(&state, &name(image)),
                informed.iter().copied().map(node).collect(),
                "{image}"
            );
            assert_eq!(
                Vec::from_iter((1..=6).filter(|number| may_fetch(
                    &state,
                    node(*number),
                    &name(image),
                    None
                ))),
                fetching,
                "{image}"
            );
        }
    }

    /// The source claims to be trusted, and its build is as new as its number is high.
    fn source(number: u8) -> ImageSource {
        let time = Timestamp::from_nanos(number.into());
        let copy = ImageCopy {
            platform: Platform::default(),
            has_name: true,
            is_in_registry: false,
            created_at: time,
            tagged_at: time,
            manifest_digest: None,
            exposed_ports: None,
        };
        ImageSource { node: node(number), hostname: String::new(), copy, is_trusted: true }
    }

    #[test]
    fn a_worker_is_not_trusted_on_its_own_claim() {
        for (image, expected) in
            [("shop", vec![(node(1), true)]), ("shop@1", vec![(node(1), false), (node(2), false)])]
        {
            let query = ImageQuery::new(&name(image), false);
            let admitted = admit_sources(&state(), &query, vec![source(1), source(2)]);
            assert_eq!(
                Vec::from_iter(admitted.iter().map(|source| (source.node, source.is_trusted))),
                expected,
                "{image}"
            );
        }
    }

    #[test]
    fn a_task_gets_only_a_build_for_the_architecture_of_its_node() {
        for (image, is_for_task, architecture, fits) in [
            ("shop", true, "amd64", true),
            ("shop", true, "386", true),
            ("shop", true, "arm64", false),
            ("shop@1", true, "arm64", false),
            ("shop@1", false, "arm64", true),
        ] {
            let filter = SourceFilter {
                name: &name(image),
                caller: node(2),
                accepts_any_platform: false,
                is_for_task,
                is_for_registry: false,
            };
            let mut build = ImageSource { is_trusted: image == "shop", ..source(1) };
            build.copy.platform =
                Platform { architecture: architecture.into(), os: "linux".into() };
            let sources = vec![build];
            assert_eq!(
                filter.find_other_architecture(&state(), &sources).as_deref(),
                (!fits).then_some(architecture),
                "{image}"
            );
            assert_eq!(
                filter.select(&state(), sources).len(),
                usize::from(fits),
                "{image} {architecture}"
            );
        }
    }

    #[test]
    fn a_caller_gets_the_sources_that_it_can_use_in_order() {
        // Node 6 is unknown, so it has another architecture than all others.
        for (image, caller, accepts_any_platform, is_for_registry, trusted, expected) in [
            ("shop", 2, false, false, &[1, 2, 3][..], &[3, 2, 1][..]),
            ("shop", 6, false, false, &[1, 2, 3], &[]),
            ("shop", 6, true, false, &[1, 2, 3], &[3, 2, 1]),
            ("shop@1", 3, false, false, &[], &[1, 2]),
            ("shop@1", 6, false, false, &[1], &[2, 3]),
            ("shop@1", 4, false, true, &[1], &[1, 2, 3]),
            ("shop@1", 4, false, true, &[], &[]),
            ("shop@1", 6, false, true, &[1], &[]),
        ] {
            let filter = SourceFilter {
                name: &name(image),
                caller: node(caller),
                accepts_any_platform,
                is_for_task: true,
                is_for_registry,
            };
            let sources = [2, 1, 3].map(|number| ImageSource {
                is_trusted: trusted.contains(&number),
                ..source(number)
            });
            let selected = Vec::from_iter(
                filter.select(&state(), sources.into()).iter().map(|source| source.node),
            );
            assert_eq!(
                selected,
                Vec::from_iter(expected.iter().copied().map(node)),
                "{image} {caller} {trusted:?}"
            );
        }
    }

    fn commit(state: &mut State, objects: impl IntoIterator<Item = Object>) {
        let changes = objects.into_iter().map(Change::update).collect();
        state.apply(
            state.applied() + 1,
            vec![Batch { by: Actor::Planner, guards: vec![], changes }],
        );
    }

    #[test]
    fn the_nodes_of_a_service_replace_its_registry_and_a_worker_needs_a_recorded_manifest() {
        let mut state = state();
        let id = ServiceId::from_random([2; 16]);
        let tasks = [(1, TaskState::Running), (4, TaskState::Running), (5, TaskState::Rejected)]
            .map(|(number, observed)| {
                let mut task = swarm_fixtures::task(
                    TaskId::from_random([10 + number; 16]),
                    SpecId::from_random([2; 16]),
                    Timestamp::default(),
                );
                (task.service_id, task.node_id, task.status.state) =
                    (Some(id), Some(node(number)), observed);
                Object::Task(Arc::new(task))
            });
        commit(&mut state, tasks);
        let select = |state: &State, caller, image| {
            let sources = ServiceSources::find(state, node(caller), id, &name(image))
                .select((1..=5).map(source).collect());
            Vec::from_iter(sources.iter().map(|source| (source.node, source.is_trusted)))
        };
        assert_eq!(select(&state, 2, "shop@1"), [(node(1), true)]);
        let mut service = swarm_state::Service::clone(state.service(id).unwrap());
        service
            .image_configs
            .insert(name("shop@1").digest().unwrap().to_owned(), ["config".to_owned()].into());
        commit(&mut state, [Object::Service(Arc::new(service))]);
        assert_eq!(select(&state, 2, "shop@1"), [(node(1), false), (node(4), false)]);
        for (caller, image) in [(3, "shop@1"), (5, "shop@1"), (2, "shop@2")] {
            assert_eq!(select(&state, caller, image), [], "{caller} {image}");
        }
    }

    #[test]
    fn a_worker_gets_a_login_only_for_its_own_live_task() {
        let mut state = state();
        let login = swarm_state::RegistryLogin::new(
            "docker.io",
            None,
            RegistryAuth::of_helper("cloud"),
            Timestamp::default(),
        );
        commit(&mut state, [Object::RegistryLogin(Arc::new(login))]);
        let allowed = |request| {
            Vec::from_iter((1..=5).filter(|number| {
                choose_credentials(state.clone(), node(*number), &request).is_some()
            }))
        };
        assert_eq!(allowed(CredentialsRequest::Pull(TaskId::from_random([2; 16]))), [2]);
        assert_eq!(allowed(CredentialsRequest::Pull(TaskId::from_random([3; 16]))), [0_u8; 0]);
        assert_eq!(allowed(CredentialsRequest::Lookup { image: name("shop"), stack: None }), [1]);
    }

    #[test]
    fn a_grant_is_for_one_node_and_one_digest() {
        let state = state();
        let grant = grant_image(&state, node(5), &name("shop@2"));
        for (number, image, is_allowed) in
            [(5, "shop@2", true), (4, "shop@2", false), (5, "shop@1", false), (5, "shop", false)]
        {
            assert_eq!(
                may_fetch(&state, node(number), &name(image), grant.as_ref()),
                is_allowed,
                "{number} {image}"
            );
        }
        assert!(!may_fetch(&state, node(5), &name("shop@2"), Some(&ImageGrant(Vec::new()))));
        assert_eq!(grant_image(&state, node(5), &name("shop")), None);
    }
}
