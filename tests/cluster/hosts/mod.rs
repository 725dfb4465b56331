//! Commands that reach the hosts over SSH.

mod add;
pub(crate) mod adoption;
mod laptop;
mod maintenance;
pub(crate) mod single_host;
mod tutorial;

use swarm_testkit::Cluster;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const CHECKS: &[Check<Cluster>] = &[
    ("add reports the problems of all hosts and changes none", add::all_problems_are_reported),
    ("a login that has prompted survives Ctrl-C", add::prompted_login_survives_an_interrupt),
    ("add creates three managers and a context", add::three_hosts_form_a_swarm),
    ("a second add changes nothing", add::second_run_changes_nothing),
    ("add refuses another swarm and a foreign context", add::other_swarms_are_refused),
    (
        "an installation survives a killed client, and the next add joins the host",
        add::interrupted_installation_continues,
    ),
    (
        "maintenance refuses a wrong destination and the last manager",
        maintenance::only_the_right_host_is_touched,
    ),
    ("rm refuses to strand a volume, and moves it on request", maintenance::removal_keeps_the_data),
    (
        "rm keeps the quorum, and removes a lost manager and that of the context",
        maintenance::removal_keeps_the_quorum_and_the_context,
    ),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenarios = vec![Scenario::new(
        "hosts",
        CheckOrder::Sequence,
        || Cluster::up(4).and_then(|cluster| cluster.start_sshd().map(|()| cluster)),
        CHECKS,
    )];
    scenarios.extend(tutorial::scenario());
    scenarios
}
