//! Tests the `stack` commands against a fake daemon.

use crate::support::{CliOutput, FakeDaemon, Request};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::{AtomicU32, Ordering};

const FILE: &str =
    "services: {web: {image: web:1, depends_on: [db]}, worker: {image: web:1}, db: {image: db:1}}";

fn daemon() -> FakeDaemon {
    daemon_with_outcome("succeeded")
}

/// The second poll of a deployment meets an election, and the third gets `outcome`.
fn daemon_with_outcome(outcome: &'static str) -> FakeDaemon {
    let polls = AtomicU32::new(0);
    FakeDaemon::new(move |request: &Request| {
        let changes = |action| json!([{"Kind": "service", "Name": "s_web", "Action": action}]);
        let response = match request.route.replace("/swarm/stacks/", "").as_str() {
            "POST s/plan" => json!({"Base": "7", "Changes": changes("create")}),
            "POST full/plan" => json!({"Changes": changes("create"), "Errors": ["over the quota"]}),
            "POST s/deploy" => json!({"Number": 4, "Changes": changes("create")}),
            "POST s/remove" => changes("remove"),
            "GET s/deployment" if request.query == "number=4" => match polls
                .fetch_add(1, Ordering::SeqCst)
            {
                0 => json!({"Services": [{"Name": "s_web", "Phase": "updating", "Desired": 1}]}),
                1 => return Some((503, json!({"message": "no leader"}).to_string())),
                _ => json!({"Revision": 3, "Outcome": outcome, "Message": "the reason"}),
            },
            "POST empty/remove" | "GET /services" | "GET /tasks" => json!([]),
            route if route.starts_with("GET /distribution/") => {
                json!({"Descriptor": {"digest": format!("sha256:{}", "a".repeat(64))}})
            }
            _ => return None,
        };
        Some((200, response.to_string()))
    })
}

fn last_body(daemon: &FakeDaemon) -> Value {
    daemon.writes().pop().expect("the CLI has sent a request").body
}

fn file(dir: &tempfile::TempDir, text: &str) -> String {
    let path = dir.path().join("stack.yml");
    std::fs::write(&path, text).expect("writing succeeds");
    path.display().to_string()
}

#[test]
fn a_deployment_is_one_request_and_queries_each_image_once() {
    let daemon = daemon();
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let run = daemon.run(&format!(
        "stack deploy -d --prune --rollback=stack --timeout 2m -c {} s",
        file(&dir, FILE)
    ));
    assert_eq!(run, CliOutput::ok("Creating service s_web\n"));
    assert_eq!(daemon.requests().len(), 4);
    let body = last_body(&daemon);
    assert_eq!(
        json!([body["Prune"], body["Rollback"], body["TimeoutSeconds"], body["Source"]["Text"]]),
        json!([true, "stack", 120, FILE])
    );
    assert_eq!(body["Stack"].to_string().matches(":1@sha256:aaa").count(), 3);
}

#[test]
fn a_failed_look_up_keeps_the_digest_whatever_the_last_file_named() {
    let pinned = format!("pg:17@sha256:{}", "a".repeat(64));
    let deployed = json!([{
        "ID": "k".repeat(25),
        "Version": {"Index": 1},
        "CreatedAt": "2026-01-01T00:00:00Z",
        "UpdatedAt": "2026-01-01T00:00:00Z",
        "Spec": {
            "Name": "s_db",
            "Labels": {"com.docker.stack.image": "pg:16"},
            "TaskTemplate": {"ContainerSpec": {"Image": pinned}},
        },
    }]);
    let daemon = FakeDaemon::new(move |request: &Request| match request.route.as_str() {
        "GET /services" => Some((200, deployed.to_string())),
        "POST /swarm/stacks/s/deploy" => Some((200, json!({"Number": 2}).to_string())),
        route if route.starts_with("GET /distribution/") => Some((429, "{}".to_owned())),
        _ => None,
    });
    let dir = tempfile::tempdir().expect("the temp directory is writable");

    for image in ["pg:17", "docker.io/library/pg:17"] {
        let path = file(&dir, &format!("services: {{db: {{image: '{image}'}}}}"));

        let run = daemon.run(&format!("stack deploy -d -c {path} s"));

        assert!(run.code == 0 && run.err.contains("keeps its digest"), "{run:?}");
        assert!(last_body(&daemon)["Stack"].to_string().contains(&pinned), "{image}");
    }
}

