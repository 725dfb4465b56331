//! Tests what the mounts of a Compose project become. The stack is `shop`, and the project is `app`
//! in `/app`.

mod remarks;
mod this_host;

use serde_json::json;
use std::sync::Arc;
use swarm_access::{Principal, View};
use swarm_deploy::*;
use swarm_state::{Batch, Change, CopyState, Object, State, Volume, VolumeCopy};
use swarm_types::{access::UserRole, deploy::*, *};

const LAPTOP: &str = "laptop";

struct Fixture {
    view: View,
    surveys: Surveys,
    folder: &'static str,
}

fn node(number: u8) -> NodeId {
    NodeId::from_random([number; 16])
}

pub(crate) fn list_remarks(plan: &ProjectPlan) -> Vec<String> {
    [plan.notes.to_lines(), plan.warnings.to_lines()].concat()
}

impl Fixture {
    fn with_data(sources: &[(u8, &str)]) -> Self {
        let view = View { state: State::default(), principal: Principal::local() };
        let mut fixture = Self { view, surveys: Surveys::new(), folder: "/app" };
        for number in 1..=3 {
            let stored = swarm_fixtures::ready_node(
                node(number),
                &format!("n{number}"),
                Timestamp::default(),
            );
            fixture.apply(vec![Change::create(Object::Node(Arc::new(stored)))]);
            let sources = sources
                .iter()
                .filter(|it| it.0 == number)
                .map(|it| (it.1.to_owned(), SourceContent::Filled))
                .collect();
            fixture.surveys.insert(
                node(number),
                Ok(NodeSurvey { folder_inode: Some(0), sources, ..Default::default() }),
            );
        }
        fixture
    }

    fn apply(&mut self, changes: Vec<Change>) {
        let state = &mut self.view.state;
        let batch = Batch { by: Actor::Operator, guards: Vec::new(), changes };
        state.apply(state.applied() + 1, vec![batch]).results.remove(0).expect("the batch applies");
    }

    fn survey(&mut self, number: u8) -> &mut NodeSurvey {
        self.surveys
            .get_mut(&node(number))
            .and_then(|survey| survey.as_mut().ok())
            .expect("the node responds")
    }

    /// Parses the sources of the services `s0`, `s1` and so on, such as `./site:ro data; /srv`. The
    /// client has `./site` and `./big`.
    fn parse(&self, host: &str, file: &str) -> StackSpec {
        let mut project = ComposeProject {
            name: self.folder[1..].into(),
            folder: self.folder.into(),
            hostname: host.into(),
            ..Default::default()
        };

        let mut stack = StackSpec::default();
        for (number, line) in file.split(';').enumerate() {
            let mounts = line.split_whitespace().enumerate().map(|(index, word)| {
                let path = word.trim_end_matches(":ro");
                let mut source = path.replacen('.', self.folder, 1);
                if path.starts_with('.') {
                    let file = ProjectFile {
                        path: "index".into(),
                        data: Some(vec![1].into()),
                        mode: 0o644,
                        ..Default::default()
                    };
                    let files = Vec::from_iter((path == "./site").then_some(file));
                    let obstacle = (path == "./big").then(|| "it is big".to_owned());
                    project.relative_binds.insert(
                        source.clone(),
                        RelativeBind { path: path.into(), files, obstacle },
                    );
                } else if !path.starts_with('/') {
                    project
                        .volume_keys
                        .insert(std::mem::replace(&mut source, format!("shop_{path}")));
                }

                let bind_options = source
                    .starts_with('/')
                    .then(|| BindOptions { create_mountpoint: true, ..Default::default() });
                let kind = if bind_options.is_some() { MountType::Bind } else { MountType::Volume };
                Mount {
                    kind,
                    source,
                    target: format!("/{index}"),
                    read_only: path != word,
                    bind_options,
                    ..Mount::default()
                }
            });

            let template =
                json!({"ContainerSpec": {"Image": "a", "Mounts": Vec::from_iter(mounts)}});
            let spec = json!({"Name": format!("shop_s{number}"), "Labels": {STACK_LABEL: "shop", COMPOSE_LABEL: "true"}, "TaskTemplate": template});
            stack.services.push(StackServiceSpec {
                spec: serde_json::from_value(spec).expect("a spec"),
                depends_on: Vec::new(),
            });
        }

        StackSpec { project: Some(project), ..stack }
    }

    /// A `part` that starts with `error` expects a refusal.
    #[track_caller]
    fn expect(&self, host: &str, file: &str, part: &str) -> StackSpec {
        let mut stack = self.parse(host, file);
        let plan = plan_project(&self.view, "shop", &mut stack, &self.surveys);
        let errors = Vec::from_iter(plan.errors.iter().chain(&plan.running_writer).cloned());
        let remarks = list_remarks(&plan);
        let (lines, text) =
            part.strip_prefix("error ").map_or((&remarks, part), |text| (&errors, text));
        assert!(
            lines.join("\n").contains(text) && errors.is_empty() == (text == part),
            "{file} from {host}: {plan:#?}"
        );
        stack
    }

