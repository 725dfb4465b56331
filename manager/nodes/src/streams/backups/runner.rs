//! Runs the backups and the restores that the controllers order.

use super::transfer::{NodeStep, run_process, serve_transfer, wait_for_step};
use crate::streams::{
    NodeStreams,
    backups::{
        BackupFuture, BackupOrder, BackupRunner, DataOrder, RepositoryOrder, RestoreOrder,
        VolumeRestorer, label_state_backup, write_state_backup,
    },
    volumes::{ProvenRequest, VolumeStream, confirm_volumes},
};
use futures_util::TryFutureExt as _;
use std::{
    io::{BufWriter, Write as _},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use swarm_backup_job::{
    Access, BackupProcess, Operation, Progress, Report, Repository, Snapshot, Transfer,
};
use swarm_protocol::volumes::{CHUNK_BYTES, VolumeError};
use swarm_state::{SavedImage, State};
use swarm_types::Timestamp;
use tokio::time::{Instant, timeout};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// A node reads the description of a snapshot, and then its data.
const TRANSFERS_PER_RESTORE: usize = 2;

impl BackupRunner for NodeStreams {
    fn save_data<'a>(&'a self, order: &'a BackupOrder) -> BackupFuture<'a, Vec<Snapshot>> {
        Box::pin(async move {
            let frozen = Vec::from_iter(order.data.iter().filter(|data| data.dump.is_none()));
            let mut snapshots = match &order.freeze {
                Some(freeze) => {
                    save_from_node(self, order, ProvenRequest::back_up(freeze, &frozen), &frozen)
                        .await?
                }
                None => Vec::new(),
            };

            // A restore recognizes the snapshots of one order by their equal time.
            let time = snapshots.first().map_or(order.time, |frozen| frozen.time);
            let order = &BackupOrder { time, ..order.clone() };

            for (index, data) in order.data.iter().enumerate() {
                let Some(dump) = &data.dump else { continue };
                confirm_volumes(self, dump.entry()).await?;

                let request = ProvenRequest::dump(dump, data);
                let snapshot = save_from_node(self, order, request, &[data]).await?.remove(0);
                snapshots.insert(index, snapshot);
            }

            Ok(snapshots)
        })
    }

    fn save_images<'a>(
        &'a self,
        order: &'a RepositoryOrder,
        time: Timestamp,
    ) -> BackupFuture<'a, (Snapshot, Vec<SavedImage>)> {
        Box::pin(async move {
            let done_bytes = AtomicU64::new(0);
            let report = || {
                order
                    .progress_tx
                    .send_modify(|progress| progress.done_bytes = done_bytes.load(Relaxed))
            };

            let backup = self.back_up_images(order.repository.clone(), time, &done_bytes);
            Ok(report_during(backup, report).await?)
        })
    }

    fn save_state<'a>(
        &'a self,
        order: &'a RepositoryOrder,
        state: State,
        time: Timestamp,
    ) -> BackupFuture<'a, Snapshot> {
        let transfer =
            Transfer::SaveStream { name: "state".to_owned(), labels: label_state_backup(&state) };
        let operation = Operation::Local(
            Access::Append { time, hostname: String::new(), limit: None, preloaded_bytes: 0 },
            transfer,
        );
        let write_state = move |process: &mut BackupProcess| {
            let mut output = BufWriter::with_capacity(CHUNK_BYTES, process);
            write_state_backup(&state, time, &mut output).and_then(|()| output.flush())
        };

        Box::pin(async move {
            Ok(run_process(self, order, operation, None, write_state).await?.into_snapshot()?)
        })
    }

    fn maintain<'a>(
        &'a self,
        order: &'a RepositoryOrder,
        operation: Operation,
    ) -> BackupFuture<'a, Report> {
        Box::pin(run_process(self, order, operation, None, |_| Ok(())).err_into())
    }
}

