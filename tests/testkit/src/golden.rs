//! Reads the stored bytes of past releases from `tests/golden`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::output::run;

/// The files that `scripts/golden.sh` recorded for one release.
#[derive(Debug)]
pub struct GoldenSet {
    dir: PathBuf,
}

impl GoldenSet {
    /// Returns the sets of all releases. Fails if there is none.
    pub fn all() -> Result<Vec<Self>> {
        Ok(list_releases("")?.into_iter().map(|dir| Self { dir }).collect())
    }

    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Returns the minor release, as `MAJOR.MINOR`.
    #[must_use]
    pub fn release(&self) -> String {
        self.dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Checks that a JSON file of the agent has content, and that `reencode` keeps all of it, for
    /// all releases.
    pub fn expect_agent_file(
        name: &str,
        reencode: impl Fn(&str) -> serde_json::Result<Value>,
    ) -> Result<()> {
        Self::all()?.iter().try_for_each(|golden| {
            let location = format!("{name} of {}", golden.release());
            let mut command = Command::new("tar");
            command.arg("-xzOf").arg(golden.path("agent.tar.gz")).arg(name);
            let text = run(command)?.ok()?;
            ensure!(!["{}", "[]"].contains(&text.trim()), "{location} is empty");
            expect_subset(
                &serde_json::from_str(&text)?,
                &reencode(&text).context(location.clone())?,
                &location,
            )
        })
    }

    /// Reads a text file without its last line feed.
    pub fn read_text(&self, name: &str) -> Result<String> {
        let path = self.path(name);
        Ok(fs::read_to_string(&path)
            .with_context(|| format!("could not read {}", path.display()))?
            .trim_end()
            .to_owned())
    }

    /// Extracts the state directory of `manager` or `agent`.
    pub fn unpack(&self, program: &str, destination: &Path) -> Result<()> {
        let mut command = Command::new("tar");
        command.arg("-xzf").arg(self.path(&format!("{program}.tar.gz"))).arg("-C").arg(destination);
        run(command)?.ok().map(drop)
    }

    /// Returns the objects of the recorded response to `GET /{kind}`.
    pub fn objects(&self, kind: &str) -> Result<Vec<Value>> {
        Ok(into_list(serde_json::from_str(&self.read_text(&format!("api/{kind}.json"))?)?))
    }

    /// Returns the recorded responses of the endpoints that Docker lacks, by path.
    pub fn extension_responses(&self) -> Result<serde_json::Map<String, Value>> {
        Ok(serde_json::from_str(&self.read_text("api/extensions.json")?)?)
    }

    /// Checks that a response has all recorded fields.
    pub fn expect_extension_response(&self, path: &str, response: &Value) -> Result<()> {
        expect_subset(
            &self.extension_responses()?[path],
            response,
            &format!("{path} of {}", self.release()),
        )
    }

    /// Checks that a response to `GET /{kind}` has the recorded objects. It may have additional
    /// fields, and differ in the `ignored` ones.
    pub fn expect_objects(&self, kind: &str, response: Value, ignored: &[&str]) -> Result<()> {
        let expected = self.objects(kind)?;
        let actual = into_list(response);
        let location = self.path(kind).display().to_string();
        ensure!(
            actual.len() == expected.len(),
            "{location}: {} objects, not {}",
            actual.len(),
            expected.len()
        );
        let id_field = if kind == "networks" { "Id" } else { "ID" };
        for mut object in expected {
            let location = format!("{location}/{}", object[id_field]);
            let actual = actual
                .iter()
                .find(|other| other[id_field] == object[id_field])
                .with_context(|| format!("{location} is missing"))?;
            object
                .as_object_mut()
                .context("not an object")?
                .retain(|field, _| !ignored.contains(&field.as_str()));
            expect_subset(&object, actual, &location)?;
        }
        Ok(())
    }
}

/// Returns the directories of the releases in a folder of `tests/golden`. Fails if there is none.
pub(crate) fn list_releases(folder: &str) -> Result<Vec<PathBuf>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../golden").join(folder);

    let mut releases = Vec::new();
    for entry in fs::read_dir(&root)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(|first: char| first.is_ascii_digit()) {
            releases.push(entry.path());
        }
    }

    ensure!(!releases.is_empty(), "{} has no release", root.display());
    releases.sort();
    Ok(releases)
}

fn into_list(value: Value) -> Vec<Value> {
    match value {
        Value::Array(items) => items,
        single => vec![single],
    }
}

fn expect_subset(expected: &Value, actual: &Value, location: &str) -> Result<()> {
    match (expected, actual) {
        (Value::Object(fields), Value::Object(_)) => fields.iter().try_for_each(|(name, value)| {
            expect_subset(value, &actual[name], &format!("{location}/{name}"))
        }),
        (Value::Array(expected), Value::Array(actual)) if expected.len() == actual.len() => {
            expected
                .iter()
                .zip(actual)
                .try_for_each(|(expected, actual)| expect_subset(expected, actual, location))
        }
        // jq records `0.0` as `0`.
        (Value::Number(expected), Value::Number(actual))
            if expected.as_f64() == actual.as_f64() =>
        {
            Ok(())
        }
        _ => {
            ensure!(expected == actual, "{location} should be {expected}, is {actual}");
            Ok(())
        }
    }
}