    fn store(&mut self, stack: &StackSpec) {
        for (number, service) in (1..).zip(&stack.services) {
            self.apply(
                swarm_planner::commands::new_service(
                    service.spec.clone(),
                    Timestamp::default(),
                    &mut || [number; 16],
                )
                .1,
            );
        }
    }
}

#[test]
fn a_first_deployment_follows_the_data() {
    for (data, host, file, part) in [
        (&[][..], "n2", "./db", "./db: is created as an empty folder on node n2"),
        (&[], LAPTOP, "./db", "./db: becomes the volume shop_db-"),
        (&[], LAPTOP, "./site", "./site: travels read-only as 1 config"),
        (&[], LAPTOP, "./big", "error cannot travel to the nodes, because it is big"),
        (&[], LAPTOP, "./db; ./db/wal", "error lies inside ./db"),
        (&[(2, "/app/big")], "n2", "./big:ro", "stays a bind on node n2"),
        (&[(3, "/app/db")], LAPTOP, "./db", "stays a bind on node n3"),
        (&[(3, "/app/db")], "n1", "./db", "stays a bind on node n3"),
        (
            &[(3, "/srv")],
            "n1",
            "/srv:ro data; data /new",
            "/new: is created as an empty folder on node n3",
        ),
        (
            &[(3, "/srv")],
            "n1",
            "/srv:ro; /srv/new",
            "/srv/new: is created as an empty folder on node n3",
        ),
        (&[(2, "/srv"), (3, "/srv")], "n3", "/srv", "on node n3"),
        (&[(2, "/srv"), (3, "/srv")], "n1", "/srv", "error /srv has data on nodes n2, n3"),
        (&[(2, "/a"), (3, "/b")], "n1", "/a /b", "error /a is on node n2, /b is on node n3"),
        (&[(3, "app_data")], "n1", "data", "volume app_data: has data on node n3"),
        (&[(3, "app_data"), (2, "app_data")], "n1", "data", "error has data on nodes n2, n3"),
        (
            &[(3, "app_data"), (2, "shop_data")],
            "n1",
            "data",
            "error both app_data and shop_data have data",
        ),
    ] {
        Fixture::with_data(data).expect(host, file, part);
    }
}

#[test]
fn an_unchanged_file_changes_no_spec_after_a_restore() {
    let mut fixture = Fixture::with_data(&[(1, "/srv")]);
    let first = fixture.expect(LAPTOP, "/srv", "on node n1");
    fixture.store(&first);

    let home = swarm_state::Home {
        stack: "shop".into(),
        services: ["shop_s0".into()].into(),
        tie: format!("node.id=={}", node(1)),
        nodes: [node(2).to_string()].into(),
    };
    let api = swarm_fixtures::swarm(ClusterId::from_random([1; 16]), Timestamp::default());
    let mut cluster = swarm_state::Cluster::new(api, String::new());
    cluster.homes.push(home);
    fixture.apply(vec![Change::create(Object::Cluster(Arc::new(cluster)))]);
    fixture.survey(2).sources.insert("/srv".into(), SourceContent::Filled);

    assert_eq!(fixture.expect(LAPTOP, "/srv", ""), first);
}

#[test]
fn the_containers_of_compose_lead_to_their_data() {
    let anonymous = "a".repeat(64);
    for (source, file) in [("/opt/app/db", "./db"), ("other_data", "data"), (&anonymous, "")] {
        let mut fixture = Fixture::with_data(&[(3, source)]);
        fixture.survey(3).mounts.push(ComposeMount {
            service: "s0".into(),
            source: source.into(),
            target: "/0".into(),
            has_running_writer: true,
            is_writable: true,
            returns_with_engine: false,
        });
        fixture.expect(LAPTOP, file, "error run `docker compose stop`");
        fixture.survey(3).mounts[0].has_running_writer = false;
        fixture.survey(3).mounts[0].returns_with_engine = true;
        fixture.expect(LAPTOP, file, "error run `docker update --restart=no");
        fixture.survey(3).mounts[0].returns_with_engine = false;
        let first = fixture.expect(LAPTOP, file, "on node n3");
        fixture.store(&first);
        fixture.survey(3).mounts.clear();
        assert_eq!(fixture.expect(LAPTOP, file, ""), first);
    }
}

/// A container on n3 that belongs to no service of the project writes `source`.
fn with_standalone_writer(source: &str) -> Fixture {
    let mut fixture = Fixture::with_data(&[(3, source)]);
    fixture.survey(3).mounts.push(ComposeMount {
        source: source.into(),
        target: "/0".into(),
        has_running_writer: true,
        is_writable: true,
        ..ComposeMount::default()
    });
    fixture
}