#[test]
fn a_pull_that_cannot_ask_the_registry_deploys_nothing() {
    let daemon = FakeDaemon::new(|request: &Request| match request.route.as_str() {
        "GET /services" => Some((200, "[]".to_owned())),
        route if route.starts_with("GET /distribution/") => {
            Some((429, json!({"message": "toomanyrequests"}).to_string()))
        }
        _ => None,
    });
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let path = file(&dir, "services: {db: {image: 'postgres:17'}}");

    let run = daemon.run(&format!("stack deploy -d --pull -c {path} s"));

    let err = "could not pull postgres:17: Error response from daemon: toomanyrequests\n";
    assert_eq!(run, CliOutput { out: String::new(), err: err.into(), code: 1 });
    assert!(daemon.writes().is_empty());
}

#[test]
fn the_wait_survives_an_election_and_ends_with_the_verdict() {
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let line = format!("stack deploy -c {} s", file(&dir, FILE));
    let progress = "Creating service s_web\ns_web   updating      0/1\nwaiting for the managers: Error response from daemon: no leader\n";
    assert_eq!(
        daemon().run(&line),
        CliOutput::ok(&format!("{progress}Stack s runs revision 3.\n"))
    );
    for (outcome, verdict) in
        [("failed", "failed"), ("rolled back", "was rolled back"), ("superseded", "was superseded")]
    {
        let err = format!("the deployment of stack s {verdict}: the reason\n");
        assert_eq!(
            daemon_with_outcome(outcome).run(&line),
            CliOutput { out: progress.into(), err, code: 1 }
        );
    }
}

