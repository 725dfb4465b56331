//! Runs an S3 server outside the hosts of a testbed, so that it survives all of them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};

use crate::daemon::{spawn_daemon, tail};
use crate::guard::TESTBED_VARIABLE;
use crate::host::Host;
use crate::output::{COMMAND_TIMEOUT, Output, run};
use crate::testbed::Testbed;
use crate::tools::tool_dir;
use crate::{process, wait};

const SCRIPT: &str = include_str!("scripts/s3_server.sh");
/// Garage demands these forms.
const ACCESS_KEY: &str = "GK000000000000000000000001";
const SECRET_KEY: &str = "5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e";
const REGION: &str = "us-east-1";

/// Serves `s3://bucket`. The server is moto, unless `SWARM_S3_SERVER` is the path of `garage`,
/// `rclone` or `minio`. moto checks no signature, and the bucket of MinIO has Object Lock.
#[derive(Debug)]
pub struct S3Server {
    child: Child,
    endpoint: String,
    log: PathBuf,
}

impl S3Server {
    pub const PORT: u16 = 9000;

    /// Also writes `~/.aws`, which the hosts share.
    pub fn start(testbed: &Testbed) -> Result<Self> {
        let program = match std::env::var_os("SWARM_S3_SERVER") {
            Some(path) => path.into(),
            None => tool_dir("moto")?.join("bin/moto_server"),
        };
        let dir = testbed.dir().join("s3");
        let log = testbed.dir().join("s3.log");
        let address = testbed.outside_address().to_string();
        // MinIO needs its own entry in /proc, which the mounts of a host lack.
        let mut command = Command::new("nsenter");
        command
            .env_clear()
            .env("PATH", Host::path())
            .env("HOME", &dir)
            .env("PYTHONDONTWRITEBYTECODE", "1");
        command
            .env(TESTBED_VARIABLE, testbed.dir())
            .arg(format!("--net={}", testbed.outside_netns().display()));
        command.args(["sh", "-c", SCRIPT, "s3"]).arg(program).arg(&dir).arg(&address);
        command.envs([
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
            ("AWS_REGION", REGION),
        ]);
        let server = Self {
            child: spawn_daemon(command, &log)?,
            endpoint: format!("http://{address}:{}", Self::PORT),
            log,
        };
        wait::until("the S3 server", COMMAND_TIMEOUT, || {
            ensure!(dir.join("ready").exists(), "{}", server.log_tail());
            Ok(())
        })?;
        let settings = testbed.dir().join("home/.aws");
        fs::create_dir_all(&settings)?;
        fs::write(
            settings.join("config"),
            format!("[default]\nregion = {REGION}\nendpoint_url = {}\n", server.endpoint),
        )?;
        fs::write(
            settings.join("credentials"),
            format!(
                "[default]\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n"
            ),
        )?;
        Ok(server)
    }

    /// Returns restic's name for a repository in the bucket.
    #[must_use]
    pub fn restic_url(&self, path: &str) -> String {
        format!("s3:{}/bucket/{path}", self.endpoint)
    }

    /// Returns the key and the size of each object below a top-level folder.
    pub fn list_objects(&self, testbed: &Testbed, folder: &str) -> Result<Vec<(String, u64)>> {
        let listing = run(self.curl(testbed, &format!("?list-type=2&prefix={folder}")))?.ok()?;
        ensure!(
            read_element(&listing, "IsTruncated")? == "false",
            "the bucket has too many objects for one page"
        );
        let parse = |entry| {
            Ok((read_element(entry, "Key")?.to_owned(), read_element(entry, "Size")?.parse()?))
        };
        listing.split("<Contents>").skip(1).map(parse).collect()
    }

    pub fn download(&self, testbed: &Testbed, key: &str, file: &Path) -> Result<()> {
        self.transfer(testbed, key, "--output", file)?.ok().map(drop)
    }

    pub fn upload(&self, testbed: &Testbed, key: &str, file: &Path) -> Result<()> {
        self.transfer(testbed, key, "--upload-file", file)?.ok().map(drop)
    }

    #[must_use]
    pub fn log_tail(&self) -> String {
        tail(&self.log, 10)
    }

    fn transfer(&self, testbed: &Testbed, key: &str, flag: &str, file: &Path) -> Result<Output> {
        let mut command = self.curl(testbed, &format!("/{key}"));
        command.arg(flag).arg(file);
        run(command)
    }

    fn curl(&self, testbed: &Testbed, resource: &str) -> Command {
        let mut command = testbed.outside_command("curl");
        command.args([
            "--silent",
            "--show-error",
            "--fail",
            "--header",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
        ]);
        command.args([
            "--aws-sigv4",
            &format!("aws:amz:{REGION}:s3"),
            "--user",
            &format!("{ACCESS_KEY}:{SECRET_KEY}"),
        ]);
        command.arg(format!("{}/bucket{resource}", self.endpoint));
        command
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        process::kill_tree(self.child.id());
        // The exit status no longer matters.
        drop(self.child.wait());
    }
}

fn read_element<'a>(xml: &'a str, name: &str) -> Result<&'a str> {
    let text = xml.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split('<').next());
    text.with_context(|| format!("no {name} in {xml}"))
}