#[test]
fn any_container_that_writes_the_data_prevents_its_takeover() {
    for (source, file) in [("app_data", "data"), ("/app/db", "./db"), ("/srv", "/srv")] {
        let mut fixture = with_standalone_writer(source);
        fixture.expect(LAPTOP, file, &format!("error is no task writes {source} on node n3"));

        fixture.survey(3).mounts[0].has_running_writer = false;
        fixture.survey(3).mounts[0].returns_with_engine = true;
        fixture.expect(LAPTOP, file, "error again after a reboot");
    }
}

/// Returns a stack whose volume `data` has `o: bind` and the device `/srv/db`.
fn with_bound_volume(fixture: &Fixture) -> StackSpec {
    let mut stack = fixture.parse("n3", "data");
    let options = json!({"DriverConfig": {"Options": {"o": "bind", "device": "/srv/db"}}});
    let container = stack.services[0].spec.task_template.container_spec.as_mut();
    container.expect("it has a container").mounts[0].volume_options =
        Some(serde_json::from_value(options).expect("the options are valid"));
    stack
}

#[test]
fn two_stacks_write_the_same_device_only_with_consent() {
    let mut fixture = Fixture::with_data(&[(3, "/srv/db")]);
    let mut other = with_bound_volume(&fixture);
    let spec = &mut other.services[0].spec;
    spec.name = "test_s0".into();
    spec.labels.insert(STACK_LABEL.into(), "test".into());
    spec.task_template.container_spec.as_mut().unwrap().mounts[0].source = "test_data".into();
    fixture.store(&other);

    for (writers, is_refused) in [("one", true), ("many", false)] {
        let mut stack = with_bound_volume(&fixture);
        stack.services[0].spec.labels.insert("swarm.volume.writers".into(), writers.into());

        let plan = plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);

        let error = plan.running_writer.unwrap_or_default();
        assert_eq!(error.contains("another stack writes /srv/db"), is_refused, "{error}");
    }
}

#[test]
fn no_rollback_returns_to_data_that_a_container_writes_now() {
    let mut fixture = with_standalone_writer("shop_data");
    let earlier = fixture.parse(LAPTOP, "data other:ro");
    let find = |fixture: &Fixture| NewWriters::find(&fixture.view, [&earlier.services[0].spec]);

    let writers = find(&fixture).unwrap();
    assert_eq!(Vec::from_iter(writers.to_request(&fixture.view).sources), ["shop_data"]);
    let error = writers.explain_other_writer(&fixture.view, &fixture.surveys).unwrap();
    assert!(error.contains("writes shop_data on node n3"), "{error}");

    fixture.surveys.insert(node(3), Err("it is down".into()));
    assert_eq!(writers.explain_other_writer(&fixture.view, &fixture.surveys), None);

    // The usual rollback keeps the mounts, and asks no node.
    fixture.store(&earlier);
    assert!(find(&fixture).is_none());
}

#[test]
fn a_stack_that_has_paused_or_only_read_begins_to_write() {
    let with_count = |mut stack: StackSpec, count: u64| {
        let mode = json!({"Replicated": {"Replicas": count}});
        stack.services[0].spec.mode = serde_json::from_value(mode).unwrap();
        stack
    };

    for (deployed, count) in [("data:ro", 1), ("data", 0)] {
        let mut fixture = with_standalone_writer("shop_data");
        let idle = with_count(fixture.parse(LAPTOP, deployed), count);
        let writing = with_count(fixture.parse(LAPTOP, "data"), 1);
        fixture.store(&idle);

        fixture.expect(LAPTOP, "data", "error is no task writes shop_data");
        assert!(NewWriters::find(&fixture.view, [&writing.services[0].spec]).is_some());
        assert!(NewWriters::find(&fixture.view, [&idle.services[0].spec]).is_none());
    }
}

#[test]
fn a_limited_user_starts_no_second_writer_on_the_bind_of_an_admin() {
    let mut fixture = with_standalone_writer("/srv");
    let running = fixture.parse(LAPTOP, "/srv");
    let mut paused = running.clone();
    paused.services[0].spec.mode =
        serde_json::from_value(json!({"Replicated": {"Replicas": 0}})).unwrap();
    fixture.store(&paused);
    fixture.view.principal.rights.role = UserRole::Operator;

    let writers = NewWriters::find(&fixture.view, [&running.services[0].spec]).unwrap();

    assert!(writers.explain_other_writer(&fixture.view, &fixture.surveys).is_some());
}

