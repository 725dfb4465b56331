//! Sets up logging to standard error.

use serde::Deserialize;
use swarm_logging::RepeatFilter;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{filter::Targets, layer::SubscriberExt, util::SubscriberInitExt};

const NOISY_CRATES: &str = "hyper=info,h2=info,rustls=info,sled=info,tower=info,boringtun=off";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Failures only.
    Error,
    /// Also problems that need an operator's attention.
    #[value(alias = "warning")]
    #[serde(alias = "warning")]
    Warn,
    /// Also membership and task changes.
    #[default]
    Info,
    /// Also single steps.
    Debug,
    /// Everything.
    Trace,
}

impl LogLevel {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable lines.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
        }
    }
}

/// A second call has no effect.
pub fn init(level: LogLevel, format: LogFormat) {
    let filter = match level {
        LogLevel::Trace | LogLevel::Debug => format!("{},{NOISY_CRATES}", level.as_str()),
        // boringtun logs the expiry of an unused tunnel session as an error.
        _ => format!("{},boringtun=off", level.as_str()),
    };
    let filter: Targets = filter.parse().expect("levels and crate names are constants");

    // A report of a failed write would panic while the disk is full.
    let subscriber = tracing_subscriber::fmt()
        .log_internal_errors(false)
        .with_max_level(LevelFilter::TRACE)
        .with_writer(std::io::stderr);
    let set = match format {
        LogFormat::Text => subscriber
            .with_ansi(false)
            .finish()
            .with(RepeatFilter::default())
            .with(filter)
            .try_init(),
        LogFormat::Json => subscriber
            .json()
            .flatten_event(true)
            .finish()
            .with(RepeatFilter::default())
            .with(filter)
            .try_init(),
    };
    if set.is_err() {
        tracing::debug!("logging is already initialized");
    }
}
