//! Users, grants, quotas and the audit log, on two managers and a worker.
//!
//! The API port is on. Each check has its own users and stacks, and removes its services.

mod admission;
mod backups;
mod containers;
mod deploying;
mod isolation;
mod policies;
mod roles;
mod service_accounts;

use anyhow::Result;
use swarm_testkit::Cluster;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::shell;

/// The host that runs the tasks of deployers.
const WORKER: u8 = 3;

const CHECKS: &[Check<Cluster>] = &[
    ("three commands deploy a stack from outside", deploying::three_commands_deploy),
    ("a token deploys through a follower", deploying::token_deploys_through_a_follower),
    ("docker-py and dockerode deploy", deploying::libraries_deploy),
    ("a viewer and an operator stay within their roles", roles::viewer_and_operator_are_limited),
    ("the nodes isolate a restricted stack", isolation::nodes_isolate_a_stack),
    ("a foreign stack is invisible", roles::foreign_stack_is_invisible),
    ("a removal and a rotation end open streams", roles::revocation_ends_streams),
    ("the command in a refusal makes the deploy pass", policies::printed_command_grants),
    (
        "admission lets both clients scale and restart any service",
        admission::operator_scales_any_service,
    ),
    ("admission and the proxy follow the grant of a host", admission::routes_follow_grants),
    ("a quota limits growth only", policies::quota_limits_growth),
    ("the guide passes", deploying::guide_passes),
    ("containers: only an operator enters a task", containers::only_an_operator_enters_a_task),
    (
        "containers: a deployer pins only its own images",
        containers::a_deployer_pins_only_its_own_images,
    ),
    (
        "service accounts: Prometheus discovers its stack from a worker",
        service_accounts::prometheus_discovers_its_stack,
    ),
    (
        "service accounts: a socket has the rights of the label",
        service_accounts::a_socket_has_the_rights_of_the_label,
    ),
    (
        "backups: a dump enters only a task that its author may enter",
        backups::a_dump_needs_the_right_to_enter,
    ),
    (
        "backups: a volume that is a path stays out of reach",
        backups::a_volume_that_is_a_path_stays_out_of_reach,
    ),
    (
        "backups: a reader pauses no writer of another stack",
        backups::a_reader_pauses_no_other_stack,
    ),
    // This check removes a manager, so it is the last.
    ("an election and a restore change no right", policies::election_and_restore_keep_rights),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("access", CheckOrder::Independent, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(2, 1)?;
    // The worker must keep its tasks while a check restarts its agent, however long that takes
    // under load.
    shell::admin(&cluster, "swarm update --api=on --dispatcher-heartbeat 30s")?;
    (1..WORKER).try_for_each(|manager| shell::wait_for_port(&cluster, manager))?;
    Ok(cluster)
}