#[test]
fn a_sidecar_a_job_and_a_service_that_leaves_its_project_begin_to_write() {
    let paused = json!({"Replicated": {"Replicas": 0}});
    let job = json!({"ReplicatedJob": {"TotalCompletions": 1}});

    for (case, file, mode) in
        [("sidecar", "; data", &paused), ("job", "data", &job), ("leaves", "data", &paused)]
    {
        let mut fixture = with_standalone_writer("shop_data");
        let mut stack = fixture.parse(LAPTOP, file);
        let mut changed = stack.services[0].spec.clone();
        stack.services[0].spec.mode = serde_json::from_value(mode.clone()).unwrap();
        match case {
            "sidecar" => {
                stack.services[1].spec.labels.insert(sidecar::SIDECAR_LABEL.into(), "s0".into());
            }
            "job" => changed.mode = stack.services[0].spec.mode.clone(),
            _ => drop(changed.labels.remove(COMPOSE_LABEL)),
        }
        fixture.store(&stack);

        let writers = NewWriters::find(&fixture.view, [&changed]).expect(case);

        assert!(writers.explain_other_writer(&fixture.view, &fixture.surveys).is_some(), "{case}");
    }
}

#[test]
fn a_container_of_compose_that_binds_the_folder_of_a_volume_prevents_its_takeover() {
    let mut fixture = with_standalone_writer("/srv/db");
    fixture.survey(3).mounts[0].service = "s0".into();
    let mut stack = with_bound_volume(&fixture);

    let plan = plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);

    let error = plan.running_writer.unwrap_or_default();
    assert!(error.contains("still writes /srv/db on node n3"), "{error} {:?}", plan.errors);
}

#[test]
fn the_advice_for_a_written_bind_covers_one_mount_and_keeps_its_node() {
    let fixture = with_standalone_writer("/srv");

    fixture.expect(LAPTOP, "data /srv", "error add `:ro`");
    fixture.expect(LAPTOP, "data /srv", "error `swarm.volume.shared: /1` under `deploy.labels`");
    fixture.expect(LAPTOP, "data /srv", "error the constraint node.hostname==n3");
    with_standalone_writer("app_data").expect(LAPTOP, "data", "error swarm.volume.writers=many");
}

#[test]
fn a_container_may_write_beside_a_reader_or_with_consent() {
    let mut fixture = with_standalone_writer("/srv");
    fixture.expect(LAPTOP, "/srv:ro", "");
    with_standalone_writer("/").expect(LAPTOP, "/", "");

    for (label, value) in [(volumes::WRITERS_LABEL, "many"), (claims::SHARED_LABEL, "/0")] {
        let mut stack = fixture.parse(LAPTOP, "/srv");
        stack.services[0].spec.labels.insert(label.into(), value.into());
        let plan = plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);
        assert_eq!(plan.running_writer, None, "{label}");
    }

    // The folder of another node has other files, and a deployed stack has the data already.
    fixture.survey(2).sources.insert("/srv".into(), SourceContent::Filled);
    fixture.expect("n2", "/srv", "on node n2");
    let deployed = Fixture::with_data(&[(3, "/srv")]).expect(LAPTOP, "/srv", "");
    fixture.store(&deployed);
    let again = fixture.expect(LAPTOP, "/srv", "");
    assert!(format!("{again:?}").contains(&format!("node.id=={}", node(3))), "{again:?}");
}

#[test]
fn a_deployer_learns_of_no_writer_without_a_grant() {
    let mut fixture = with_standalone_writer("/srv");
    fixture.view.principal.rights.role = UserRole::Deployer;

    fixture.expect(LAPTOP, "/srv", "");
}

#[test]
fn the_plan_names_the_data_of_compose_that_the_file_does_not_mount() {
    for source in ["app_data", "/app/db"] {
        let mut fixture = Fixture::with_data(&[(3, source)]);
        fixture.survey(3).mounts.push(ComposeMount {
            service: "s0".into(),
            source: source.into(),
            target: "/0".into(),
            is_writable: true,
            ..ComposeMount::default()
        });

        fixture.expect(LAPTOP, "", &format!("the tasks start without {source}, which Compose"));
    }
}

#[test]
fn a_takeover_warns_of_the_files_in_a_container_without_mounts() {
    let mut fixture = Fixture::with_data(&[]);

    fixture.survey(3).compose_services.insert("s1".into());

    fixture.expect(LAPTOP, ";", "shop_s1: unlike in Compose, the first task lacks the files");
}

#[test]
fn the_plan_names_the_data_of_a_service_that_the_file_has_renamed() {
    for source in [&*"a".repeat(64), "/opt/app/db"] {
        let mut fixture = Fixture::with_data(&[(3, source)]);
        fixture.survey(3).mounts.push(ComposeMount {
            service: "former".into(),
            source: source.into(),
            target: "/0".into(),
            is_writable: true,
            ..ComposeMount::default()
        });

        fixture.expect(LAPTOP, "", &format!("no task mounts {source}, which Compose"));
    }
}

