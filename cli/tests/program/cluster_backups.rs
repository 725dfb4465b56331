//! Tests `backup enable` and `backup run`.

#![expect(clippy::unwrap_used, reason = "a failed step ends the test")]

use crate::support::{CliOutput, FakeDaemon};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

const TIME: &str = "2030-01-02T03:00:00Z";
const AWS_CONFIG: &str = "
[default]
region = eu-north-1
# A comment.
[profile garage]
services = local
region=garage
[services local]
s3 =
  endpoint_url = http://garage:3900
sqs =
  endpoint_url = http://other
[profile sso]
sso_session = work";
const AWS_CREDENTIALS: &str =
    "[garage]\naws_access_key_id = id\naws_secret_access_key = se=cret\naws_session_token = token";

fn start_daemon() -> FakeDaemon {
    start_daemon_with("RunID", Value::Null)
}

/// The response to `backup enable` has this field.
fn start_daemon_with(field: &'static str, value: Value) -> FakeDaemon {
    FakeDaemon::new(move |request| {
        let id = "a".repeat(25);
        let step = |name, state, error| {
            json!({"Kind": "volume", "Name": name, "Node": "h2", "NodeID": id, "Stack": "", "State": state, "Error": error,
                "DoneBytes": 0, "TotalBytes": 5000, "AddedBytes": 20})
        };
        let steps = [step("db", "succeeded", ""), step("files", "failed", "the disk is full")];
        let body = match request.route.as_str() {
            "GET /swarm/backups" => json!({"Sources": []}),
            "POST /swarm/backups/enable" => {
                json!({"URL": "s3://b", "Schedule": "", "Timezone": "", "Keep": "last=1", "MinAge": 0, "NextRunAt": TIME, field: value})
            }
            "POST /swarm/backups/run" => json!({"ID": id}),
            _ => {
                json!([{"ID": id, "IsVerification": false, "StartedAt": TIME, "EndedAt": TIME, "Steps": steps, "Warnings": []}])
            }
        };
        Some((200, body.to_string()))
    })
}

/// Returns the request, or the error of a command that has sent none.
fn enable(home: &Path, variables: &[(&str, &str)]) -> Result<Value, String> {
    let daemon = start_daemon();
    let mut command = daemon.command("backup enable s3://b --key-file key");
    let run = CliOutput::from_process(
        &command
            .current_dir(home)
            .env("HOME", home)
            .envs(variables.iter().copied())
            .output()
            .unwrap(),
    );
    assert_eq!(run.code == 0, !daemon.writes().is_empty(), "{run:?}");
    daemon.writes().pop().map(|request| request.body).ok_or(run.err)
}

#[test]
fn a_key_file_is_private_and_never_overwritten() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("key");
    let first = enable(home.path(), &[]).unwrap();
    assert_eq!(enable(home.path(), &[]).unwrap(), first);
    assert_eq!(first["Key"], fs::read_to_string(&path).unwrap().trim());
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    fs::write(&path, "notes").unwrap();
    assert!(enable(home.path(), &[]).unwrap_err().contains("key is not a key file"));
    assert_eq!(fs::read_to_string(&path).unwrap(), "notes");
}

#[test]
fn a_key_and_credentials_may_be_saved_on_windows() {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join(".aws")).unwrap();
    let key = format!("{}\n", "7".repeat(64));
    let enable_with = |encode: &dyn Fn(&str) -> Vec<u8>| {
        fs::write(home.path().join("key"), encode(&key)).unwrap();
        fs::write(home.path().join(".aws/config"), encode(AWS_CONFIG)).unwrap();
        fs::write(home.path().join(".aws/credentials"), encode(AWS_CREDENTIALS)).unwrap();
        enable(home.path(), &[]).unwrap()
    };
    let with_mark = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));

    let plain = enable_with(&|text| text.into());
    let marked = enable_with(&|text| with_mark(text).into());
    let utf_16 =
        enable_with(&|text| with_mark(text).encode_utf16().flat_map(u16::to_le_bytes).collect());

    assert_eq!(plain["Key"], key.trim());
    assert_eq!([&marked, &utf_16], [&plain; 2]);
}

