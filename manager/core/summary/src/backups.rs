//! Pages the data with and without backups.

use crate::{Inputs, NaturalOrder, Page, Parameters, SummaryError};
use serde::Serialize;
use swarm_health::list_backups;
use swarm_types::backups::status::{BackupListing, BackupSettingsStatus, BackupSourceStatus};

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupPage {
    #[serde(flatten)]
    page: Page<BackupSourceStatus>,
    /// Null if backups were never enabled.
    settings: Option<BackupSettingsStatus>,
}

pub fn list(inputs: &Inputs<'_>, parameters: &Parameters) -> Result<BackupPage, SummaryError> {
    let sort_key = parameters.sort_key(&["name", "state"])?;
    let BackupListing { settings, sources } = list_backups(inputs.view, None, inputs.now);

    let rows = sources.iter().filter(|row| parameters.matches(&row.source.name, "")).enumerate();
    let page = parameters.sorted_page(rows, |&(index, row)| {
        (
            (sort_key == "state").then_some(row.condition),
            row.source.kind,
            NaturalOrder(&row.source.name),
            index,
        )
    });

    Ok(BackupPage { page: page.map(|(_, row)| row.clone()), settings })
}