#[test]
fn no_volume_starts_empty_beside_that_of_a_removed_project() {
    let mut fixture = Fixture::with_data(&[(3, "prod_data")]);
    let deployed = fixture.expect("n1", "data", "");
    fixture.survey(3).unused_volumes.insert("prod_data".into(), "data".into());
    fixture.expect("n1", "data", "error COMPOSE_PROJECT_NAME=prod");
    fixture.expect("n1", "cache", "");
    fixture.folder = "/prod";
    fixture.expect("n1", "data", "uses the existing volume prod_data");
    fixture.folder = "/app";
    fixture.view.principal.rights.role = UserRole::Deployer;
    fixture.expect("n1", "data", "no node was searched");
    fixture.view.principal = Principal::local();
    fixture.store(&deployed);
    fixture.expect("n1", "data", "");
}

#[test]
fn a_declared_project_name_takes_no_volume_of_another_project() {
    let mut fixture = with_standalone_writer("prod_data");
    fixture.survey(3).mounts[0].service = "s0".into();
    fixture.survey(3).mounts[0].has_running_writer = false;

    for (name, folder, is_refused) in
        [("test", "/app", true), ("prod", "/app", false), ("myapp", "/srv/My.App", false)]
    {
        let mut stack = fixture.parse("n3", "data");
        let project = stack.project.as_mut().unwrap();
        project.name = name.into();
        project.folder = folder.into();

        let plan = plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);

        assert_eq!(plan.errors.concat().contains("PROJECT_NAME=prod"), is_refused, "{plan:#?}");
        assert_eq!(format!("{stack:?}").contains("prod_data"), !is_refused, "{name}");
    }
}

#[test]
fn a_later_deployment_keeps_the_data_from_anywhere_and_without_its_node() {
    let file = "./db; data; /srv";
    for first_host in ["n2", LAPTOP] {
        let mut fixture = Fixture::with_data(&[(2, "app_data"), (2, "/srv")]);
        let first = fixture.expect(first_host, file, "");
        fixture.store(&first);
        fixture.survey(2).sources.insert("/app/db".into(), SourceContent::Empty);
        for _ in ["up", "down"] {
            for (host, folder) in [
                ("n2", "/app"),
                ("n1", "/app"),
                ("n2", "/clone"),
                ("n1", "/clone"),
                (LAPTOP, "/clone"),
            ] {
                fixture.folder = folder;
                assert_eq!(
                    fixture.expect(host, file, ""),
                    first,
                    "{first_host}, then {host}:{folder}"
                );
            }
            fixture.surveys.insert(node(2), Err("down".into()));
        }
        for (old, (mut plain, is_kept)) in first
            .services
            .iter()
            .zip(fixture.parse(LAPTOP, file).services.into_iter().zip([false, false, true]))
        {
            plain.spec.labels.remove(COMPOSE_LABEL);
            assert_eq!(check_project_data_kept(&old.spec, &plain.spec).is_ok(), is_kept);
        }
    }
}

#[test]
fn a_health_check_stops_no_task_unless_the_file_says_so() {
    let fixture = Fixture::with_data(&[]);
    let mut stack = fixture.parse("n1", "data; logs");
    stack.services[1].spec.labels.insert("swarm.unhealthy".into(), "replace".into());

    plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);

    let policies = [0, 1].map(|index| &*stack.services[index].spec.labels["swarm.unhealthy"]);
    assert_eq!(policies, ["keep", "replace"]);
}

#[test]
fn replicas_share_their_volume_unless_they_are_members() {
    let fixture = Fixture::with_data(&[]);
    let mut stack = fixture.parse("n1", "uploads; votes; rows");
    for service in &mut stack.services {
        service.spec.mode = serde_json::from_value(json!({"Replicated": {"Replicas": 3}})).unwrap();
    }
    stack.services[1].spec.labels.insert(members::QUORUM_LABEL.into(), "majority".into());
    stack.services[2].spec.labels.insert(members::PRIMARY_LABEL.into(), "cmd:true".into());

    plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);

    let labels = [0, 1, 2].map(|index| &stack.services[index].spec.labels);
    assert_eq!(labels.map(volumes::sticky_label), [Some(true); 3]);
    assert_eq!(
        labels.map(volumes::writers_label),
        [Some(volumes::VolumeWriters::Many), None, None]
    );
}

#[test]
fn no_service_update_leaves_members_with_the_writers_of_their_replicas() {
    for replicas in [1, 3] {
        let fixture = Fixture::with_data(&[]);
        let mut stack = fixture.parse("n1", "rows");
        stack.services[0].spec.mode =
            serde_json::from_value(json!({"Replicated": {"Replicas": replicas}})).unwrap();
        plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);
        let old = &stack.services[0].spec;

        let mut new = old.clone();
        new.labels.insert(members::QUORUM_LABEL.into(), "majority".into());

        let error = check_members_get_copies(old, &new).unwrap_err().to_string();
        assert!(error.contains("`--label-rm swarm.volume.writers`"), "{error}");
        check_members_get_copies(&new, &new).unwrap();
        new.labels.remove(volumes::WRITERS_LABEL);
        check_members_get_copies(old, &new).unwrap();
    }
}

