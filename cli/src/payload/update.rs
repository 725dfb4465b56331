//! `secret update` and `config update`.

use super::{create::read_data, kind::PayloadKind, versions::VersionList};
use crate::cli::Cli;
use crate::command_line::{Invocation, PositionalArgs};
use crate::error::CliResult;
use crate::output::print_line;
use crate::query::escape;
use swarm_types::{PayloadObject, PayloadSpec};

/// Prints the current version. It does not wait for the services.
pub(super) async fn run(kind: PayloadKind, args: &PositionalArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let [name, file] = args.args.as_slice() else { return Err(invocation.wrong_args("requires 2 arguments")) };
    let data = read_data(kind, file)?.into();
    let PayloadObject::<String> { id, version, spec, .. } = cli.api.get(&format!("{}/{}", kind.path(), escape(name))).await?;
    let before = VersionList::fetch(kind, cli).await?.current(&id);
    let spec = PayloadSpec { data, ..spec };
    cli.api.post_empty(&format!("{}/{id}/update?version={}&follow=true", kind.path(), version.index), Some(&spec)).await?;
    let after = VersionList::fetch(kind, cli).await?.current(&id);
    print_line(&format!("{} is {} at version {after}", spec.name, if after == before { "unchanged" } else { "now" }))
}
