//! Relays the passes of a move between two nodes, which need no route to each other.

use super::{
    MessageReader, MessageWriter, ProvenRequest, STALL_TIMEOUT, VolumeStream, list_volumes,
    name_filters,
};
use crate::streams::{
    NodeStreams,
    volumes::orders::{CopyError, CopyOrder, UndoOrder, VolumeCopier},
};
use futures_util::{TryFutureExt as _, future::BoxFuture};
use std::sync::atomic::{AtomicU64, Ordering};
use swarm_protocol::volumes::{Message, VolumeError};
use swarm_types::NodeId;

/// The second pass copies what has changed during the first, which may take hours.
const WARM_PASSES: usize = 2;

impl VolumeCopier for NodeStreams {
    fn find<'a>(
        &'a self,
        node: NodeId,
        names: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<String>, CopyError>> {
        Box::pin(async move {
            let volumes = list_volumes(self, node, &name_filters(names), false).await?;
            Ok(names
                .iter()
                .filter(|name| volumes.iter().any(|volume| volume.name == **name))
                .cloned()
                .collect())
        })
    }

    fn warm_copy<'a>(
        &'a self,
        order: &'a CopyOrder,
        copied_bytes: &'a AtomicU64,
    ) -> BoxFuture<'a, Result<(), CopyError>> {
        Box::pin(async move {
            for _ in 0..WARM_PASSES {
                run_pass(self, order, false, copied_bytes).await?;
            }
            Ok(())
        })
    }

    fn final_copy<'a>(
        &'a self,
        order: &'a CopyOrder,
        copied_bytes: &'a AtomicU64,
    ) -> BoxFuture<'a, Result<(), CopyError>> {
        Box::pin(run_pass(self, order, true, copied_bytes).err_into())
    }

    fn abort<'a>(&'a self, order: &'a UndoOrder) -> BoxFuture<'a, Result<(), CopyError>> {
        Box::pin(async move {
            let mut stream = VolumeStream::open(self, ProvenRequest::undo(order)).await?;
            Ok(stream.reader.wait_for_success().await?)
        })
    }
}

impl From<VolumeError> for CopyError {
    fn from(error: VolumeError) -> Self {
        match error {
            VolumeError::Refused(reason) => Self::Refused(reason),
            VolumeError::Interrupted(reason) => Self::Interrupted(reason),
        }
    }
}

/// Only the target can report a success.
async fn run_pass(
    streams: &NodeStreams,
    order: &CopyOrder,
    is_final: bool,
    copied_bytes: &AtomicU64,
) -> Result<(), VolumeError> {
    let (send, receive) = ProvenRequest::copy_pass(order, is_final);
    let (mut source, mut target) =
        tokio::try_join!(VolumeStream::open(streams, send), VolumeStream::open(streams, receive))?;

    let sent_bytes = AtomicU64::new(0);
    let counters = [&sent_bytes, copied_bytes];
    tokio::select! {
        biased;
        outcome = forward(&mut target.reader, &mut source.writer, &[]) => outcome,
        Err(error) = forward(&mut source.reader, &mut target.writer, &counters) => Err(error),
        () = wait_for_stall(&sent_bytes) => {
            let reason = format!("the copy made no progress for {STALL_TIMEOUT:?}");
            Err(VolumeError::Interrupted(reason))
        }
    }
}

/// Returns the outcome of the sending node. The frames pass unchanged, so newer agents can add
/// fields.
async fn forward(
    from: &mut MessageReader,
    to: &mut MessageWriter,
    byte_counters: &[&AtomicU64],
) -> Result<(), VolumeError> {
    loop {
        let frame = match from.next_frame().await? {
            (Message::Copy(_), frame) => frame,
            (Message::Outcome(outcome), _) => return outcome,
            _ => return Err(VolumeError::unexpected_message()),
        };

        for counter in byte_counters {
            counter.fetch_add(frame.len() as u64, Ordering::Relaxed);
        }
        to.send_frame(frame).await;
    }
}

async fn wait_for_stall(recent_bytes: &AtomicU64) {
    loop {
        tokio::time::sleep(STALL_TIMEOUT).await;
        if recent_bytes.swap(0, Ordering::Relaxed) == 0 {
            return;
        }
    }
}
