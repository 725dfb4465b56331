//! Tests when `swarm backup enable` takes a backup.

use super::*;

/// Returns the backups that the request causes.
fn enable(leader: &mut Leader, url: &str) -> String {
    let stored = leader.repositories.get("state").into_iter().flatten();
    let listed = match url {
        "s3://empty" => Vec::new(),
        _ => Vec::from_iter(stored.map(|snapshot| snapshot.id.clone())),
    };

    let world = &mut leader.world;
    let settings = settings(url, "last=9");
    let run = backups::plan_first_run(&world.state, &settings, &listed, world.now, &mut world.ids);
    let mut changes = backups::enable(&world.state, settings, &listed, world.now)
        .expect("the target is not foreign");
    changes.extend(run.into_iter().flat_map(|(_, changes)| changes));
    world.commit(Actor::Operator, changes);

    leader.work_after(1)
}

#[test]
fn only_a_change_of_complete_backups_takes_none() {
    let mut leader = Leader::new(database(), "last=9");

    leader.failing = "save data";
    assert_eq!(enable(&mut leader, "s3://a"), "data, state");
    leader.failing = "";
    assert_eq!(enable(&mut leader, "s3://a"), "data, state");
    assert_eq!(enable(&mut leader, "s3://a"), "");

    let world = &mut leader.world;
    world.commit(Actor::Operator, backups::disable(&world.state, world.now).unwrap());
    assert_eq!(enable(&mut leader, "s3://a"), "data, state");
    assert_eq!(enable(&mut leader, "s3://copy"), "data, state");
    assert_eq!(enable(&mut leader, "s3://empty"), "data, state");
    assert_eq!(leader.source("data").snapshots.len(), 1);
}
