//! Writes one line of JSON per request to standard output. A slow or full disk loses lines, and
//! never delays a request.

use http::{Request, header};
use serde::Serialize;
use std::{
    io::{self, Write as _},
    net::IpAddr,
    time::Duration,
};
use swarm_metrics::Counter;
use tokio::sync::{mpsc, oneshot};

/// Further lines are dropped and counted.
const QUEUED_LINES_MAX: usize = 4096;
const LINES_PER_WRITE_MAX: usize = 128;
/// Longer values of a client are cut.
const FIELD_BYTES_MAX: usize = 1024;

/// The query is left out, because it often has tokens.
#[derive(Serialize)]
pub(crate) struct RequestFields {
    time: String,
    client: IpAddr,
    method: String,
    host: String,
    path: String,
    protocol: String,
    user_agent: String,
}

impl RequestFields {
    pub(crate) fn new<B>(request: &Request<B>, client: IpAddr) -> Self {
        let cut = |bytes: &[u8]| {
            String::from_utf8_lossy(&bytes[..bytes.len().min(FIELD_BYTES_MAX)]).into_owned()
        };
        let header = |name| {
            request.headers().get(name).map(|value| cut(value.as_bytes())).unwrap_or_default()
        };

        Self {
            time: format!("{:.3}", jiff::Timestamp::now()),
            client,
            method: cut(request.method().as_str().as_bytes()),
            host: match request.uri().host() {
                Some(host) => cut(host.as_bytes()),
                None => header(header::HOST),
            },
            path: cut(request.uri().path().as_bytes()),
            protocol: format!("{:?}", request.version()),
            user_agent: header(header::USER_AGENT),
        }
    }
}

#[derive(Serialize)]
pub(crate) struct AccessRecord<'a> {
    #[serde(flatten)]
    pub request: &'a RequestFields,
    pub route: &'a str,
    pub service: &'a str,
    pub status: u16,
    pub bytes: u64,
    pub seconds: f64,
}

enum LogCommand {
    Write(String),
    /// The thread drops the sender after it has written the earlier lines.
    Flush {
        _written_tx: oneshot::Sender<()>,
    },
}

pub(crate) struct AccessLog {
    commands_tx: mpsc::Sender<LogCommand>,
    pub dropped_lines: Counter,
}

impl AccessLog {
    pub(crate) fn start() -> io::Result<Self> {
        let (commands_tx, commands_rx) = mpsc::channel(QUEUED_LINES_MAX);
        let log = Self { commands_tx, dropped_lines: Counter::default() };

        let dropped_lines = log.dropped_lines.clone();
        std::thread::Builder::new()
            .name("access-log".into())
            .spawn(move || write_lines(commands_rx, &dropped_lines))?;
        Ok(log)
    }

    pub(crate) fn write(&self, record: &AccessRecord<'_>) {
        let line =
            serde_json::to_string(record).expect("the record has only strings as keys") + "\n";
        if self.commands_tx.try_send(LogCommand::Write(line)).is_err() {
            self.dropped_lines.inc();
        }
    }

    /// Waits up to a second until the queued lines are written.
    pub(crate) async fn flush(&self) {
        let (written_tx, written_rx) = oneshot::channel();
        let flushed = async {
            tokio::join!(
                self.commands_tx.send(LogCommand::Flush { _written_tx: written_tx }),
                written_rx
            )
        };

        if tokio::time::timeout(Duration::from_secs(1), flushed).await.is_err() {
            tracing::warn!("could not write the last lines of the access log");
        }
    }
}

/// Writes only whole lines, because two proxies append to the file after a handover.
fn write_lines(mut commands_rx: mpsc::Receiver<LogCommand>, dropped_lines: &Counter) {
    let mut commands = Vec::new();
    while commands_rx.blocking_recv_many(&mut commands, LINES_PER_WRITE_MAX) > 0 {
        let lines = commands.iter().filter_map(|command| match command {
            LogCommand::Write(line) => Some(line.as_str()),
            LogCommand::Flush { .. } => None,
        });
        let text: String = lines.clone().collect();
        if io::stdout().write_all(text.as_bytes()).is_err() {
            dropped_lines.inc_by(lines.count() as u64);
        }

        commands.clear();
    }
}
