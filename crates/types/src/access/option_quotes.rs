//! The words after which an error may quote the options of a log driver or a volume. Such options
//! often hold passwords, so a client without the right `env` reads no further.

/// The agent puts these words before such a refusal of the engine.
pub const OPTION_QUOTE: &str = "the error may quote a driver option";
