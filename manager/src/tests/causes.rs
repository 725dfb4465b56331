//! The tasks that earlier releases have stored get their causes.

use super::golden::load_state;
use anyhow::Result;
use swarm_testkit::GoldenSet;
use swarm_types::{CauseKind, causes::Filter};

#[tokio::test]
async fn each_error_of_a_golden_task_gets_its_kind() -> Result<()> {
    for golden in GoldenSet::all()? {
        let dir = tempfile::tempdir()?;
        golden.unpack("manager", dir.path())?;

        let state = load_state(dir.path(), &golden.read_text("unlock-key")?.parse()?).await?;

        let with_error = state.tasks().filter(|task| !task.status.err.is_empty());
        let kinds = Vec::from_iter(with_error.map(|task| task.status.cause_kind().cloned()));
        assert!(!kinds.contains(&None), "{}: {kinds:?}", golden.release());
        for expected in [
            CauseKind::Exit { code: 1, detail: String::new() },
            CauseKind::NoNode { filters: vec![Filter::Resource] },
            CauseKind::NoNode { filters: vec![Filter::Constraint] },
        ] {
            assert!(kinds.contains(&Some(expected)), "{}: {kinds:?}", golden.release());
        }
    }
    Ok(())
}