#[test]
fn a_saved_plan_has_pinned_images_and_no_secret() {
    let daemon = daemon();
    daemon.configure(r#"{"auths": {"registry.test": {"auth": "bWU6cDp3"}}}"#);
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let path = file(
        &dir,
        "services: {web: {image: registry.test/web}}\nsecrets: {key: {file: key}, home: {environment: HOME}}",
    );
    std::fs::write(dir.path().join("key"), "hush").expect("writing succeeds");
    let plan = format!("{path}.plan");
    assert_eq!(
        daemon.run(&format!("stack plan --with-registry-auth --out {plan} -c {path} s")).code,
        2
    );
    let mut planned = last_body(&daemon);
    let saved = std::fs::read_to_string(&plan).expect("the plan exists");
    for pointer in ["/Stack/Secrets/0/Data", "/Stack/Secrets/1/Data", "/RegistryAuth/s_web"] {
        assert!(
            !saved.contains(
                planned.pointer(pointer).and_then(Value::as_str).expect("the request has it")
            ),
            "{saved}"
        );
    }
    assert!(saved.contains("web:latest@sha256:"), "{saved}");
    assert_eq!(
        std::fs::metadata(&plan).expect("the plan exists").permissions().mode() & 0o777,
        0o600
    );

    for (rest, refusal) in [
        ("other", "is a plan for stack s"),
        ("--prune s", "cannot be combined"),
        ("s", "add --with-registry-auth"),
    ] {
        assert!(
            daemon.run(&format!("stack deploy --plan {plan} {rest}")).err.contains(refusal),
            "{rest}"
        );
    }
    file(&dir, FILE);
    assert_eq!(
        daemon.run(&format!("stack deploy -d --with-registry-auth --plan {plan} s")).code,
        0
    );
    planned["Base"] = json!("7");
    assert_eq!(last_body(&daemon), planned);
}

#[test]
fn a_plan_shows_values_on_request_and_can_then_be_deployed() {
    let daemon = FakeDaemon::new(|request: &Request| {
        let value = if request.query == "show-values=true" { "hush" } else { "<redacted>" };
        let field = json!({"Path": "TaskTemplate.ContainerSpec.Env", "New": format!("PW={value}")});
        let changes = json!([{"Name": "s_web", "Fields": [field]}]);
        let response = match request.route.as_str() {
            "POST /swarm/stacks/s/plan" => json!({"Base": "7", "Changes": changes}),
            "POST /swarm/stacks/s/deploy" => json!({"Number": 4}),
            "GET /swarm/stacks/s/diff" | "GET /swarm/services/s/diff" => changes,
            "GET /services" => json!([]),
            _ => return None,
        };
        Some((200, response.to_string()))
    });
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let path = file(&dir, "services: {web: {image: web}}");
    let plan = format!("stack plan --resolve-image never --out {path}.plan -c {path}");

    for command in ["stack diff", "service diff", plan.as_str()] {
        let hidden = daemon.run(&format!("{command} s"));
        assert!(hidden.out.contains("+ Env: PW=<redacted>"), "{hidden:?}");

        let shown = daemon.run(&format!("{command} --show-values s"));
        assert!(shown.out.contains("+ Env: PW=hush"), "{shown:?}");
    }

    let deployed = daemon.run(&format!("stack deploy -d --plan {path}.plan s"));
    assert_eq!(deployed.code, 0, "{deployed:?}");
}

#[test]
fn a_plan_with_an_error_or_an_inline_secret_is_not_saved() {
    let daemon = daemon();
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let path = file(&dir, "services: {web: {image: web}}\nsecrets: {key: {content: hush}}");
    for (stack, error) in
        [("full", "over the quota"), ("s", "cannot hold the content of secret s_key")]
    {
        let run = daemon.run(&format!("stack plan --out {path}.plan -c {path} {stack}"));
        assert!(run.code == 1 && run.err.contains(error), "{run:?}");
    }
    assert!(!dir.path().join("stack.yml.plan").exists());
    assert_eq!(last_body(&daemon)["Source"], Value::Null);
}

#[test]
fn an_empty_stack_and_a_docker_engine_are_reported() {
    let daemon = daemon();
    let err = "Nothing found in stack: empty\n";
    assert_eq!(
        daemon.run("stack rm empty s"),
        CliOutput { out: "Removing service s_web\n".into(), err: err.into(), code: 0 }
    );
    assert_eq!(
        daemon.run("stack services empty"),
        CliOutput { out: String::new(), err: err.into(), code: 0 }
    );
    assert_eq!(daemon.run("stack ps empty"), CliOutput::failed(1, "nothing found in stack: empty"));
    assert_eq!(daemon.run("stack ls"), CliOutput::ok("NAME      SERVICES\n"));
    for line in ["stack rm s", "stack history s"] {
        assert!(
            FakeDaemon::new(|_| None).run(line).err.contains("the daemon is a Docker engine"),
            "{line}"
        );
    }
}

#[test]
fn invalid_input_fails_before_any_write() {
    let daemon = daemon();
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    assert_eq!(
        daemon.run("stack deploy s"),
        CliOutput::failed(1, "specify a Compose file (with --compose-file)")
    );
    let run = daemon.run("stack deploy -c none.yml s");
    assert_eq!(run.err, "open none.yml: no such file or directory\n");
    let path = file(&dir, FILE);
    assert_eq!(
        daemon.run(&format!("stack deploy -c {path} ''")),
        CliOutput::failed(1, "invalid stack name: \"\"")
    );
    let path = file(&dir, "services: {a: {image: x, foo: 1}}");
    assert_eq!(
        daemon.run(&format!("stack deploy -c {path} s")),
        CliOutput::failed(1, "services.a Additional property foo is not allowed")
    );
    assert!(daemon.writes().is_empty());
}

#[test]
fn stack_config_output_deploys_from_any_directory() {
    let daemon = daemon();
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let path = file(&dir, "services: {a: {image: 'x:$HOME', ports: ['${P:-80}:80']}}");
    let run = daemon.run(&format!("stack config --skip-interpolation -c {path}"));
    assert_eq!(
        run,
        CliOutput::ok(
            "version: \"3.13\"\nservices:\n  a:\n    image: x:$HOME\n    ports:\n      - ${P:-80}:80\n"
        )
    );

    let path = file(
        &dir,
        "services: {a: {image: x, ports: ['80:81'], command: 'a $$b', volumes: ['./d:/d']}}",
    );
    let run = daemon.run(&format!("stack config -c {path}"));
    let elsewhere = tempfile::tempdir().expect("the temp directory is writable");
    let run = daemon.run(&format!(
        "stack deploy --detach=true --resolve-image never -c {} s",
        file(&elsewhere, &run.out)
    ));
    assert!(
        run.code == 0 && run.err.ends_with("would differ: the nodes of volumes and binds\n"),
        "{run:?}"
    );
    let container =
        &last_body(&daemon)["Stack"]["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Args"], json!(["a", "$b"]));
    assert_eq!(container["Mounts"][0]["Source"], json!(dir.path().join("d")));
}

