//! The words after which an error may quote the options of a log driver or a volume. Such options
//! often hold passwords, so a client without the right `env` reads no further.

/// The agent's words before a refusal that has none of the engine's words below.
pub const OPTION_QUOTE: &str = "the error may quote a driver option";
/// The engine's words before the options of a local volume.
pub const VOLUME_MOUNT_FAILURE: &str = "failed to mount local volume";
/// The engine's words before the options of a log driver.
pub const LOG_DRIVER_FAILURE: &str = "failed to initialize logging driver";
