//! Decodes the responses of the API.

use crate::error::{CliError, CliResult};
use serde::de::DeserializeOwned;
use swarm_engine_api::decode_response;
use swarm_types::SwarmInfo;

/// The part of `/info` that describes the swarm.
#[derive(serde::Deserialize)]
pub struct SwarmSection {
    #[serde(rename = "Swarm", default)]
    pub swarm: SwarmInfo,
}

pub fn decode<T: DeserializeOwned>(text: &[u8]) -> CliResult<T> {
    decode_response(text).map_err(|e| CliError::new(format!("Error reading JSON: {e}")))
}
