//! Concurrent writes of the Engine API, which the agent passes to its manager in one request.

use serde::{Deserialize, Serialize};

/// A request with the headers that the manager's API reads. An absent header is empty.
#[derive(Serialize, Deserialize)]
pub struct BatchedRequest {
    pub method: String,
    /// The path without a version, and the query.
    pub uri: String,
    pub api_version: String,
    pub content_type: String,
    pub registry_auth: String,
    #[serde(with = "serde_bytes")]
    pub body: Vec<u8>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct BatchedResponse {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    #[serde(with = "serde_bytes")]
    pub body: Vec<u8>,
}
