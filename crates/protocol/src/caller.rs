//! Names the client on whose behalf a request runs.

use std::sync::Arc;

/// The subject of a certificate may be longer. The rest is cut off in the header.
const HEADER_CHARS_MAX: usize = 256;

/// The client of a request to the Engine API, as the listener of an agent has identified it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    name: Arc<str>,
}

impl Caller {
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self { name: name.into() }
    }

    /// Reads [`CALLER`](crate::headers::CALLER). The header is absent if root uses the manager's socket directly.
    #[must_use]
    pub fn from_header(text: &str) -> Self {
        Self::new(if text.is_empty() { "a local process" } else { text })
    }

    /// Returns `uid 1000` for a Unix socket, the address for TCP, and `SUBJECT at ADDRESS` for a client with a certificate.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the name in printable ASCII, with all other characters escaped.
    #[must_use]
    pub fn to_header(&self) -> String {
        self.name.escape_default().take(HEADER_CHARS_MAX).collect()
    }
}
