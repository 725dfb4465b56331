//! Tests updates with stale versions and updates of immutable fields.

use std::thread;

use anyhow::{Result, anyhow, ensure};
use serde_json::json;
use swarm_testkit::{Request, Response, SLEEP};
use swarm_tests::{TIMEOUT, expect_api_error, service_spec, text};

use super::Setup;

const OBJECTS: [(&str, &str); 3] =
    [("service", "/services/web"), ("node", "/nodes/h2"), ("swarm", "/swarm")];

pub(crate) fn a_stale_version_is_refused(setup: &Setup) -> Result<()> {
    for (kind, path) in OBJECTS {
        let (old, version) = setup.get_with_version(path)?;
        setup.expect_no_change(|| {
            for (wrong, reason) in [
                ("", "invalid syntax"),
                ("abc", "invalid syntax"),
                ("-1", "invalid syntax"),
                ("1.0", "invalid syntax"),
                ("99999999999999999999", "value out of range"),
            ] {
                let response = setup.post(&format!("{path}/update?version={wrong}"), &old["Spec"])?;
                let message = format!("invalid {kind} version '{wrong}': strconv.ParseUint: parsing {wrong:?}: {reason}");
                expect_api_error(&response, 400, &message)?;
            }
            for wrong in ["0", "1", "18446744073709551615"] {
                let response = setup.post(&format!("{path}/update?version={wrong}"), &old["Spec"])?;
                expect_api_error(&response, 500, text::OUT_OF_SEQUENCE)?;
            }
            Ok(())
        })?;

        // A version is valid for one update only.
        let mut spec = old["Spec"].clone();
        spec["Labels"] = json!({"touched": "yes"});
        let response = setup.post(&format!("{path}/update?{version}"), &spec)?;
        ensure!(response.status == 200, "{response}");
        let changed = setup.get(path)?.json()?;
        ensure!(changed["Spec"]["Labels"]["touched"] == "yes", "{changed}");
        ensure!(
            changed["Version"]["Index"].as_u64() > old["Version"]["Index"].as_u64(),
            "{changed}"
        );
        setup.expect_no_change(|| {
            let response = setup.post(&format!("{path}/update?{version}"), &old["Spec"])?;
            expect_api_error(&response, 500, text::OUT_OF_SEQUENCE)
        })?;
    }
    Ok(())
}

/// The agent passes so many writes to its manager in batches.
pub(crate) fn of_many_creations_at_once_one_per_name_wins(setup: &Setup) -> Result<()> {
    const NAMES: usize = 8;
    const CLIENTS_PER_NAME: usize = 8;
    let name = |number: usize| format!("contended-{}", number % NAMES);
    let create = |number: usize| {
        let spec =
            json!({"Name": name(number), "Data": "YQ==", "Labels": {"by": number.to_string()}});
        setup.cluster.api(1, &Request::post("/configs/create", &spec))
    };
    let responses: Vec<Response> = thread::scope(|scope| {
        let all: Vec<_> = (0..NAMES * CLIENTS_PER_NAME)
            .map(|number| scope.spawn(move || create(number)))
            .collect();
        all.into_iter()
            .map(|one| one.join().map_err(|_| anyhow!("a creating thread panicked"))?)
            .collect::<Result<_>>()
    })?;
    for (number, response) in responses.iter().enumerate() {
        let stored = setup.get(&format!("/configs/{}", name(number)))?.json()?;
        if stored["Spec"]["Labels"]["by"].as_str() == Some(&number.to_string()) {
            ensure!(response.json()?["ID"] == stored["ID"], "{response}");
        } else {
            ensure!(
                response.status == 409 && response.to_string().contains(&name(number)),
                "{response}"
            );
        }
    }
    (0..NAMES).try_for_each(|number| {
        setup
            .cluster
            .api(1, &Request::new("DELETE", &format!("/configs/{}", name(number))))?
            .ok()
            .map(drop)
    })
}

pub(crate) fn of_two_updates_at_once_one_wins(setup: &Setup) -> Result<()> {
    for (_, path) in OBJECTS {
        let (old, version) = setup.get_with_version(path)?;
        let update = |number: u32| -> Result<Response> {
            let mut spec = old["Spec"].clone();
            spec["Labels"] = json!({"by": number.to_string()});
            setup.cluster.api(1, &Request::post(&format!("{path}/update?{version}"), &spec))
        };
        let responses: Vec<Response> = thread::scope(|scope| {
            let all = [0, 1, 2, 3].map(|number| scope.spawn(move || update(number)));
            all.into_iter()
                .map(|one| one.join().map_err(|_| anyhow!("an updating thread panicked"))?)
                .collect::<Result<_>>()
        })?;
        let winner = responses.iter().position(|response| response.status == 200);
        let winner = winner.ok_or_else(|| anyhow!("no update succeeded: {responses:?}"))?;
        for (number, response) in responses.iter().enumerate() {
            if number != winner {
                expect_api_error(response, 500, text::OUT_OF_SEQUENCE)?;
            }
        }
        let now = setup.get(path)?.json()?;
        ensure!(now["Spec"]["Labels"] == json!({"by": winner.to_string()}), "{winner} won: {now}");
    }
    // Changing the labels of a service does not replace its task.
    setup.cluster.wait_running(super::WEB, 1, TIMEOUT)?;
    ensure!(setup.cluster.tasks(super::WEB)?.len() == 1);
    Ok(())
}

pub(crate) fn names_are_immutable_and_unique(setup: &Setup) -> Result<()> {
    let (service, version) = setup.get_with_version("/services/web")?;
    let path = format!("/services/web/update?{version}");
    setup.expect_no_change(|| {
        let mut renamed = service["Spec"].clone();
        renamed["Name"] = json!("web2");
        let message = "rpc error: code = Unimplemented desc = renaming services is not supported";
        expect_api_error(&setup.post(&path, &renamed)?, 501, message)?;

        let mut global = service["Spec"].clone();
        global["Mode"] = json!({"Global": {}});
        let message = "rpc error: code = Unimplemented desc = service mode change is not allowed";
        expect_api_error(&setup.post(&path, &global)?, 501, message)?;

        let message = "rpc error: code = AlreadyExists desc = name conflicts with an existing object: \
            service web already exists";
        expect_api_error(&setup.post("/services/create", &service_spec("web", SLEEP, 1))?, 409, message)?;
        expect_api_error(
            &setup.post("/services/create", &service_spec("WEB", SLEEP, 1))?,
            409,
            &message.replace("web already", "WEB already"),
        )
    })
}
