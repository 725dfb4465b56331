//! A fake daemon, and helpers that run the CLI against it.

#![expect(clippy::unwrap_used, reason = "a failed step ends the test")]

pub(crate) mod cluster;
pub(crate) mod scripted;

use serde_json::Value;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::{Arc, Mutex};
use tempfile::TempDir;

/// A request that the CLI sent.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    /// Method and path without the API version, such as `POST /services/create`.
    pub(crate) route: String,
    /// Still percent-encoded.
    pub(crate) query: String,
    /// Null if the request had no body.
    pub(crate) body: Value,
    pub(crate) raw_body: Vec<u8>,
}

/// Status and body.
pub(crate) type Response = (u16, String);

type Handler = dyn Fn(&Request) -> Option<Response> + Send + Sync;

/// A fake daemon on a temporary socket. Its thread runs until the test process exits.
pub(crate) struct FakeDaemon {
    dir: TempDir,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl FakeDaemon {
    /// Serves the responses of `handler`. `None` means "page not found".
    pub(crate) fn new(
        handler: impl Fn(&Request) -> Option<Response> + Send + Sync + 'static,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join("s.sock")).unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let handler: Arc<Handler> = Arc::new(handler);
        let log = Arc::clone(&requests);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let handler = Arc::clone(&handler);
                let log = Arc::clone(&log);
                std::thread::spawn(move || serve(stream, &*handler, &log));
            }
        });
        Self { dir, requests }
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("s.sock")
    }

    /// Returns the requests other than GET.
    pub(crate) fn writes(&self) -> Vec<Request> {
        self.requests
            .lock()
            .unwrap()
            .iter()
            .filter(|request| !request.route.starts_with("GET "))
            .cloned()
            .collect()
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }

    /// Prepares a CLI command that uses this daemon and an empty configuration.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_swarm"));
        command.env_clear().env("DOCKER_CONFIG", self.dir.path()).env("HOME", self.dir.path());
        command
            .arg("-H")
            .arg(format!("unix://{}", self.socket().display()))
            .args(shlex::split(line).unwrap());
        command
    }

    pub(crate) fn run(&self, line: &str) -> CliOutput {
        CliOutput::from_process(&self.command(line).output().unwrap())
    }

    /// Writes the user's `config.json`.
    pub(crate) fn configure(&self, json: &str) {
        std::fs::write(self.dir.path().join("config.json"), json).unwrap();
    }
}

/// The standard output, standard error and exit code of one CLI run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CliOutput {
    pub(crate) out: String,
    pub(crate) err: String,
    pub(crate) code: i32,
}

impl CliOutput {
    pub(crate) fn from_process(output: &Output) -> Self {
        Self {
            out: String::from_utf8(output.stdout.clone()).unwrap(),
            err: String::from_utf8(output.stderr.clone()).unwrap(),
            code: output.status.code().unwrap_or(-1),
        }
    }

    /// The expected result of a successful run.
    pub(crate) fn ok(out: &str) -> Self {
        Self { out: out.to_owned(), err: String::new(), code: 0 }
    }

    /// The expected result of a failed run.
    pub(crate) fn failed(code: i32, err: &str) -> Self {
        Self { out: String::new(), err: format!("{err}\n"), code }
    }
}

fn serve(stream: UnixStream, handler: &Handler, log: &Mutex<Vec<Request>>) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut writer = stream;
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line).unwrap_or(0) == 0 {
            return;
        }
        let mut length = 0;
        loop {
            let mut header = String::new();
            reader.read_line(&mut header).unwrap();
            let header = header.trim().to_ascii_lowercase();
            if header.is_empty() {
                break;
            }
            if let Some(value) = header.strip_prefix("content-length:") {
                length = value.trim().parse().unwrap();
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();
        let (method, rest) = line.split_once(' ').unwrap();
        let target = rest.split(' ').next().unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = path
            .strip_prefix("/v")
            .and_then(|path| path.find('/').map(|at| &path[at..]))
            .unwrap_or(path);
        let request = Request {
            route: format!("{method} {path}"),
            query: query.to_owned(),
            body: serde_json::from_slice(&body).unwrap_or(Value::Null),
            raw_body: body,
        };
        let (status, text) = if path == "/_ping" {
            (200, "OK".to_owned())
        } else {
            log.lock().unwrap().push(request.clone());
            let response = handler(&request);
            response.unwrap_or((404, r#"{"message":"page not found"}"#.to_owned()))
        };
        let length = text.len();
        let text = if method == "HEAD" { "" } else { &text };
        let head = format!(
            "HTTP/1.1 {status} X\r\nApi-Version: 1.50\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n"
        );
        if writer.write_all(format!("{head}{text}").as_bytes()).is_err() {
            return;
        }
    }
}
