//! Tests what `swarm_state::upgrade` makes of the manager directories in `tests/golden`.

use super::golden::load_state;
use anyhow::Result;
use std::sync::Arc;
use swarm_state::{Batch, Change, Object, Requester, State, upgrade};
use swarm_testkit::GoldenSet;
use swarm_types::{
    Actor, StackPolicyId,
    access::{AuditRecord, StackPolicy},
};

/// Returns the states of the releases from `oldest` on, each with its release.
async fn load_states(oldest: &str) -> Result<Vec<(String, State)>> {
    let mut states = Vec::new();
    for golden in GoldenSet::all()?.iter().filter(|golden| *golden.release() >= *oldest) {
        let dir = tempfile::tempdir()?;
        golden.unpack("manager", dir.path())?;
        let state = load_state(dir.path(), &golden.read_text("unlock-key")?.parse()?).await?;
        states.push((golden.release(), state));
    }

    states.sort_by(|(left, _), (right, _)| left.cmp(right));
    assert_eq!(states[0].0, oldest);
    Ok(states)
}

#[tokio::test]
async fn a_second_conversion_changes_no_golden_state() -> Result<()> {
    for (release, state) in load_states("0.1").await? {
        let mut snapshot = Vec::new();
        state.write_to(&mut snapshot)?;

        let reloaded = State::read_from(&mut snapshot.as_slice())?;

        assert!(reloaded == state, "{release}");
    }
    Ok(())
}

#[tokio::test]
async fn golden_audit_records_of_the_local_socket_belong_to_the_admins() -> Result<()> {
    for (release, state) in load_states("0.1").await? {
        let mut records = state.access().audit_log().after(0);
        records.retain(|record| record.user == "(local)");

        assert!(!records.is_empty(), "{release}");
        assert!(records.iter().all(|record| record.group == AuditRecord::ADMINS), "{release}");
    }
    Ok(())
}

#[tokio::test]
async fn golden_backups_and_restores_are_those_of_an_admin() -> Result<()> {
    for (release, state) in load_states("0.2").await? {
        let run = state.backups().runs().next().expect("a run");
        let restore = state.volumes().moves().find_map(|moving| moving.restore.as_ref());
        let source = state.backups().sources().find(|source| source.name() == "rows");

        assert_eq!(run.requester, Requester::Cluster, "{release}");
        assert_eq!(restore.expect("a restore").requester, Requester::Cluster, "{release}");
        let is_unmeasured = source.expect("a source").usage == upgrade::unmeasured_usage();
        assert_eq!(is_unmeasured, release == "0.2", "{release}");
    }
    Ok(())
}

#[tokio::test]
async fn a_golden_stack_file_without_an_author_is_trusted_only_without_deployers() -> Result<()> {
    let (_, golden) = load_states("0.1").await?.remove(0);
    let id = golden.stacks().named("shop").expect("a stack").revisions.last().expect("one").id;
    let mut old_revision = Arc::clone(golden.stacks().revision(id).expect("a revision"));
    let source = Arc::make_mut(&mut old_revision).source.as_mut().expect("a file");
    assert_eq!(source.author, "");
    source.is_trusted = false;

    for restricted in [false, true] {
        let policy = match golden.access().policy("shop") {
            Some(stored) => StackPolicy::clone(stored),
            None => StackPolicy::new(StackPolicyId::from_random([1; 16]), "shop"),
        };
        let changes = vec![
            Change::update(Object::StackPolicy(Arc::new(StackPolicy { restricted, ..policy }))),
            Change::update(Object::StackRevision(Arc::clone(&old_revision))),
        ];

        let mut snapshot = Vec::new();
        golden.preview_changes(changes.clone()).write_to(&mut snapshot)?;
        let loaded = State::read_from(&mut snapshot.as_slice())?;
        let mut replayed = golden.clone();
        let batch = Batch { by: Actor::Operator, guards: Vec::new(), changes };
        upgrade::apply_entry(&mut replayed, golden.applied() + 1, vec![batch]);

        for state in [loaded, replayed] {
            let source = state.stacks().revision(id).and_then(|own| own.source.as_ref());
            assert_eq!(source.expect("a file").is_trusted, !restricted);
        }
    }
    Ok(())
}
