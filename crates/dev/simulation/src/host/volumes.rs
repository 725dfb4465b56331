//! The local volumes of all hosts, for the one volume that a world has.
//!
//! Each container that mounts it writes at every tick. It must find all earlier writes, so no two nodes ever write, and no copy is partial.

use futures_util::future::BoxFuture;
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, atomic::AtomicU64},
    time::Duration,
};
use swarm_manager::volumes::{CopyError, CopyOrder, VolumeCopier};
use swarm_types::{NodeId, TaskId};

#[derive(Default)]
struct VolumeContents {
    /// The number of writes in the volume of each node.
    writes: BTreeMap<NodeId, u64>,
    /// The newest attempt that each node has installed.
    installed: BTreeMap<NodeId, u64>,
    total_writes: u64,
}

/// Unlike an agent, it copies a volume that is in use.
#[derive(Default)]
pub(crate) struct SimulatedVolumes(Mutex<VolumeContents>);

impl SimulatedVolumes {
    pub(crate) fn write(&self, node: NodeId, task: TaskId) -> Result<(), String> {
        let VolumeContents { writes, total_writes, .. } = &mut *self.contents();
        let own = writes.entry(node).or_default();
        if own != total_writes {
            return Err(format!("task {task} on node {node} finds {own} of {total_writes} writes"));
        }
        *own += 1;
        *total_writes += 1;
        Ok(())
    }

    fn contents(&self) -> MutexGuard<'_, VolumeContents> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

async fn transfer() -> Result<(), CopyError> {
    tokio::time::sleep(Duration::from_millis(rand::random_range(1..500))).await;
    if rand::random_ratio(1, 5) { Err(CopyError::Interrupted("the stream broke".to_owned())) } else { Ok(()) }
}

impl VolumeCopier for SimulatedVolumes {
    fn find<'a>(&'a self, _: NodeId, _: &'a [String]) -> BoxFuture<'a, Result<Vec<String>, CopyError>> {
        Box::pin(async { transfer().await.map(|()| Vec::new()) })
    }

    fn warm_copy<'a>(&'a self, _: &'a CopyOrder, _: &'a AtomicU64) -> BoxFuture<'a, Result<(), CopyError>> {
        Box::pin(transfer())
    }

    fn final_copy<'a>(&'a self, order: &'a CopyOrder, _: &'a AtomicU64) -> BoxFuture<'a, Result<(), CopyError>> {
        let writes = self.contents().writes.get(&order.source).copied().unwrap_or_default();
        Box::pin(async move {
            transfer().await?;
            let mut contents = self.contents();
            if contents.installed.get(&order.target) < Some(&order.attempt) {
                contents.installed.insert(order.target, order.attempt);
                contents.writes.insert(order.target, writes);
            }
            Ok(())
        })
    }

    fn abort<'a>(&'a self, order: &'a CopyOrder) -> BoxFuture<'a, Result<(), CopyError>> {
        let mut contents = self.contents();
        if contents.installed.get(&order.target) == Some(&order.attempt) {
            contents.writes.remove(&order.target);
        }
        Box::pin(transfer())
    }
}
