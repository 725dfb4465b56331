//! Tests when the wait for the restore of a volume ends.

use crate::support::cluster::id;
use crate::support::scripted::{ScriptedCluster, list_verdict_queries, success, verdict};
use serde_json::json;

#[test]
fn a_restore_waits_for_the_task_of_a_global_service_on_its_node() {
    const FAILURE: &str = "the data of data is back on h2, but not all of its tasks run: \
        web does not work: a task failed 3 times\n";

    for (last, error, code) in [
        (success("done"), "", 0),
        (verdict("failed", "crashing", "a task failed 3 times"), FAILURE, 1),
    ] {
        let started = json!({
            "ID": id('m'), "Volumes": ["data"], "Source": "h2", "Target": "h2",
            "Phase": "completed", "Error": "", "CopiedBytes": 0,
            "StartedAt": "2024-01-02T00:00:00Z",
            "GlobalUses": [{"Service": "web", "NodeID": id('y')}],
        });
        let mut cluster =
            ScriptedCluster::with_verdicts(&[verdict("updating", "starting", ""), last]);
        cluster.extra = vec![("/volumes/data/restore".to_owned(), started)];
        let daemon = cluster.serve();

        let run = daemon.run("volume restore --from h2 data");

        assert_eq!((run.err.as_str(), run.code), (error, code));
        assert_eq!(list_verdict_queries(&daemon), vec![format!("node={}", id('y')); 2]);
    }
}
