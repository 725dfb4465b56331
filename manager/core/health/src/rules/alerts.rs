//! Lists the channels that do not accept their alerts.

use crate::{Kind, Observations, Problem, Reference, repair::Remedy};

pub(super) fn check_channels(Observations { view, .. }: &Observations<'_>) -> Vec<Problem> {
    if !view.principal.is_cluster_admin() {
        return Vec::new();
    }

    let alerts = view.state.alerts();
    let problems = alerts.channels().filter_map(|channel| {
        let name = &channel.api.name;
        let failure = alerts.log()?.failures.get(&channel.api.id)?;

        let title = format!("The alert channel {name} fails");
        let advice = format!(
            "Repair {}, or run `swarm alert rm {name}` and add the channel with a correct URL.",
            channel.api.host
        );
        Some(Problem::warning(
            Reference::new(Kind::Alert, name, name),
            failure.since,
            title,
            &failure.error,
            &advice,
            Remedy::command(format!("swarm alert rm {name}")),
        ))
    });
    problems.collect()
}
