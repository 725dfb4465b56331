//! Converts the status messages of BuildKit to lines of text.

use super::protobuf::{fields, has_field, text_field};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use std::{
    collections::{HashMap, HashSet},
    io,
};

// The fields of `moby.buildkit.v1.StatusResponse` and of its parts.
const STATUS_VERTEXES: usize = 1;
const STATUS_LOGS: usize = 3;
const STATUS_WARNINGS: usize = 4;
const DIGEST: usize = 1;
const VERTEX_NAME: usize = 3;
const VERTEX_CACHED: usize = 4;
const VERTEX_STARTED: usize = 5;
const LOG_TEXT: usize = 4;
const WARNING_TEXT: usize = 3;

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
        let status = STANDARD.decode(status).map_err(io::Error::other)?;
        let mut text = String::new();
        for vertex in fields(&status, STATUS_VERTEXES).filter(|vertex| has_field(vertex, VERTEX_STARTED)) {
            for state in [text_field(vertex, VERTEX_NAME).as_str(), if has_field(vertex, VERTEX_CACHED) { "CACHED" } else { "" }] {
                let lines = self.number_lines(vertex, state);
                text.extend(self.printed.insert(lines.clone()).then_some(lines));
            }
        }
        for (list, field) in [(STATUS_LOGS, LOG_TEXT), (STATUS_WARNINGS, WARNING_TEXT)] {
            text.extend(fields(&status, list).map(|entry| self.number_lines(entry, &text_field(entry, field))));
        }
        Ok(text)
    }

    fn number_lines(&mut self, entry: &[u8], text: &str) -> String {
        let next = self.numbers.len() + 1;
        let number = self.numbers.entry(text_field(entry, DIGEST)).or_insert(next);
        Vec::from_iter(text.lines().map(|line| format!("#{number} {line}\n"))).concat()
    }
}
