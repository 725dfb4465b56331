//! Tests the `stack` commands against a stateful fake daemon.

use crate::support::{CliOutput, FakeDaemon, Request};
use serde_json::{Value, json};
use std::sync::Mutex;

const FILE: &str = "
services:
  web: {image: web:1, configs: [text], networks: [front]}
  db: {image: db:1, build: .}
networks:
  front: {}
configs:
  text: {content: hello}
";

/// Returns a daemon that stores created objects. Services with the image `broken:1` never converge.
fn daemon() -> FakeDaemon {
    let objects: Mutex<Vec<(String, Value)>> = Mutex::default();
    FakeDaemon::new(move |request: &Request| {
        let mut objects = objects.lock().ok()?;
        let (method, path) = request.route.split_once(' ')?;
        let kind = path.split('/').nth(1)?.to_owned();
        match method {
            "POST" if path.ends_with("/create") => {
                let spec = request.body.clone();
                let id = format!("{}{}", &kind[..1], objects.len()).repeat(13)[..25].to_owned();
                let name = spec["Name"].clone();
                let is_broken = spec["TaskTemplate"]["ContainerSpec"]["Image"] == "broken:1";
                let update = json!({"State": if is_broken { "paused" } else { "completed" }, "Message": "it broke"});
                let object = json!({"UpdateStatus": update, "ID": id, "Id": id, "Name": name, "Scope": "swarm", "Version": {"Index": 7}, "Spec": spec,
                    "CreatedAt": "2024-01-01T00:00:00Z", "UpdatedAt": "2024-01-01T00:00:00Z"});
                objects.push((kind, object));
                Some((201, json!({"ID": id, "Id": id, "Warning": ""}).to_string()))
            }
            "POST" => Some((200, "{}".into())),
            "DELETE" => {
                let id = path.rsplit('/').next()?;
                objects.retain(|(_, object)| object["ID"] != id);
                Some((204, String::new()))
            }
            "GET" if path == "/info" => Some((200, json!({"Swarm": {"LocalNodeState": "active", "ControlAvailable": true}}).to_string())),
            "GET" if path.matches('/').count() == 1 => {
                let all: Vec<&Value> = objects.iter().filter(|(of, _)| *of == kind).map(|(_, object)| object).collect();
                Some((200, json!(all).to_string()))
            }
            "GET" => {
                let name = path.rsplit('/').next()?;
                let found = objects.iter().find(|(of, object)| *of == kind && (object["ID"] == name || object["Spec"]["Name"] == name));
                found.map(|(_, object)| (200, object.to_string()))
            }
            _ => None,
        }
    })
}

fn file(dir: &tempfile::TempDir, text: &str) -> String {
    let path = dir.path().join("stack.yml");
    std::fs::write(&path, text).expect("writing succeeds");
    path.display().to_string()
}

#[test]
fn a_stack_is_created_in_order_updated_and_removed() {
    let daemon = daemon();
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let path = file(&dir, FILE);
    let run = daemon.run(&format!("stack deploy --resolve-image never -c {path} s"));
    assert_eq!(
        run.out,
        "Creating network s_default\nCreating network s_front\nCreating config s_text\nCreating service s_db\nCreating service s_web\n"
    );
    assert!(run.err.starts_with("Ignoring unsupported options: build\n"), "{}", run.err);
    assert!(run.err.contains("Since --detach=false was not specified, tasks will be created in the background.\n"), "{}", run.err);
    let web = daemon.writes().into_iter().find(|request| request.body["Name"] == "s_web").expect("the object was created").body;
    let config = daemon.writes().into_iter().find(|request| request.body["Name"] == "s_text").expect("the object was created").body;
    assert_eq!(config["Labels"], json!({"com.docker.stack.namespace": "s"}));
    assert!(web["TaskTemplate"]["ContainerSpec"]["Configs"][0]["ConfigID"].as_str().is_some_and(|id| id.len() == 25), "{web}");
    assert_eq!(web["TaskTemplate"]["Networks"], json!([{"Target": "s_front", "Aliases": ["web"]}]));

    assert_eq!(daemon.run("stack ls"), CliOutput::ok("NAME      SERVICES\ns         2\n"));

    let path = file(&dir, "services: {web: {image: web:2}}");
    let run = daemon.run(&format!("stack deploy --detach=true --prune --resolve-image never -c {path} s"));
    let lines: Vec<&str> = run.out.lines().collect();
    assert_eq!(lines[0], "Removing service s_db");
    assert!(lines[1].starts_with("Updating service s_web (id: "), "{lines:?}");
    assert_eq!(lines.len(), 2, "{lines:?}");

    let run = daemon.run("stack rm s");
    assert_eq!(run.out, "Removing service s_web\nRemoving config s_text\nRemoving network s_default\nRemoving network s_front\n");
    assert_eq!(daemon.run("stack rm s"), CliOutput { out: String::new(), err: "Nothing found in stack: s\n".into(), code: 0 });
    assert_eq!(daemon.run("stack services s"), CliOutput { out: String::new(), err: "Nothing found in stack: s\n".into(), code: 0 });
    assert_eq!(daemon.run("stack ps s"), CliOutput::failed(1, "nothing found in stack: s"));
}

