//! Tests the requests that the agent passes through to dockerd.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarm_testkit::{BUSYBOX, Request, SLEEP, WEB_1};
use swarm_tests::{error_message, expect_api_error, expect_stdout};

use super::{Setup, table};

pub(crate) fn containers_run(setup: &Setup) -> Result<()> {
    expect_stdout(setup.docker(1, &["run", "--rm", BUSYBOX, "echo", "a", "b"])?, "a b")?;
    let output =
        setup.docker(1, &["run", "--rm", BUSYBOX, "sh", "-c", "echo to stderr >&2; exit 7"])?;
    ensure!(output.code() == Some(7) && output.stderr == "to stderr\n", "{output}");

    let id = setup.docker(1, &["run", "--detach", "--name", "rest", SLEEP])?.ok()?;
    let shown =
        setup.docker(1, &["ps", "--no-trunc", "--format", "{{.ID}} {{.Names}} {{.Image}}"])?;
    expect_stdout(shown, &format!("{id} rest {SLEEP}"))?;
    // The container belongs to dockerd, not to a swarm.
    expect_stdout(setup.cluster.host(1).docker(&["ps", "--quiet", "--no-trunc"])?, &id)?;
    expect_stdout(
        setup.docker(1, &["inspect", "--format", "{{.State.Status}}", "rest"])?,
        "running",
    )?;
    expect_stdout(setup.docker(1, &["stop", "rest"])?, "rest")?;
    expect_stdout(setup.docker(1, &["wait", "rest"])?, "0")?;
    expect_stdout(setup.docker(1, &["rm", "rest"])?, "rest")?;
    setup.docker(1, &["inspect", "--type", "container", "rest"])?.fails_with("rest")?;
    // The engine's errors pass through unchanged.
    let refused = setup.docker(1, &["run", "--rm", "--name", "/bad name/", BUSYBOX])?;
    let has_reason = refused.stderr.to_lowercase().contains("from daemon: invalid container name");
    ensure!(refused.code() == Some(125) && has_reason, "{refused}");
    Ok(())
}