#[test]
fn a_folder_without_the_sent_files_replaces_none() {
    let mut fixture = Fixture::with_data(&[]);
    let first = fixture.expect(LAPTOP, "./site:ro", "travels read-only");
    let container = first.services[0].spec.task_template.container_spec.as_ref().unwrap();
    assert_eq!(container.configs.len(), 1);
    fixture.store(&first);

    for host in [LAPTOP, "n1"] {
        let mut stack = fixture.parse(host, "./site:ro");
        let binds = &mut stack.project.as_mut().unwrap().relative_binds;
        binds.get_mut("/app/site").unwrap().files.clear();
        let plan = plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);

        assert!(plan.errors.concat().contains("lacks the files"), "from {host}: {plan:#?}");
    }
}

#[test]
fn the_options_of_a_volume_count() {
    let fixture = Fixture::with_data(&[(3, "/disk")]);
    for (options, part, is_tied) in [
        (json!({"o": "bind", "device": "/disk/"}), "/disk: stays a bind on node n3", true),
        (
            json!({"o": "bind", "device": "/none"}),
            "the device /none of a volume does not exist",
            false,
        ),
        (json!({"type": "tmpfs"}), "shares a tmpfs, and stays on node n1", false),
    ] {
        let mut stack = fixture.parse("n1", "data; data:ro");
        for service in &mut stack.services {
            let mount = &mut service.spec.task_template.container_spec.as_mut().unwrap().mounts[0];
            mount.volume_options =
                serde_json::from_value(json!({"DriverConfig": {"Options": options}})).unwrap();
        }
        assert_eq!(
            survey_request(&fixture.view, "shop", &stack).unwrap().sources.contains("/disk"),
            is_tied
        );
        let plan = plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);
        assert!(format!("{plan:?}").contains(part), "{plan:?}");
        assert_eq!(format!("{stack:?}").contains(&format!("node.id=={}", node(3))), is_tied);
        assert_eq!(format!("{stack:?}").matches("node.id==").count(), 2);
    }
}

#[test]
fn the_plan_names_what_differs_from_compose() {
    let fixture = Fixture::with_data(&[]);
    let mut stack = fixture.parse("n1", "data;");
    let mounts = json!([{"Type": "volume", "Target": "/cache"}, {"Type": "bind", "Source": "/run/db", "Target": "/db"}]);
    stack.services[0].spec.task_template.container_spec.as_mut().unwrap().mounts =
        serde_json::from_value(mounts).unwrap();
    stack.project.as_mut().unwrap().without_restart.insert("shop_s0".into());
    stack.services[0].spec.labels.insert(anonymous_volumes::ANONYMOUS_LABEL.into(), "task".into());
    let notes =
        plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys).notes.to_lines().concat();
    assert!(notes.contains("shop_s0: unlike in Compose, a failed task restarts"), "{notes}");
    assert!(notes.contains("loses the files outside its volumes"), "{notes}");
    assert!(
        notes.contains("/cache ends with its task")
            && notes.contains("/run/db is created only with"),
        "{notes}"
    );
}

#[test]
fn the_plan_names_each_service_whose_task_can_end() {
    let fixture = Fixture::with_data(&[]);
    let policies = [
        json!({"Condition": "none"}),
        json!({"Condition": "on-failure"}),
        json!({"Condition": "any", "MaxAttempts": 3}),
        json!({"Condition": "any"}),
    ];
    let mut stack = fixture.parse("n1", ";;;");
    for (service, policy) in stack.services.iter_mut().zip(policies) {
        service.spec.task_template.restart_policy = serde_json::from_value(policy).unwrap();
    }

    let notes = plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys).notes.to_lines();

    for expected in [
        "services shop_s0, shop_s1, shop_s2: unlike in Compose, a task that has ended",
        "service shop_s2: unlike in Compose, a reboot neither needs a restart attempt",
    ] {
        assert!(notes.iter().any(|note| note.starts_with(expected)), "{notes:?}");
    }
}

/// Stores `shop_s0` without the labels of `--compose`. Its task on n2 has an anonymous volume.
fn deployed_without_labels() -> (Fixture, TaskId) {
    let mut fixture = Fixture::with_data(&[]);
    let old = fixture.parse(LAPTOP, "");
    fixture.store(&old);

    let service = fixture.view.state.service_named("shop_s0").expect("it is stored");
    let id = TaskId::from_random([7; 16]);
    let mut task = swarm_fixtures::task(id, service.current.template, Timestamp::default());
    task.service_id = Some(service.id);
    task.node_id = Some(node(2));
    task.desired_state = TaskState::Running;
    task.status.state = TaskState::Running;
    task.status.container_status.get_or_insert_default().has_anonymous_volume = true;
    fixture.apply(vec![Change::create(Object::Task(Arc::new(task)))]);
    (fixture, id)
}

