//! Log lines on standard error.

use crate::config::{LogFormat, LogLevel};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{filter::Targets, layer::SubscriberExt, util::SubscriberInitExt};

/// Libraries that talk much at levels that matter for us.
const NOISY_CRATES: &str = "hyper=info,h2=info,rustls=info,sled=info,tower=info,bollard=info,boringtun=off";

/// Sends log lines of at least this severity to standard error. A second call changes nothing.
pub(super) fn init(level: LogLevel, format: LogFormat) {
    let filter = match level {
        LogLevel::Trace | LogLevel::Debug => format!("{},{NOISY_CRATES}", level.as_str()),
        // A session of a tunnel that nobody needs any more is an error to its library.
        _ => format!("{},boringtun=off", level.as_str()),
    };
    let filter: Targets = filter.parse().expect("levels and crate names are constants");
    let subscriber = tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE).with_writer(std::io::stderr);
    let set = match format {
        LogFormat::Text => subscriber.with_ansi(false).finish().with(filter).try_init(),
        LogFormat::Json => subscriber.json().flatten_event(true).finish().with(filter).try_init(),
    };
    if set.is_err() {
        tracing::debug!("logging was set up before");
    }
}