#[test]
fn the_environment_overrides_the_aws_profile() {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join(".aws")).unwrap();
    fs::write(home.path().join(".aws/config"), AWS_CONFIG).unwrap();
    fs::write(home.path().join(".aws/credentials"), AWS_CREDENTIALS).unwrap();
    for (variable, error) in [
        (("AWS_PROFILE", "sso"), "cannot renew"),
        (("AWS_PROFILE", "x"), "not exist"),
        (("AWS_ACCESS_KEY_ID", "a"), "both"),
    ] {
        assert!(
            enable(home.path(), &[variable]).unwrap_err().contains(error)
                && !home.path().join("key").exists()
        );
    }
    let resolve = |variables: &[(&str, &str)]| {
        let request = enable(home.path(), variables).unwrap();
        ["Endpoint", "Region", "AccessKeyID", "SecretAccessKey", "SessionToken"]
            .map(|name| request["Target"][name].clone())
    };
    assert_eq!(resolve(&[]), ["", "eu-north-1", "", "", ""]);
    let variables = [
        ("AWS_PROFILE", "garage"),
        ("AWS_ENDPOINT_URL", "https://s3"),
        ("AWS_ACCESS_KEY_ID", "a"),
        ("AWS_SECRET_ACCESS_KEY", "b"),
    ];
    assert_eq!(
        resolve(&variables[..1]),
        ["http://garage:3900", "garage", "id", "se=cret", "token"]
    );
    assert_eq!(resolve(&variables), ["https://s3", "garage", "a", "b", ""]);
}

#[test]
fn one_failed_source_fails_the_run() {
    let out = "db on h2: saved 5kB (20B new)\nfiles on h2: failed\n".to_owned();
    assert_eq!(
        start_daemon().run("backup run"),
        CliOutput {
            out,
            ..CliOutput::failed(1, "the backup of files on h2 failed: the disk is full")
        }
    );
}

#[test]
fn enable_shows_the_key_and_then_fails_with_each_fault() {
    let expiry = swarm_types::Finding::error("backup-versions", "a rule deletes backups", "Fix it");
    for (field, value, error) in [
        ("RunID", json!("a".repeat(25)), "the backup of files on h2 failed"),
        ("UnprovenManagers", json!(["manager h3 is down"]), "manager h3 is down"),
        ("DeletedData", json!(expiry), "a rule deletes backups"),
    ] {
        let home = tempfile::tempdir().unwrap();
        let daemon = start_daemon_with(field, value);
        let mut command = daemon.command("backup enable file:///mnt --key-file key");

        let run = CliOutput::from_process(&command.current_dir(home.path()).output().unwrap());

        assert!(run.out.starts_with("Wrote the key to key."), "{run:?}");
        assert!(run.code == 1 && run.err.contains(error), "{run:?}");
    }
}

#[test]
fn neither_a_subcommand_nor_a_url_is_taken_for_a_file() {
    let daemon = start_daemon();
    for (line, error) in [
        ("backup --passphrase-file p ls", "./NAME"),
        ("backup s3://b", "swarm backup enable s3://b"),
    ] {
        let run = daemon.run(line);
        assert!(
            run.code != 0 && run.err.contains(error) && daemon.requests().is_empty(),
            "{run:?}"
        );
    }
}

#[test]
fn only_a_run_of_all_data_is_complete() {
    let daemon = FakeDaemon::new(|request| {
        let id = "a".repeat(25);
        let body = match request.route.as_str() {
            "GET /swarm/backups" => json!({"Sources": []}),
            "POST /swarm/backups/run" => json!({"ID": id}),
            _ => {
                json!([{"ID": id, "IsVerification": false, "StartedAt": TIME, "EndedAt": TIME, "Steps": [], "Warnings": []}])
            }
        };
        Some((200, body.to_string()))
    });

    for (command, verdict) in
        [("backup run", "The backup is complete."), ("backup run db", "The named data is saved.")]
    {
        let run = CliOutput::from_process(&daemon.command(command).output().unwrap());

        assert_eq!(run.out.trim(), verdict, "{run:?}");
    }
}
