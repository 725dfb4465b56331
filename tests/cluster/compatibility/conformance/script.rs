//! Parses and runs conformance scripts.
//!
//! `== TITLE` starts a case. Each following line is a step. An indented line continues the previous
//! one, and `#` starts a comment.
//!
//! - `GET PATH`, `DELETE PATH`, `POST PATH JSON`: sends a request and compares the responses. The
//!   path is escaped as needed.
//! - `docker …`: runs a shell command and compares the exit code and both outputs.
//! - `until STEP => TEXT`: repeats the step until its output contains the text. Nothing is
//!   compared.
//! - `let NAME = STEP => POINTER`: stores part of a JSON response as `$NAME` for later steps of the
//!   case.
//! - `otherwise REASON: STEP`: our result differs on purpose, and must differ.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use swarm_testkit::{Request, until};

use super::side::Side;

const UNTIL_TIMEOUT: Duration = Duration::from_secs(60);
/// The API version that both sides support.
const VERSION: &str = "/v1.41";

pub(crate) struct Case {
    pub(crate) title: String,
    pub(crate) steps: Vec<Step>,
}

pub(crate) struct Step {
    /// The source text of the step.
    pub(crate) text: String,
    kind: StepKind,
}

enum StepKind {
    Compare { call: String, must_differ: bool },
    Until { call: String, expected: String },
    Let { name: String, call: String, pointer: String },
}

/// The normalized result of a step.
#[derive(Debug, PartialEq)]
pub(crate) enum StepResult {
    /// Status and body.
    Http(u16, Body),
    /// Exit code, standard output and standard error.
    Command(Option<i32>, Body, String),
    /// The result of `until` and `let`, which are not compared.
    NotCompared,
    /// The step could not run, which aborts the case.
    Failed(String),
}

#[derive(Debug, PartialEq)]
pub(crate) enum Body {
    Json(Value),
    Text(String),
}

impl Step {
    pub(crate) fn must_differ(&self) -> bool {
        matches!(self.kind, StepKind::Compare { must_differ: true, .. })
    }

    /// Whether the step changes nothing, so that it can be repeated.
    pub(crate) fn is_read_only(&self) -> bool {
        const READS: [&str; 7] = ["inspect", "ls", "ps", "info", "version", "services", "logs"];
        let StepKind::Compare { call, .. } = &self.kind else { return false };
        call.starts_with("GET ")
            || call.split_whitespace().take(3).any(|word| READS.contains(&word))
    }

    fn read(text: &str) -> Result<Self> {
        let kind = if let Some(rest) = text.strip_prefix("until ") {
            let (call, expected) =
                rest.rsplit_once(" => ").with_context(|| format!("no \"=>\" in {text}"))?;
            StepKind::Until { call: call.to_owned(), expected: expected.to_owned() }
        } else if let Some(rest) = text.strip_prefix("let ") {
            let (name, rest) =
                rest.split_once(" = ").with_context(|| format!("no \"=\" in {text}"))?;
            let (call, pointer) =
                rest.rsplit_once(" => ").with_context(|| format!("no \"=>\" in {text}"))?;
            StepKind::Let {
                name: name.to_owned(),
                call: call.to_owned(),
                pointer: pointer.to_owned(),
            }
        } else if let Some(rest) = text.strip_prefix("otherwise ") {
            let (_, call) =
                rest.split_once(": ").with_context(|| format!("no reason in {text}"))?;
            StepKind::Compare { call: call.to_owned(), must_differ: true }
        } else {
            StepKind::Compare { call: text.to_owned(), must_differ: false }
        };
        Ok(Self { text: text.to_owned(), kind })
    }
}