#[test]
fn a_port_with_a_host_address_is_an_error_unless_it_is_published() {
    let daemon = FakeDaemon::new(|request: &Request| {
        let spec = json!({"Name": "s_db", "EndpointSpec": {"Ports": [{"PublishedPort": 80, "TargetPort": 81}]}});
        let time = "2026-01-01T00:00:00Z";
        let services = json!([{"ID": "a".repeat(25), "Version": {"Index": 1}, "CreatedAt": time, "UpdatedAt": time, "Spec": spec}]);
        let response =
            if request.route == "GET /services" { services } else { json!({"Number": 1}) };
        (request.route != "GET /swarm/stacks/s").then(|| (200, response.to_string()))
    });
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let run = |command: &str, service: &str| {
        let path = file(
            &dir,
            &format!("services: {{{service}: {{image: x, ports: ['127.0.0.1:80:81']}}}}"),
        );
        daemon.run(&format!("stack {command} --resolve-image never -c {path} s")).err
    };
    for command in ["plan", "deploy --detach"] {
        let error = run(command, "new");
        assert!(
            error.contains("port 127.0.0.1:80:81/tcp would be open to other hosts")
                && daemon.writes().is_empty(),
            "{error}"
        );
    }
    let expected = "ignoring IP-address (127.0.0.1:80:81/tcp) service will listen on '0.0.0.0'\n\
        Reading the file as `docker stack` does. With --compose, these would differ: ports with an address\n";
    assert_eq!(run("deploy --detach", "db"), expected);
    assert_eq!(daemon.writes().len(), 1);
}

#[test]
fn an_ignored_dot_env_is_named_also_before_an_error() {
    let daemon = daemon();
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    std::fs::write(dir.path().join(".env"), "SHOP_TAG=hidden").expect("writing succeeds");
    for tag in ["${SHOP_TAG:-1}", "${SHOP_TAG:?}", "$SHOP_TAG"] {
        let path = file(&dir, &format!("services: {{a: {{image: 'x:{tag}'}}}}"));
        let error = daemon.run(&format!("stack plan -c {path} s")).err;
        assert!(
            error.contains("With --compose, these would differ: SHOP_TAG from")
                && !error.contains("hidden"),
            "{error}"
        );
    }
}

#[test]
fn a_compose_project_is_found_and_read_until_the_flag_is_false() {
    let daemon = FakeDaemon::new(|request: &Request| match request.route.as_str() {
        "GET /swarm/stacks/old" => Some((
            200,
            json!({"Name": "old", "Services": 1, "Usage": {}, "Compose": true}).to_string(),
        )),
        "GET /services" => Some((200, "[]".to_owned())),
        _ if request.query.contains("nodes-only") => Some((200, "null".to_owned())),
        route => route.starts_with("POST ").then(|| (200, "{}".to_owned())),
    });
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let write = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).expect("writing succeeds")
    };
    write("compose.yaml", "services: {a: {image: x, environment: ['PW=${PW:-changeme}']}}");
    write(
        "compose.override.yml",
        "{services: {a: {environment: [B=b]}}, secrets: {key: {environment: PW}}}",
    );
    write(".env", "PW=secret");
    std::fs::create_dir(dir.path().join("below")).expect("writing succeeds");
    let run = |line: &str| {
        CliOutput::from_process(
            &daemon
                .command(&format!("stack {line}"))
                .current_dir(dir.path().join("below"))
                .output()
                .expect("it starts"),
        )
    };
    for (line, expected) in [
        ("deploy -d --compose new", json!(["B=b", "PW=secret"])),
        ("deploy -d -c ../compose.yaml old", json!(["PW=secret"])),
        ("plan --out saved old", json!(["B=b", "PW=secret"])),
        ("deploy -d --plan saved old", json!(["B=b", "PW=secret"])),
    ] {
        let output = run(line);
        assert_eq!(output.code, 0, "{line}: {output:?}");
        assert_eq!(
            last_body(&daemon)["Stack"]["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"],
            expected,
            "{line}"
        );
    }
    assert_eq!(last_body(&daemon)["Stack"]["Secrets"][0]["Data"], "c2VjcmV0");
    assert!(run("config --compose").out.contains("PW: secret"));

    // Without the flag, the task would get the default in place of the password.
    for arguments in ["-c ../compose.yaml new", "--compose=false -c ../compose.yaml old"] {
        let output = run(&format!("deploy -d {arguments}"));
        assert!(output.code == 1 && output.err.contains(".env defines PW, "), "{output:?}");
    }

    // A link to itself is unreadable also for root.
    std::os::unix::fs::symlink(".env", dir.path().join("below/.env")).expect("writing succeeds");
    let output = run("deploy -d old");
    assert!(output.code == 1 && output.err.contains("below/.env"), "{output:?}");
}

