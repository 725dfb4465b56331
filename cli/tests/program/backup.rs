//! Tests `backup`, `backup inspect`, `restore` and `reconnect`.

#![expect(clippy::unwrap_used, reason = "a failed step ends the test")]

use crate::support::cluster::{self, id};
use crate::support::{CliOutput, FakeDaemon, Response};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use swarm_types::backups::TRAILER;
use tempfile::TempDir;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const DAMAGED: &str = "damaged or incomplete";

/// A fake daemon, and a working directory with `identity`, `recipients` and the empty directory
/// `out`.
struct Fixture {
    daemon: FakeDaemon,
    dir: TempDir,
}

impl Fixture {
    fn new(daemon: FakeDaemon) -> Self {
        let fixture = Self { daemon, dir: tempfile::tempdir().unwrap() };
        fixture.run_shell("mkdir out && age-keygen -o identity && { echo '# comment'; age-keygen -y identity; } >recipients");
        fixture
    }

    /// Responds to backup requests with `responses`, in a cycle.
    fn with_responses(responses: Vec<Response>) -> Self {
        let count = AtomicUsize::new(0);
        Self::new(FakeDaemon::new(move |request| match request.route.as_str() {
            "POST /swarm/backup" => {
                Some(responses[count.fetch_add(1, Ordering::SeqCst) % responses.len()].clone())
            }
            "POST /swarm/backup/saved" => Some((200, String::new())),
            _ => None,
        }))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn run(&self, line: &str) -> CliOutput {
        CliOutput::from_process(&self.daemon.command(line).current_dir(&self.dir).output().unwrap())
    }

    fn run_shell(&self, script: &str) -> String {
        let output = CliOutput::from_process(
            &Command::new("sh").args(["-c", script]).current_dir(&self.dir).output().unwrap(),
        );
        assert_eq!(output.code, 0, "{script}: {}", output.err);
        output.out
    }

    /// Creates the backup `file` without the CLI, and returns its bytes.
    fn encode_file(&self, stream: &str) -> Vec<u8> {
        fs::write(self.path("stream"), stream).unwrap();
        self.run_shell("zstd <stream | age -R recipients >file");
        fs::read(self.path("file")).unwrap()
    }

    #[track_caller]
    fn assert_error(&self, line: &str, text: &str) {
        let run = self.run(line);
        assert!(
            run.code == 1
                && run.out.is_empty()
                && run.err.lines().count() == 1
                && run.err.contains(text),
            "{line}: {run:?}"
        );
    }
}

/// Returns a stream whose state compresses to about eight bytes per word.
fn build_stream(words: u64) -> String {
    let header = json!({"Format": 1, "Version": VERSION, "CreatedAt": "2024-01-01T00:00:00Z", "ClusterID": id('k'), "Index": 9,
        "Nodes": 1, "Services": 2, "Tasks": 3, "Networks": 4, "Secrets": 5, "Configs": 6});
    let state: Vec<String> =
        (0..words).map(|word| word.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_string()).collect();
    format!("{header}\n{}{}", state.concat(), String::from_utf8_lossy(TRAILER))
}

#[test]
#[ignore = "needs age and zstd"]
fn age_and_zstd_open_a_backup_with_each_key() {
    let stream = build_stream(20_000);
    let fixture = Fixture::with_responses(vec![(200, stream.clone())]);
    let first = fixture.run_shell("age-keygen -y identity");
    let second = fixture.run_shell("age-keygen -o second && age-keygen -y second");
    assert_eq!(
        fixture.run(&format!("backup --recipient {first} --recipient {second} file")),
        CliOutput::ok("Saved the swarm to file.\n")
    );
    for identity in ["identity", "second"] {
        assert!(fixture.run_shell(&format!("age -d -i {identity} file | zstd -d")) == stream);
    }
    assert!(
        fixture
            .run_shell("age -d -i identity file >file.zst && zstd -l file.zst")
            .contains("XXH64")
    );
    assert_eq!(fixture.run_shell("stat -c %a file"), "600\n");
}

#[test]
#[ignore = "needs age and zstd"]
fn only_a_saved_backup_is_recorded_and_a_failure_to_record_is_a_warning() {
    let is_recorded = |fixture: &Fixture| {
        fixture.daemon.writes().iter().any(|request| request.route == "POST /swarm/backup/saved")
    };
    let truncated = Fixture::with_responses(vec![(200, build_stream(9)[..200].to_owned())]);
    assert_eq!(
        (truncated.run("backup --recipients-file recipients file").code, is_recorded(&truncated)),
        (1, false)
    );
    let unrecorded = Fixture::new(FakeDaemon::new(|request| {
        (request.route == "POST /swarm/backup").then(|| (200, build_stream(1)))
    }));
    let run = unrecorded.run("backup --recipients-file recipients file");
    assert!(
        run.code == 0
            && run.err.starts_with("WARNING: The backup is complete")
            && is_recorded(&unrecorded),
        "{run:?}"
    );
}

#[test]
#[ignore = "needs age and zstd"]
fn a_passphrase_has_a_fixed_work_factor() {
    let fixture = Fixture::with_responses(vec![(200, build_stream(1))]);
    fixture.run_shell("echo secret >line && printf secret >bare && echo other >wrong");
    assert_eq!(fixture.run("backup --passphrase-file line file").err, "");
    assert!(fixture.run_shell("head -n 2 file").ends_with(" 18\n"));
    assert_eq!(
        fixture.run("backup inspect --passphrase-file bare --format {{.Services}} file"),
        CliOutput::ok("2\n")
    );
    fixture.assert_error("restore --passphrase-file wrong file", "wrong passphrase");
    fixture.assert_error("restore file", "use --passphrase-file");
}

#[test]
#[ignore = "needs age and zstd"]
fn invalid_arguments_send_no_request() {
    let fixture = Fixture::new(cluster::daemon());
    fixture.run_shell("echo >empty && mkfifo pipe && printf %064d 7 >prod.key");
    fixture.assert_error("backup file", "always encrypted");
    fixture.assert_error("backup --passphrase-file empty file", "the passphrase is empty");
    fixture.assert_error("backup --recipients-file empty file", "no public key");
    fixture.assert_error("backup --recipients-file identity file", "not an age public key");
    fixture.assert_error("backup --recipients-file recipients pipe", "not a regular file");
    fixture.assert_error("backup --recipients-file recipients prod.key", "holds a key");
    fixture.assert_error("backup --recipients-file recipients identity", "holds a key");
    fixture.run_shell("iconv -t UTF-16 prod.key >windows.key");
    fixture.assert_error("backup --recipients-file recipients windows.key", "holds a key");
    assert_eq!(
        fixture.run("backup --recipients-file recipients --passphrase-file empty out").code,
        125
    );
    assert!(
        fixture
            .run("backup --help")
            .out
            .starts_with("Usage:  swarm backup [OPTIONS] FILE|DIRECTORY\n")
    );
    assert!(fixture.daemon.requests().is_empty());
}

#[test]
#[ignore = "needs age and zstd"]
fn a_failed_backup_changes_no_file() {
    let truncated = (200, build_stream(1).trim_end().to_owned());
    let fixture = Fixture::with_responses(vec![
        truncated,
        (503, json!({"message": "no leader"}).to_string()),
    ]);
    let name = format!("swarm-{}-20200101T000000.000000Z.backup", id('k'));
    fixture.run_shell(&format!("echo old >out/{name}"));
    for target in [&format!("out/{name}"), "out"] {
        for error in [DAMAGED, "no leader"] {
            fixture.assert_error(&format!("backup --recipients-file recipients {target}"), error);
            assert_eq!(fixture.run_shell("ls -A out && cat out/*"), format!("{name}\nold\n"));
        }
    }
}

#[test]
#[ignore = "needs age and zstd"]
fn a_backup_into_a_directory_removes_only_stale_partial_files() {
    let fixture = Fixture::with_responses(vec![(200, build_stream(1))]);
    let old = format!("swarm-{}-20200101T000000.000000Z.backup", id('k'));
    let partial = ".swarm-backup-active.partial";
    fixture.run_shell(&format!("cd out && touch .swarm-backup-stale.partial {partial} {old}"));
    let active = File::open(fixture.path("out").join(partial)).unwrap();
    active.lock().unwrap();

    let run = fixture.run("backup --recipients-file recipients out");

    assert_eq!(run.code, 0, "{}", run.err);
    let new = run.out.strip_prefix("Saved the swarm to out/").unwrap().trim_end_matches(".\n");
    assert_eq!(fixture.run_shell("LC_ALL=C ls -A out"), format!("{partial}\n{old}\n{new}\n"));
}

#[test]
#[ignore = "needs age and zstd"]
fn inspect_needs_no_daemon() {
    let fixture = Fixture::new(cluster::daemon());
    fixture.encode_file(&build_stream(20_000));
    let expected = format!(
        "Cluster:   {}\nCreated:   2024-01-01T00:00:00Z\nVersion:   {VERSION}\nNodes:     1\nServices:  2\nTasks:     3\nNetworks:  4\n\
         Secrets:   5\nConfigs:   6\nIntegrity: ok\n",
        id('k')
    );
    assert_eq!(fixture.run("backup inspect --identity identity file"), CliOutput::ok(&expected));
    assert!(fixture.daemon.requests().is_empty());
}

#[test]
#[ignore = "needs age and zstd"]
fn restore_sends_the_stream_and_prints_the_instructions_of_init() {
    let fixture = Fixture::new(cluster::daemon());
    let stream = build_stream(20_000);
    fixture.encode_file(&stream);
    let run = fixture
        .run("restore --identity identity --advertise-addr 10.0.0.1 --availability drain file");
    let instructions = fixture.run("init").out.replace("initialized", "restored");
    let tokens = "The join tokens are new. Those of the backup admit no host.";
    assert_eq!(run, CliOutput::ok(&format!("{instructions}{tokens}\n")));
    let request = &fixture.daemon.writes()[0];
    assert_eq!(
        request.query,
        "ListenAddr=0.0.0.0%3A2377&AdvertiseAddr=10.0.0.1&DataPathAddr=&Availability=drain"
    );
    assert!(request.raw_body == stream.as_bytes());
}

#[test]
fn a_mistyped_rehearsal_restores_nothing() {
    let fixture = Fixture { daemon: cluster::daemon(), dir: tempfile::tempdir().unwrap() };
    fixture.assert_error("restore --rehearsal file", "need an s3:// or file:// URL");
    fixture.assert_error(
        "restore --key-file key --stack shop s3://bucket",
        "--stack needs --rehearsal",
    );
    fixture.assert_error("restore --rehearsal s3://bucket", "needs --key-file");
    assert!(fixture.daemon.writes().is_empty());
}

#[test]
#[ignore = "needs age and zstd"]
fn restore_prints_the_unlock_key_if_autolock_is_on() {
    let mut swarm = cluster::swarm();
    swarm["Spec"]["EncryptionConfig"] = json!({"AutoLockManagers": true});
    let fixture = Fixture::new(FakeDaemon::new(move |request| {
        let body = match request.route.as_str() {
            "POST /swarm/restore" => id('x').into(),
            "GET /swarm" => swarm.clone(),
            "GET /swarm/unlockkey" => json!({"UnlockKey": "SWMKEY-1-k"}),
            _ => cluster::node('x', "host-1", Value::Null),
        };
        Some((200, body.to_string()))
    }));
    fixture.encode_file(&build_stream(1));
    let run = fixture.run("restore --identity identity file");
    assert!(run.out.contains("SWMKEY-1-k"), "{run:?}");
}

#[test]
#[ignore = "needs age and zstd"]
fn an_invalid_file_gives_one_error_and_sends_no_request() {
    let fixture = Fixture::new(cluster::daemon());
    let assert_rejected = |bytes: &[u8], text: &str| {
        fs::write(fixture.path("file"), bytes).unwrap();
        fixture.assert_error("restore --identity identity file", text);
        fixture.assert_error("backup inspect --identity identity file", text);
    };
    let valid = fixture.encode_file(&build_stream(20_000));
    // The offsets hit the magic, the key share, the file key, the MAC, the nonce, and the first,
    // second and last chunk of age.
    for offset in [0, 40, 90, 140, 175, 184, 184 + 65_552, valid.len() - 1] {
        assert_rejected(&valid[..offset], DAMAGED);
        let mut changed = valid.clone();
        changed[offset] ^= 1;
        assert_rejected(&changed, DAMAGED);
    }
    assert_rejected(&[&valid[..], b"x"].concat(), DAMAGED);
    assert_rejected(&fixture.encode_file(build_stream(1).trim_end()), DAMAGED);
    assert_rejected(
        &fixture.encode_file(&build_stream(1).replace(VERSION, "999.0.0")),
        "newer version",
    );
    assert_rejected(&fixture.encode_file("text\n"), "not a backup");
    assert_rejected(b"text\n", "not a backup");
    fixture.run_shell("age-keygen >identity");
    assert_rejected(&valid, "wrong passphrase or key");
    assert!(fixture.daemon.requests().is_empty());
}

#[test]
#[ignore = "needs age and zstd"]
fn reconnect_sends_only_the_given_addresses() {
    let daemon = cluster::daemon();
    assert_eq!((daemon.run("reconnect").code, daemon.run("reconnect a b").code), (1, 1));
    for line in
        ["reconnect m1:2377", "reconnect --advertise-addr a --listen-addr b --data-path-addr c"]
    {
        assert_eq!(daemon.run(line), CliOutput::ok("This node is connected to its swarm.\n"));
    }
    let writes = daemon.writes();
    assert_eq!(writes[0].route, "POST /swarm/reconnect");
    let fields = ["AdvertiseAddr", "ListenAddr", "DataPathAddr", "RemoteAddrs"];
    let addresses: Vec<Value> =
        writes.iter().map(|request| json!(fields.map(|field| &request.body[field]))).collect();
    assert_eq!(addresses, [json!(["", "", "", ["m1:2377"]]), json!(["a", "b:2377", "c", []])]);
}
