//! Converts the status messages of BuildKit to lines of text.

use super::messages::BuildStatus;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::Message as _;
use std::{
    collections::{HashMap, HashSet},
    io,
};

/// Numbers the steps, because they run concurrently.
#[derive(Default)]
pub(super) struct BuildProgress {
    /// By the digest of a step.
    numbers: HashMap<String, usize>,
    /// BuildKit repeats a step with each change of its state.
    printed: HashSet<String>,
}

impl BuildProgress {
    /// Returns the new lines of a status in base64.
    pub(super) fn describe(&mut self, status: &str) -> io::Result<String> {
        let status = BuildStatus::decode(&*STANDARD.decode(status).map_err(io::Error::other)?)?;

        let mut text = String::new();
        for vertex in status.vertexes.iter().filter(|vertex| vertex.started.is_some()) {
            for state in [&vertex.name[..], if vertex.cached { b"CACHED" } else { b"" }] {
                let lines = self.number_lines(&vertex.digest, state);
                if self.printed.insert(lines.clone()) {
                    text.push_str(&lines);
                }
            }
        }

        text.extend(status.logs.iter().map(|log| self.number_lines(&log.vertex, &log.text)));
        text.extend(
            status.warnings.iter().map(|warning| self.number_lines(&warning.vertex, &warning.text)),
        );
        Ok(text)
    }

    fn number_lines(&mut self, vertex: &str, text: &[u8]) -> String {
        let next = self.numbers.len() + 1;
        let number = self.numbers.entry(vertex.to_owned()).or_insert(next);

        Vec::from_iter(
            String::from_utf8_lossy(text).lines().map(|line| format!("#{number} {line}\n")),
        )
        .concat()
    }
}