#[test]
fn an_older_stack_keeps_its_containers_and_their_anonymous_volumes() {
    let (mut fixture, task) = deployed_without_labels();
    let name = "a".repeat(64);
    let volumes = [("/data".to_owned(), name.clone())].into();
    fixture.survey(2).task_volumes = [(task, volumes)].into();
    let old = fixture.parse(LAPTOP, "");

    let mut new = old.clone();
    let plan = plan_project(&fixture.view, "shop", &mut new, &fixture.surveys);
    fixture.apply(plan.changes);

    assert!(survey_request(&fixture.view, "shop", &old).unwrap().tasks.contains(&task));
    assert_eq!(new.services[0].spec.task_template, old.services[0].spec.task_template);
    assert_eq!(new.services[0].spec.labels[restart::RESTART_LABEL], "in-place");
    let record = fixture.view.state.volumes().named(&name).unwrap();
    assert!(record.copies[&node(2)].has_slot("shop_s0", 1));
    fixture.expect("n1", "/new", "is created as an empty folder on node n2");
}

#[test]
fn a_task_is_irreplaceable_while_its_node_cannot_list_its_anonymous_volume() {
    let (mut fixture, task) = deployed_without_labels();
    fixture.surveys.insert(node(2), Err("down".to_owned()));

    let mut stack = fixture.parse(LAPTOP, "");
    let plan = plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);

    assert!(plan.irreplaceable_tasks[&task].contains("node n2 cannot list"));
    assert!(plan.errors.is_empty() && !replaces_task(&fixture.view.state, task));
}

#[test]
fn new_data_waits_for_a_silent_node() {
    let mut fixture = Fixture::with_data(&[]);
    fixture.surveys.insert(node(3), Err("down".into()));
    for (host, file) in [("n1", "data"), ("n1", "/srv"), (LAPTOP, "./db"), ("n3", "./db")] {
        fixture.expect(host, file, "error node n3 may have data");
    }
    fixture.expect("n1", "./db", "on node n1");
}

#[test]
fn a_second_stack_leaves_the_volume_to_the_first() {
    let mut fixture = Fixture::with_data(&[(3, "app_data")]);
    let mut first = fixture.expect("n1", "data", "app_data");
    first.services[0].spec.labels.insert(STACK_LABEL.into(), "other".into());
    fixture.store(&first);
    assert!(
        !format!("{:?}", fixture.expect("n1", "data", "another stack has taken"))
            .contains("app_data")
    );
}

/// Stores a service of the stack `other` that writes the volume.
fn store_other_writer(fixture: &mut Fixture, volume: &str) {
    let mut spec = fixture.parse(LAPTOP, "data").services.remove(0).spec;
    spec.name = "other_s0".into();
    spec.labels.insert(STACK_LABEL.into(), "other".into());
    spec.task_template.container_spec.as_mut().expect("it has a container").mounts[0].source =
        volume.into();

    let (_, changes) =
        swarm_planner::commands::new_service(spec, Timestamp::default(), &mut || [9; 16]);
    fixture.apply(changes);
}

#[test]
fn a_stack_does_not_begin_to_write_its_own_volume_beside_another_stack() {
    let mut fixture = Fixture::with_data(&[(3, "shop_data")]);
    let deployed = fixture.expect("n1", "data", "");

    store_other_writer(&mut fixture, "shop_data");

    fixture.expect("n1", "data", "error another stack has taken shop_data");
    fixture.expect("n1", "data:ro", "");

    // The file shares the volume by its `name`.
    let mut named = fixture.parse("n1", "data");
    named.project.as_mut().unwrap().volume_keys.clear();
    let plan = plan_project(&fixture.view, "shop", &mut named, &fixture.surveys);
    assert!(plan.errors.is_empty(), "{plan:#?}");

    // The stack already mounts the volume.
    fixture.store(&deployed);
    fixture.expect("n1", "data", "");
}

/// Returns the first service of `stack` without `--compose`, which mounts `shop_data`.
fn plain_writer(stack: &str, is_external: bool) -> ServiceSpec {
    let labels = if is_external { json!({}) } else { json!({STACK_LABEL: stack}) };
    let mount = json!({"Type": "volume", "Source": "shop_data", "Target": "/0", "VolumeOptions": {"Labels": labels}});
    let template = json!({"ContainerSpec": {"Image": "a", "Mounts": [mount]}});
    let spec = json!({"Name": format!("{stack}_s0"), "Labels": {STACK_LABEL: stack}, "TaskTemplate": template});
    serde_json::from_value(spec).expect("a spec")
}

