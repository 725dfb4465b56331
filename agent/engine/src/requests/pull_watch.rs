//! Tells a pull that has stalled from one that waits.
//!
//! For example, three large layers of another image hold all download slots of the engine. The pull
//! of a task is then silent for minutes. Its end would start the task with an old image.
//!
//! The classic store says `Waiting` for a layer without a slot. The containerd store says nothing,
//! also for a manifest, and repeats the last count of a download that hangs.

use super::pull::error_in_progress;
use crate::{EngineError, EngineStream, patience::REQUEST_TIMEOUT};
use futures_util::TryStreamExt as _;
use serde_json::Value;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::sleep;

/// The engine reports progress several times a second while it downloads.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(120);

/// What a pull or one of its layers does. The greatest phase of its layers is that of the pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// The engine has named no layer yet.
    Resolving,
    Complete,
    /// The engine has said that the layer has no slot.
    Queued,
    /// The layer has received no bytes so far.
    Requested,
    Downloading,
    Unpacking,
}

/// Follows a pull to its end. After a silence in a phase, `may_hide_queue` tells whether the pull
/// may wait for a slot without saying so.
pub(super) async fn follow_pull<F: Future<Output = bool>>(
    mut lines: EngineStream<String>,
    response_timeout: Duration,
    may_hide_queue: impl Fn(Phase) -> F,
) -> Result<(), EngineError> {
    let mut layers = Layers::default();

    loop {
        let phase = layers.phase();
        let has_progress = tokio::select! {
            biased;
            has_progress = layers.read_progress(&mut lines) => has_progress?,
            silence = until_stalled(phase, response_timeout, may_hide_queue(phase)) => {
                return Err(EngineError::Stalled(silence));
            }
        };
        if !has_progress {
            return Ok(());
        }
    }
}

/// Returns the length of the silence.
async fn until_stalled(
    phase: Phase,
    response_timeout: Duration,
    may_hide_queue: impl Future<Output = bool>,
) -> Duration {
    let time_limit = match phase {
        Phase::Resolving => response_timeout,
        Phase::Requested | Phase::Downloading | Phase::Complete => DOWNLOAD_TIMEOUT,
        // An engine may be silent while it unpacks a layer, however long its disk needs.
        Phase::Queued | Phase::Unpacking => REQUEST_TIMEOUT,
    };
    sleep(time_limit).await;

    let may_lack_slot = matches!(phase, Phase::Resolving | Phase::Requested | Phase::Complete);
    if !may_lack_slot || !may_hide_queue.await {
        return time_limit;
    }

    sleep(REQUEST_TIMEOUT.saturating_sub(time_limit)).await;
    REQUEST_TIMEOUT
}

/// The last line of each layer, by the engine's id.
#[derive(Default)]
struct Layers(BTreeMap<String, (Phase, Value)>);

impl Layers {
    fn phase(&self) -> Phase {
        self.0.values().map(|(phase, _)| *phase).max().unwrap_or(Phase::Resolving)
    }

    /// Reads up to the next line that says something new. Returns false at the end of the pull.
    async fn read_progress(
        &mut self,
        lines: &mut EngineStream<String>,
    ) -> Result<bool, EngineError> {
        while let Some(line) = lines.try_next().await? {
            let line: Value = serde_json::from_str(&line).unwrap_or_default();
            if let Some(error) = error_in_progress(&line) {
                return Err(EngineError::Failed(error.to_owned()));
            }
            if self.record(&line) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns false for a repetition.
    fn record(&mut self, line: &Value) -> bool {
        let id = line["id"].as_str().unwrap_or_default();
        let last_line = self.0.get(id).map(|(_, last_line)| last_line);
        let had_status = last_line.is_some_and(|last| last["status"] == line["status"]);
        let count = |line: &Value| line["progressDetail"]["current"].as_u64();
        if had_status && last_line.and_then(count) == count(line) {
            return false;
        }

        let phase = match line["status"].as_str().unwrap_or_default() {
            "Waiting" => Phase::Queued,
            "Downloading" if had_status => Phase::Downloading,
            // The containerd store also shows the bytes that an earlier pull has left.
            "Pulling fs layer" | "Downloading" => Phase::Requested,
            status if status.starts_with("Retrying") => Phase::Requested,
            "Extracting" => Phase::Unpacking,
            "Already exists" | "Verifying Checksum" | "Download complete" | "Pull complete" => {
                Phase::Complete
            }
            // The line is about the whole image, or comes from a later engine.
            _ => self.0.get(id).map_or(Phase::Resolving, |(phase, _)| *phase),
        };
        self.0.insert(id.to_owned(), (phase, line.clone()));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{StreamExt as _, stream};
    use serde_json::json;
    use std::future::ready;

    const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

    /// Reads a line such as `a:Downloading:7`.
    fn encode_line(text: &str) -> Result<String, EngineError> {
        let mut parts = text.split(':');
        let (id, status) = (parts.next(), parts.next());
        let current = parts.next().map(|count| count.parse::<u64>().unwrap());
        Ok(json!({"id": id, "status": status, "progressDetail": {"current": current}}).to_string())
    }

    /// The engine sends the lines, and then repeats the last one each second.
    async fn find_silence(script: &'static str, may_hide_queue: bool) -> u64 {
        let repetitions = stream::iter(script.split_terminator(',').next_back())
            .flat_map(stream::repeat)
            .then(|line| async move {
                sleep(Duration::from_secs(1)).await;
                line
            });
        let lines = stream::iter(script.split_terminator(',')).chain(repetitions);
        let lines = lines.map(encode_line).chain(stream::pending()).boxed();

        let pull = follow_pull(lines, RESPONSE_TIMEOUT, |_| ready(may_hide_queue));
        match tokio::time::timeout(2 * REQUEST_TIMEOUT, pull).await {
            Ok(Err(EngineError::Stalled(silence))) => silence.as_secs(),
            other => panic!("{script}: {other:?}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pull_that_waits_has_not_stalled_and_one_that_hangs_has() {
        for (script, may_hide_queue, expected_s) in [
            ("", false, 5),
            ("1:Pulling from shop", false, 5),
            ("a:Pulling fs layer", false, 120),
            ("a:Pulling fs layer,a:Waiting", false, 3600),
            ("a:Already exists,b:Waiting,c:Waiting,b:Pull complete", false, 3600),
            ("a:Waiting,b:Waiting,a:Downloading:1", false, 120),
            ("a:Waiting,a:Retrying in 1 second", false, 120),
            ("a:Downloading:1,b:Extracting:1", false, 3600),
            ("a:Downloading:1,b:Extracting:1,b:Pull complete", false, 120),
            ("", true, 3600),
            ("a:Pulling fs layer", true, 3600),
            ("a:Downloading:1", true, 3600),
            ("a:Downloading:1,a:Downloading:2", true, 120),
        ] {
            let silence_s = find_silence(script, may_hide_queue).await;

            assert_eq!(silence_s, expected_s, "{script} {may_hide_queue}");
        }
    }
}
