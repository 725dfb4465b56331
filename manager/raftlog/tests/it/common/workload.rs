//! Runs a child process that writes to a log until it is killed, and checks that the log kept all
//! acknowledged writes.
//!
//! The child is a copy of the test binary. It prints a line before each deletion and after each
//! acknowledgement.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use openraft::storage::RaftLogStorage;
use openraft::{RaftLogReader, Vote};

use super::{Entry, Log, append, bytes_of, close, entry, last_log_id, log_id, open, read_all};

const DIR: &str = "RAFTLOG_WORKLOAD_DIR";
const SEED: &str = "RAFTLOG_WORKLOAD_SEED";
const MIX: &str = "RAFTLOG_WORKLOAD_MIX";

/// The entry sizes that the child writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SizeMix {
    /// Mostly small entries.
    Usual,
    /// Mostly entries of a megabyte.
    Megabytes,
}

/// A small seeded random number generator.
pub(crate) struct SplitMix64(pub(crate) u64);

impl SplitMix64 {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }
}

/// Content that follows from its length and the term and index of the entry.
fn content(term: u64, index: u64, len: u64) -> Vec<u8> {
    let head = format!("{term}.{index}.{len}.");
    let mut rng = SplitMix64(term << 32 ^ index);
    let mut bytes = head.into_bytes();
    while (bytes.len() as u64) < len {
        bytes.extend_from_slice(&rng.below(u64::MAX).to_le_bytes());
    }
    bytes
}

fn is_genuine(entry: &Entry) -> bool {
    let bytes = bytes_of(entry);
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(64)]);
    let mut parts = text.split('.').map(str::parse::<u64>);
    let (Some(Ok(term)), Some(Ok(index)), Some(Ok(len))) =
        (parts.next(), parts.next(), parts.next())
    else {
        return false;
    };
    (term, index) == (entry.log_id.leader_id.term, entry.log_id.index)
        && bytes == content(term, index, len)
}

/// The main function of the child. Does nothing in a normal run of the test binary.
pub(crate) fn run_if_child() {
    let Ok(dir) = std::env::var(DIR) else {
        return;
    };
    let seed = std::env::var(SEED).unwrap().parse().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mix = if std::env::var(MIX).is_ok() { SizeMix::Megabytes } else { SizeMix::Usual };
    runtime.block_on(write_until_killed(Path::new(&dir), seed, mix));
}

fn report(line: std::fmt::Arguments<'_>) {
    let mut stdout = std::io::stdout().lock();
    // Starts with a newline: the test harness may have written half a line.
    writeln!(stdout, "\n@ {line}").unwrap();
    stdout.flush().unwrap();
}

async fn write_until_killed(dir: &Path, seed: u64, mix: SizeMix) {
    let mut log = open(dir).await;
    let mut rng = SplitMix64(seed);
    let last = last_log_id(&mut log).await;
    let mut term = last.map_or(1, |last| last.leader_id.term + 1);
    let mut next = last.map_or(0, |last| last.index + 1);
    loop {
        match rng.below(100) {
            0..4 => {
                let from = next - rng.below(6).min(next);
                let purged = log.last_purged().map_or(0, |purged| purged.index + 1);
                let from = from.max(purged);
                term += 1;
                report(format_args!("truncating {from}"));
                log.truncate_from(from).await.unwrap();
                report(format_args!("truncated {from}"));
                next = from;
            }
            4..7 => {
                let entries = read_all(&mut log).await;
                let kept = if mix == SizeMix::Megabytes { 20 } else { 100 };
                if let Some(entry) = entries.iter().rev().nth(kept) {
                    report(format_args!("purging {}", entry.log_id.index));
                    log.purge(entry.log_id).await.unwrap();
                }
            }
            7..12 => {
                term += 1;
                log.save_vote(&Vote::new(term, 1)).await.unwrap();
                report(format_args!("voted {term}"));
            }
            kind => {
                let count = 1 + rng.below(20);
                let len = match (mix, kind) {
                    (SizeMix::Usual, 12..14) | (SizeMix::Megabytes, 12..70) => 1_000_000,
                    (SizeMix::Usual, 14..20) | (SizeMix::Megabytes, 70..80) => 60_000,
                    _ => 300,
                };
                let count = if len > 100_000 { 1 } else { count };
                let entries = (next..next + count)
                    .map(|index| entry(term, index, content(term, index, len)))
                    .collect();
                append(&mut log, entries).await;
                next += count;
                log.save_committed(Some(log_id(term, next - 1))).await.unwrap();
                report(format_args!("acked {count} {term} {}", next - 1));
            }
        }
    }
}

/// A running child, and the acknowledgements that it reported so far.
pub(crate) struct Workload {
    child: Child,
    lines: BufReader<ChildStdout>,
    expected: ExpectedLog,
}

/// The content that the log must have, according to the child's output.
#[derive(Debug, Default)]
pub(crate) struct ExpectedLog {
    /// Term of every acknowledged entry.
    acked: BTreeMap<u64, u64>,
    /// Entries from here on may be gone.
    truncating: Option<u64>,
    /// Entries up to here may be gone.
    purging: Option<u64>,
    vote_term: u64,
}