#[test]
fn a_project_has_the_name_of_the_link_to_its_folder() {
    let daemon = FakeDaemon::new(|_: &Request| None);
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let file = "services: {a: {image: x, hostname: 'of-${COMPOSE_PROJECT_NAME}'}}";
    std::fs::create_dir_all(dir.path().join("r7/below")).expect("writing succeeds");
    std::fs::write(dir.path().join("r7/compose.yaml"), file).expect("writing succeeds");
    std::os::unix::fs::symlink("r7", dir.path().join("app")).expect("writing succeeds");

    // A program that changes its folder may leave `PWD` as it was.
    for (shell_dir, expected) in [("app/below", "of-app"), ("r7/below", "of-r7"), ("", "of-r7")] {
        let mut command = daemon.command("stack config --compose");
        command.current_dir(dir.path().join("r7/below")).env("PWD", dir.path().join(shell_dir));
        let output = CliOutput::from_process(&command.output().expect("it starts"));

        assert!(output.out.contains(expected), "{shell_dir}: {output:?}");
    }
}

#[test]
fn a_failed_search_for_a_build_deploys_nothing() {
    for status in [404, 500, 503] {
        let daemon = FakeDaemon::new(move |request: &Request| {
            if request.query.contains("nodes-only") {
                return Some((status, json!({"message": "no session"}).to_string()));
            }
            (request.route == "GET /info").then(|| (200, "{}".to_owned()))
        });
        let dir = tempfile::tempdir().expect("the temp directory is writable");

        let run = daemon.run(&format!("stack deploy -d --compose -c {} s", file(&dir, FILE)));

        assert!(run.code == 1 && run.err.contains("could not look for the image db:1"), "{run:?}");
        assert!(daemon.writes().is_empty());
    }
}

#[test]
fn a_rollback_prints_its_target() {
    let daemon = FakeDaemon::new(|_| Some((200, json!({"Number": 7, "Restores": 2}).to_string())));

    let run = daemon.run("stack rollback -d s");

    assert_eq!(run, CliOutput::ok("Rolling back stack s to revision 2\n"));
}

#[test]
fn the_manager_chooses_how_a_service_rolls_back() {
    for (method, queries) in [
        ("previous", &["rollback=previous&version=5"][..]),
        ("restore", &["version=5"]),
        ("resume", &["version=5"]),
        ("stay", &[]),
    ] {
        let daemon = FakeDaemon::new(move |request| {
            let response = if request.route.ends_with("/rollback-target") {
                json!({"Method": method, "Revision": 2})
            } else {
                json!({"ID": "k".repeat(25), "Version": {"Index": 5}, "Spec": {}})
            };
            Some((200, response.to_string()))
        });

        let run = daemon.run("service rollback -d web");

        assert_eq!((run.out.as_str(), run.code), ("web\n", 0), "{method}");
        assert!(run.err.contains("to revision 2"), "{run:?}");
        assert_eq!(Vec::from_iter(daemon.writes().into_iter().map(|write| write.query)), queries);
    }
}

#[test]
fn the_warnings_of_the_file_follow_the_notes() {
    let daemon = FakeDaemon::new(|request: &Request| {
        let remarks = json!({"Notes": ["a note"], "Warnings": ["a warning"]});
        match request.route.as_str() {
            "POST /swarm/stacks/s/plan" | "POST /swarm/stacks/s/deploy" => {
                Some((200, remarks.to_string()))
            }
            "GET /services" => Some((200, "[]".to_owned())),
            _ => None,
        }
    });
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let path = file(&dir, "services: {web: {image: web:1, container_name: web}}");

    for command in ["plan", "deploy -d"] {
        let error = daemon.run(&format!("stack {command} -c {path} s")).err;

        let positions =
            ["Note: a note", "container_name", "a warning"].map(|text| error.find(text));
        assert!(positions[0].is_some() && positions.is_sorted(), "{error}");
    }
}

#[test]
fn the_note_on_compose_returns_only_when_it_changes() {
    const NOTE: &str = "Reading the file as `docker stack` does. With --compose, these would \
                        differ: container_name";
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let path = file(&dir, "services: {web: {image: web:1, container_name: web}}");

    for (known, is_printed) in [("", true), ("another note", true), (NOTE, false)] {
        let daemon = FakeDaemon::new(move |request: &Request| {
            let response = match request.route.as_str() {
                "GET /swarm/stacks/s" => {
                    json!({"Name": "s", "Services": 1, "Usage": {}, "FileNote": known})
                }
                "GET /services" => json!([]),
                _ => json!({}),
            };
            Some((200, response.to_string()))
        });

        for command in ["plan", "deploy -d"] {
            let run = daemon.run(&format!("stack {command} --resolve-image never -c {path} s"));

            assert_eq!(run.err.contains(NOTE), is_printed, "{run:?}");
            assert_eq!(last_body(&daemon)["FileNote"], NOTE);
        }
    }
}
