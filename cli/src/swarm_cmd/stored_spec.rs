//! Reads the cluster's spec as raw JSON, so that an update keeps the fields that this CLI does not
//! know.

use crate::cli::Cli;
use crate::error::CliResult;
use swarm_types::Version;

pub(super) async fn stored_spec(cli: &Cli) -> CliResult<(Version, serde_json::Value)> {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct StoredSwarm {
        version: Version,
        spec: serde_json::Value,
    }

    let stored: StoredSwarm = cli.api.get("/swarm").await?;
    Ok((stored.version, stored.spec))
}