impl ExpectedLog {
    pub(crate) async fn from_log(dir: &Path) -> ExpectedLog {
        let mut log = open(dir).await;
        let mut expected = ExpectedLog::default();
        for entry in read_all(&mut log).await {
            expected.acked.insert(entry.log_id.index, entry.log_id.leader_id.term);
        }
        expected.vote_term = vote_term(&mut log).await;
        close(log).await;
        expected
    }

    fn apply_report(&mut self, line: &str) {
        let Some(line) = line.strip_prefix("@ ") else {
            return;
        };
        let (verb, rest) = line.split_once(' ').unwrap();
        let numbers: Vec<u64> = rest.split(' ').map(|n| n.parse().unwrap()).collect();
        match (verb, numbers.as_slice()) {
            ("acked", &[count, term, last]) => {
                for index in last + 1 - count..=last {
                    self.acked.insert(index, term);
                }
            }
            ("truncating", &[from]) => self.truncating = Some(from),
            ("truncated", &[from]) => {
                drop(self.acked.split_off(&from));
                self.truncating = None;
            }
            ("purging", &[upto]) => self.purging = Some(upto),
            ("voted", &[term]) => self.vote_term = term,
            _ => panic!("unknown line {line:?}"),
        }
    }

    /// Checks the log in `dir`. Returns the number of acknowledged entries.
    pub(crate) async fn check(&self, dir: &Path) -> usize {
        let mut log = open(dir).await;
        let entries = read_all(&mut log).await;
        let found: BTreeMap<u64, u64> = entries
            .iter()
            .map(|entry| {
                assert!(is_genuine(entry), "entry {} is altered", entry.log_id);
                (entry.log_id.index, entry.log_id.leader_id.term)
            })
            .collect();
        let may_be_purged = |index| self.purging.is_some_and(|upto| index <= upto);
        let may_be_cut = |index| self.truncating.is_some_and(|from| index >= from);
        for (&index, &term) in &self.acked {
            match found.get(&index) {
                Some(&found_term) => {
                    assert!(
                        found_term == term || may_be_cut(index),
                        "entry {index} was acknowledged in term {term}, found in {found_term}"
                    )
                }
                None => assert!(
                    may_be_purged(index) || may_be_cut(index),
                    "acknowledged entry {index} is lost"
                ),
            }
        }
        assert!(vote_term(&mut log).await >= self.vote_term, "vote is lost");
        close(log).await;
        self.acked.len()
    }
}

async fn vote_term(log: &mut Log) -> u64 {
    let vote = log.read_vote().await.unwrap();
    vote.map_or(0, |vote| vote.leader_id.term)
}

impl Workload {
    /// Starts a copy of this test binary that runs only the test `child`.
    pub(crate) async fn start(dir: &Path, seed: u64, mix: SizeMix) -> Workload {
        let expected = ExpectedLog::from_log(dir).await;
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["child", "--exact", "--nocapture"]).env(DIR, dir).env(SEED, seed.to_string());
        if mix == SizeMix::Megabytes {
            command.env(MIX, "megabytes");
        }
        let mut child = command
            .stdout(Stdio::piped())
            // Keeps the child's I/O errors out of the test output.
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap());
        Workload { child, lines, expected }
    }

    /// Reads `count` reports from the child.
    pub(crate) fn read_reports(&mut self, count: u64) {
        let mut received = 0;
        while received < count {
            let mut line = String::new();
            let bytes = self.lines.read_line(&mut line).unwrap();
            if bytes == 0 {
                let mut stderr = String::new();
                let mut pipe = self.child.stderr.take().unwrap();
                pipe.read_to_string(&mut stderr).unwrap();
                panic!("the child exited unexpectedly:\n{stderr}");
            }
            if line.starts_with('@') {
                received += 1;
            }
            self.expected.apply_report(line.trim_end());
        }
    }

    /// Waits until the child exits. Returns the expected log and the child's stderr.
    pub(crate) fn wait_for_exit(mut self) -> (ExpectedLog, String) {
        let mut stderr = self.child.stderr.take().unwrap();
        let stderr_text = std::thread::spawn(move || {
            let mut text = String::new();
            stderr.read_to_string(&mut text).map(|_| text)
        });
        let expected = self.kill_or_wait(false);
        (expected, stderr_text.join().unwrap().unwrap())
    }

    /// Kills the child and reads its remaining reports.
    pub(crate) fn kill(mut self) -> ExpectedLog {
        self.kill_or_wait(true)
    }

    fn kill_or_wait(&mut self, kill: bool) -> ExpectedLog {
        if kill {
            self.child.kill().unwrap();
            self.child.wait().unwrap();
        }
        let mut line = String::new();
        while self.lines.read_line(&mut line).unwrap() > 0 {
            // The last line may be cut short.
            if line.ends_with('\n') {
                self.expected.apply_report(line.trim_end());
            }
            line.clear();
        }
        self.child.wait().unwrap();
        std::mem::take(&mut self.expected)
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        // Needed only after a failed assertion. Killing an exited child fails harmlessly.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