#[test]
fn a_stack_without_compose_does_not_begin_to_write_its_taken_volume() {
    for has_taken in [true, false] {
        let mut fixture = Fixture::with_data(&[(3, "shop_data")]);
        let mut other = plain_writer("test", false);
        if has_taken {
            other.labels.insert(COMPOSE_LABEL.into(), "true".into());
        }
        let create = |spec, id| {
            swarm_planner::commands::new_service(spec, Timestamp::default(), &mut || [id; 16]).1
        };
        fixture.apply(create(other, 8));

        let accepts = |fixture: &Fixture, is_external| {
            check_volumes_not_taken(&fixture.view.state, &plain_writer("shop", is_external)).is_ok()
        };

        assert_eq!(accepts(&fixture, false), !has_taken);
        assert!(accepts(&fixture, true));
        // The stack already writes the volume.
        fixture.apply(create(plain_writer("shop", true), 9));
        assert!(accepts(&fixture, false));
    }
}

#[test]
fn no_rollback_returns_to_a_volume_that_has_gone_to_another_stack() {
    for (has_taken, is_external, is_free) in
        [(true, false, false), (true, true, true), (false, false, true)]
    {
        let mut fixture = Fixture::with_data(&[(3, "shop_data")]);
        let mut earlier = plain_writer("test", false);
        if has_taken {
            earlier.labels.insert(COMPOSE_LABEL.into(), "true".into());
        }
        check_volumes_still_free(&fixture.view.state, &earlier).unwrap();

        let other = plain_writer("shop", is_external);
        let (_, changes) =
            swarm_planner::commands::new_service(other, Timestamp::default(), &mut || [8; 16]);
        fixture.apply(changes);

        assert_eq!(check_volumes_still_free(&fixture.view.state, &earlier).is_ok(), is_free);
    }
}

#[test]
fn no_rollback_returns_to_a_folder_that_has_gone_to_another_project() {
    let mut fixture = Fixture::with_data(&[(1, "/app/db")]);
    let stack = fixture.expect("n1", "./db", "");
    let earlier = &stack.services[0].spec;
    check_volumes_still_free(&fixture.view.state, earlier).unwrap();

    let mut other = stack.clone();
    other.services[0].spec.name = "prod_s0".into();
    other.services[0].spec.labels.insert(STACK_LABEL.into(), "prod".into());
    fixture.store(&other);

    let error = check_volumes_still_free(&fixture.view.state, earlier).unwrap_err();
    assert!(error.to_string().contains("would return to /app/db"), "{error}");

    let mut shared = earlier.clone();
    shared.labels.insert("swarm.volume.writers".into(), "many".into());
    check_volumes_still_free(&fixture.view.state, &shared).unwrap();
}

#[test]
fn no_refusal_advises_to_forget_what_another_stack_writes() {
    let mut fixture = Fixture::with_data(&[(3, "prod_data")]);
    let host = fixture.view.state.node(node(3)).unwrap();
    let mut copy = VolumeCopy::new(host, CopyState::InUse, Timestamp::default());
    copy.slots.insert("shop_s0".into(), [1].into());
    let record = Volume {
        stack: "shop".into(),
        copies: [(node(3), copy)].into_iter().collect(),
        ..Volume::new("prod_data")
    };
    fixture.apply(vec![Change::create(Object::Volume(Arc::new(record)))]);
    fixture.expect("n1", "data", "error `swarm volume forget prod_data`");

    store_other_writer(&mut fixture, "prod_data");

    fixture.expect("n1", "data", "error another stack has taken prod_data");
}

#[test]
fn the_plan_names_an_anonymous_volume_that_another_stack_has_taken() {
    let anonymous = "a".repeat(64);
    let mut fixture = with_standalone_writer(&anonymous);
    fixture.survey(3).mounts[0].service = "s0".into();
    fixture.survey(3).mounts[0].has_running_writer = false;

    store_other_writer(&mut fixture, &anonymous);

    let stack = fixture.expect("n1", "", "/0 starts empty, because another stack has taken");
    assert!(!format!("{stack:?}").contains(&anonymous));
}

#[test]
fn a_deployer_learns_nothing_without_a_grant() {
    let [without, with] = [&[][..], &[(1, "/app/db"), (2, "/srv"), (3, "app_data")]].map(|data| {
        let Fixture { mut view, surveys, .. } = Fixture::with_data(data);
        view.principal.rights.role = UserRole::Deployer;
        let mut stack = Fixture::with_data(data).parse("n1", "./db; /srv; data");
        let request = survey_request(&view, "shop", &stack).unwrap();
        assert!(
            request.folder.is_empty()
                && request.sources.iter().all(|source| source.starts_with("shop_")),
            "{request:?}"
        );
        let plan = plan_project(&view, "shop", &mut stack, &surveys);
        format!("{plan:?} {stack:?}")
    });
    assert!(
        without == with
            && with.contains("--volume app_data")
            && with.contains("becomes the volume"),
        "{without}\n{with}"
    );
}