/// Uploads a build context of a few megabytes, and copies files into and out of containers.
pub(crate) fn images_are_built_and_files_copied(setup: &Setup) -> Result<()> {
    let host = setup.cluster.host(1);
    let context = host.dir().join("context");
    fs::create_dir_all(&context)?;
    fs::write(
        context.join("Dockerfile"),
        "FROM scratch\nCOPY big /big\nLABEL made=here\nCMD [\"/big\"]\n",
    )?;
    let big: Vec<u8> =
        (0..5_u32 << 20).map(|index| (index.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    fs::write(context.join("big"), &big)?;
    // Without the buildx plugin the newer client has only the classic builder.
    let built = setup
        .sh(1, &format!("DOCKER_BUILDKIT=0 $DOCKER build --tag built:1 {}", context.display()))?
        .ok()?;
    ensure!(built.contains("Successfully tagged built:1"), "{built}");
    expect_stdout(
        setup.docker(1, &["inspect", "--format", "{{.Config.Labels.made}}", "built:1"])?,
        "here",
    )?;
    expect_stdout(
        setup.docker(1, &["images", "--format", "{{.Repository}}:{{.Tag}}", "built"])?,
        "built:1",
    )?;

    setup.docker(1, &["create", "--name", "source", "built:1"])?.ok()?;
    let out = context.join("out");
    setup.docker(1, &["cp", "source:/big", &out.display().to_string()])?.ok()?;
    ensure!(fs::read(&out)? == big, "the file changed in transit");
    setup.docker(1, &["run", "--detach", "--name", "target", SLEEP])?.ok()?;
    setup.docker(1, &["cp", &out.display().to_string(), "target:/tmp/in"])?.ok()?;
    let sum = host.exec("md5sum", &[&out])?.ok()?;
    let copied = setup.docker(1, &["exec", "target", "md5sum", "/tmp/in"])?.ok()?;
    ensure!(sum.split(' ').next() == copied.split(' ').next(), "{sum} {copied}");
    setup.docker(1, &["rm", "--force", "source", "target"])?.ok()?;

    // An image survives `save` and `load`.
    let file = context.join("image.tar");
    setup.docker(1, &["save", "--output", &file.display().to_string(), "built:1"])?.ok()?;
    setup.docker(1, &["rmi", "built:1"])?.ok()?;
    let loaded = setup.docker(1, &["load", "--input", &file.display().to_string()])?.ok()?;
    ensure!(loaded.contains("Loaded image: built:1"), "{loaded}");
    setup.docker(1, &["rmi", "built:1"])?.ok().map(drop)
}

pub(crate) fn other_objects_pass_through(setup: &Setup) -> Result<()> {
    let shown = setup.docker(1, &["images", "--format", "{{.Repository}}:{{.Tag}}"])?.lines()?;
    ensure!(shown.iter().any(|name| name == WEB_1), "{shown:?}");
    expect_stdout(setup.docker(1, &["volume", "create", "data"])?, "data")?;
    expect_stdout(setup.docker(1, &["volume", "ls", "--quiet"])?, "data")?;
    expect_stdout(setup.docker(1, &["volume", "rm", "data"])?, "data")?;
    let networks = setup.docker(1, &["network", "ls"])?.ok()?;
    let names: Vec<_> = table(&networks).iter().skip(1).map(|row| row[1].to_owned()).collect();
    ensure!(names == ["bridge", "host", "none"], "{networks}");
    let id = setup.docker(1, &["network", "create", "local"])?.ok()?;
    ensure!(id.len() == 64, "{id}");
    // The engine reserves some network names.
    let refused = setup.docker(1, &["network", "create", "host"])?;
    refused.fails_with("operation is not permitted on predefined host network")?;
    expect_stdout(setup.docker(1, &["network", "rm", "local"])?, "local")?;
    setup.docker(1, &["pull", "example.invalid/none"])?.fails_with("lookup")
}

pub(crate) fn stats_are_shown(setup: &Setup) -> Result<()> {
    setup.docker(1, &["run", "--detach", "--name", "measured", SLEEP])?.ok()?;
    let shown =
        setup.docker(1, &["stats", "--no-stream", "--format", "{{.Name}} {{.PIDs}}"])?.ok()?;
    ensure!(shown.starts_with("measured "), "{shown}");
    let top = setup.docker(1, &["top", "measured"])?.ok()?;
    ensure!(top.contains("sleep"), "{top}");
    setup.docker(1, &["rm", "--force", "measured"])?.ok().map(drop)
}

/// Bodies and statuses equal dockerd's byte for byte.
pub(crate) fn responses_equal_those_of_dockerd(setup: &Setup) -> Result<()> {
    let host = setup.cluster.host(1);

    // The agent lowers the API version of an engine that is later than itself.
    let ours = setup.cluster.api(1, &Request::get("/version"))?;
    let theirs = host.docker_api(&Request::get("/version"))?;
    let offered = ours.json()?["ApiVersion"].to_string();
    let of_engine = theirs.json()?["ApiVersion"].to_string();
    let expected = theirs.ok()?.replace(&of_engine, &offered);
    ensure!(ours.ok()? == expected, "the version is not {expected}");

    for path in [
        "/images/swarm-test/web:1/json",
        "/containers/json?all=1",
        "/v1.41/networks/bridge",
        "/containers/nobody/json",
        "/v1.40/images/nothing/json",
        "/volumes",
        "/no/such/path",
    ] {
        let ours = setup.cluster.api(1, &Request::get(path))?;
        let theirs = host.docker_api(&Request::get(path))?;
        ensure!(
            ours.status == theirs.status && ours.body == theirs.body,
            "{path}: {ours}\nnot {theirs}"
        );
    }
    let mut ours = setup.cluster.api(1, &Request::get("/info"))?.json()?;
    let mut theirs = host.docker_api(&Request::get("/info"))?.json()?;
    for info in [&mut ours, &mut theirs] {
        let info = info.as_object_mut().context("not an object")?;
        // These fields differ between any two requests.
        for field in ["Swarm", "SystemTime", "NFd", "NGoroutines", "NEventsListener"] {
            info.remove(field);
        }
    }
    ensure!(ours == theirs, "{ours}\nnot {theirs}");

    // The error response arrives even though the client is still sending the body.
    let path = "/containers/nobody/archive?path=/tmp";
    let upload = Request::new("PUT", path).raw_body("application/x-tar", vec![0; 64 << 20]);
    for _ in 0..5 {
        expect_api_error(&setup.cluster.api(1, &upload)?, 404, "No such container: nobody")?;
    }

    // While dockerd is down, the agent reports that and still serves its own endpoints.
    host.stop_dockerd()?;
    let response = setup.cluster.api(1, &Request::get("/containers/json"))?;
    let message = error_message(&response)?;
    ensure!(
        response.status == 503 && message.contains("Is the docker daemon running?"),
        "{response}"
    );
    ensure!(setup.cluster.api(1, &Request::get("/_ping"))?.ok()? == "OK");
    host.start_dockerd()?;
    let back: Value = setup.cluster.api(1, &Request::get("/containers/json"))?.json()?;
    ensure!(back.is_array(), "{back}");
    Ok(())
}