#[test]
fn deploy_waits_for_all_services_and_names_failed_ones() {
    let daemon = daemon();
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let path = file(&dir, "services: {a: {image: 'broken:1'}, b: {image: x}, c: {image: 'broken:1'}}");
    let run = daemon.run(&format!("stack deploy --detach=false --resolve-image never -c {path} s"));
    // The network is created first and takes id 0.
    let id = |number: u32| format!("s{number}").repeat(13)[..25].to_owned();
    assert_eq!(run.err, format!("{}: service update paused: it broke\n{}: service update paused: it broke\n", id(1), id(3)));
    assert_eq!(run.code, 1);
    assert!(daemon.requests().iter().any(|request| request.route == format!("GET /services/{}", id(2))));
}

#[test]
fn invalid_input_fails_before_any_write() {
    let daemon = daemon();
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    assert_eq!(daemon.run("stack deploy s"), CliOutput::failed(1, "specify a Compose file (with --compose-file)"));
    let run = daemon.run("stack deploy -c none.yml s");
    assert_eq!(run.err, "open none.yml: no such file or directory\n");
    let path = file(&dir, FILE);
    assert_eq!(daemon.run(&format!("stack deploy -c {path} ''")), CliOutput::failed(1, "invalid stack name: \"\""));
    let path = file(&dir, "services: {a: {image: x, networks: [n]}}\nnetworks: {n: {external: true, name: other}}");
    let run = daemon.run(&format!("stack deploy -d -c {path} s"));
    assert_eq!(
        run.err,
        "network \"other\" is declared as external, but could not be found. You need to create a swarm-scoped network before the stack is deployed\n"
    );
    let path = file(&dir, "services: {a: {image: x, foo: 1}}");
    assert_eq!(daemon.run(&format!("stack deploy -c {path} s")), CliOutput::failed(1, "services.a Additional property foo is not allowed"));
    assert!(daemon.writes().is_empty());
}

#[test]
fn stack_config_output_deploys_from_any_directory() {
    let daemon = daemon();
    let dir = tempfile::tempdir().expect("the temp directory is writable");
    let path = file(&dir, "services: {a: {image: 'x:$HOME', ports: ['${P:-80}:80']}}");
    let run = daemon.run(&format!("stack config --skip-interpolation -c {path}"));
    assert_eq!(run, CliOutput::ok("version: \"3.13\"\nservices:\n  a:\n    image: x:$HOME\n    ports:\n      - ${P:-80}:80\n"));

    let path = file(&dir, "services: {a: {image: x, ports: ['127.0.0.1:80:81'], command: 'a $$b', volumes: ['./d:/d']}}");
    let run = daemon.run(&format!("stack config -c {path}"));
    assert_eq!(run.err, "ignoring IP-address (127.0.0.1:80:81/tcp) service will listen on '0.0.0.0'\n");
    let elsewhere = tempfile::tempdir().expect("the temp directory is writable");
    let run = daemon.run(&format!("stack deploy --detach=true --resolve-image never -c {} s", file(&elsewhere, &run.out)));
    assert_eq!(run, CliOutput::ok("Creating network s_default\nCreating service s_a\n"));
    let container = &daemon.writes().pop().expect("the object was created").body["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Args"], json!(["a", "$b"]));
    assert_eq!(container["Mounts"][0]["Source"], json!(dir.path().join("d")));
}