impl Case {
    pub(crate) fn read_all(text: &str) -> Result<Vec<Self>> {
        let mut cases: Vec<(String, Vec<String>)> = Vec::new();
        for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
            if let Some(title) = line.strip_prefix("== ") {
                cases.push((title.to_owned(), Vec::new()));
                continue;
            }
            let (_, lines) = cases.last_mut().with_context(|| format!("{line:?} is in no case"))?;
            match lines.last_mut().filter(|_| line.starts_with(char::is_whitespace)) {
                Some(last) => *last = format!("{last} {}", line.trim()),
                None => lines.push(line.to_owned()),
            }
        }
        let case = |(title, lines): (String, Vec<String>)| {
            Ok(Self {
                title,
                steps: lines.iter().map(|line| Step::read(line)).collect::<Result<_>>()?,
            })
        };
        cases.into_iter().map(case).collect()
    }
}

/// The values that `let` steps stored, by name.
pub(crate) type Variables = BTreeMap<String, String>;

/// Runs a step on one side.
pub(crate) fn run(step: &Step, side: &Side, variables: &mut Variables) -> StepResult {
    try_run(step, side, variables).unwrap_or_else(|error| StepResult::Failed(format!("{error:#}")))
}

fn try_run(step: &Step, side: &Side, variables: &mut Variables) -> Result<StepResult> {
    let fill = |text: &str| {
        variables.iter().rev().fold(side.expand_variables(text), |text, (name, value)| {
            text.replace(&format!("${name}"), value)
        })
    };
    match &step.kind {
        StepKind::Compare { call, .. } => Ok(match call_once(&fill(call), side)? {
            RawResult::Http(status, body) => StepResult::Http(status, side.normalize_body(&body)),
            RawResult::Command(code, stdout, stderr) => StepResult::Command(
                code,
                side.normalize_body(&stdout),
                side.normalize_text(&stderr),
            ),
        }),
        StepKind::Until { call, expected } => {
            let call = fill(call);
            let expected = fill(expected);
            until(&call, UNTIL_TIMEOUT, || {
                let text = call_once(&call, side)?.into_text();
                ensure!(text.contains(&expected), "{text} has no {expected}");
                Ok(())
            })?;
            Ok(StepResult::NotCompared)
        }
        StepKind::Let { name, call, pointer } => {
            let text = call_once(&fill(call), side)?.into_text();
            let json: Value =
                serde_json::from_str(&text).with_context(|| format!("not JSON: {text}"))?;
            let value = match json.pointer(pointer) {
                Some(Value::String(value)) => value.clone(),
                Some(value) => value.to_string(),
                None => bail!("no {pointer} in {text}"),
            };
            variables.insert(name.clone(), value);
            Ok(StepResult::NotCompared)
        }
    }
}

enum RawResult {
    Http(u16, String),
    Command(Option<i32>, String, String),
}

impl RawResult {
    fn into_text(self) -> String {
        match self {
            Self::Http(_, body) => body,
            Self::Command(_, stdout, stderr) => stdout + &stderr,
        }
    }
}

fn call_once(call: &str, side: &Side) -> Result<RawResult> {
    let (method, rest) = call.split_once(' ').with_context(|| format!("{call:?} is not a step"))?;
    if !matches!(method, "GET" | "POST" | "DELETE" | "HEAD") {
        let output = side.sh(call)?;
        return Ok(RawResult::Command(output.code(), output.stdout, output.stderr));
    }
    let (path, body) = match rest.split_once(" {").filter(|_| method == "POST") {
        Some((path, body)) => (path, Some(format!("{{{body}"))),
        None => (rest, None),
    };
    let mut request = Request::new(method, &format!("{VERSION}{}", escape_path(path)));
    if let Some(body) = body {
        request = request.raw_body("application/json", body.into_bytes());
    }
    let response = side.api(&request)?;
    Ok(RawResult::Http(response.status, response.text()))
}

fn escape_path(path: &str) -> String {
    let mut escaped = String::new();
    for c in path.chars() {
        if matches!(c, '{' | '}' | '"' | '[' | ']' | ' ') {
            escaped.push_str(&format!("%{:02X}", u32::from(c)));
        } else {
            escaped.push(c);
        }
    }
    escaped
}