async fn save_from_node(
    streams: &NodeStreams,
    order: &BackupOrder,
    request: ProvenRequest,
    data: &[&DataOrder],
) -> Result<Vec<Snapshot>, VolumeError> {
    let started_at = Instant::now();
    let mut stream = VolumeStream::open(streams, request).await?;
    let mut step = wait_for_step(&mut stream.reader).await?;

    let mut time = order.time;
    let mut preloaded = vec![0; data.len()];
    for (data, preloaded_bytes) in data.iter().zip(&mut preloaded) {
        // A dump has no preload.
        if step != NodeStep::Preload {
            break;
        }

        let access = Access::Preload { limit: data.growth_limit() };
        *preloaded_bytes =
            serve_transfer(streams, &mut stream, &data.destination, access).await?.added_bytes;
        data.charge_budget(*preloaded_bytes);

        // A preload may take hours, and a restore to a time within them must not get later data.
        time = order.time.after(started_at.elapsed());

        // The frozen copy counts no bytes, so it needs the time limit of a start.
        data.destination.progress_tx.send_replace(Progress::default());
        step = wait_for_step(&mut stream.reader).await?;
    }

    let mut snapshots = Vec::new();
    for (data, preloaded_bytes) in data.iter().zip(preloaded) {
        if step != NodeStep::Transfer {
            return Err(VolumeError::unexpected_message());
        }

        let access = Access::Append {
            time,
            hostname: order.hostname.clone(),
            limit: data.growth_limit(),
            preloaded_bytes,
        };
        let snapshot = serve_transfer(streams, &mut stream, &data.destination, access).await?;
        data.charge_budget(snapshot.added_bytes.saturating_sub(preloaded_bytes));
        snapshots.push(snapshot);

        step = wait_for_step(&mut stream.reader).await?;
    }

    if step == NodeStep::End { Ok(snapshots) } else { Err(VolumeError::unexpected_message()) }
}

impl VolumeRestorer for NodeStreams {
    fn stage_snapshot<'a>(
        &'a self,
        order: &'a RestoreOrder,
        copied_bytes: &'a AtomicU64,
    ) -> BackupFuture<'a, ()> {
        Box::pin(restore_on_node(self, order, false, copied_bytes).err_into())
    }

    fn install_snapshot<'a>(&'a self, order: &'a RestoreOrder) -> BackupFuture<'a, ()> {
        Box::pin(async move { Ok(restore_on_node(self, order, true, &AtomicU64::new(0)).await?) })
    }
}

/// The node asks for the snapshot only if it has not staged it.
async fn restore_on_node(
    streams: &NodeStreams,
    order: &RestoreOrder,
    is_final: bool,
    copied_bytes: &AtomicU64,
) -> Result<(), VolumeError> {
    let mut stream = VolumeStream::open(streams, ProvenRequest::restore(order, is_final)).await?;
    let earlier_bytes = copied_bytes.load(Relaxed);

    for _ in 0..TRANSFERS_PER_RESTORE {
        match wait_for_step(&mut stream.reader).await? {
            NodeStep::Transfer => {}
            NodeStep::End => return Ok(()),
            NodeStep::Preload => return Err(VolumeError::unexpected_message()),
        }

        let source = RepositoryOrder {
            repository: find_repository(&streams.store.state(), order)?,
            progress_tx: Arc::default(),
        };
        let access = Access::Read { snapshot: order.snapshot.clone() };
        let transfer = serve_transfer(streams, &mut stream, &source, access);
        let report = || {
            let done_bytes = source.progress_tx.borrow().done_bytes.min(order.bytes);
            copied_bytes.store(earlier_bytes + done_bytes, Relaxed);
        };
        report_during(transfer, report)
            .await
            .inspect_err(|_| copied_bytes.store(earlier_bytes, Relaxed))?;
    }

    copied_bytes.store(earlier_bytes + order.bytes, Relaxed);
    stream.reader.wait_for_success().await
}

fn find_repository(state: &State, order: &RestoreOrder) -> Result<Repository, VolumeError> {
    let settings = state
        .backups()
        .settings()
        .ok_or_else(|| VolumeError::Refused("backups are not enabled".to_owned()))?;
    Ok(Repository {
        target: settings.target.clone(),
        key: settings.key.clone(),
        path: order.repository.clone(),
        is_read_only: true,
        epoch: None,
    })
}

async fn report_during<T>(work: impl Future<Output = T>, report: impl Fn()) -> T {
    let mut work = pin!(work);
    loop {
        match timeout(PROGRESS_INTERVAL, &mut work).await {
            Ok(outcome) => return outcome,
            Err(_) => report(),
        }
    }
}
