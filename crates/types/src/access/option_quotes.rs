//! Marks an error that quotes the options of a log driver or a volume, which often hold passwords.
//!
//! For example, the engine refuses `syslog-address=tcp://me:hunter2@host:x` with `parse
//! "tcp://me:hunter2@host:x": invalid port`. The agent puts [`OPTION_QUOTE`] before that text. A
//! client without the right `env` reads no further, also where an update repeats the error.

use crate::TaskSpec;
use std::collections::BTreeSet;

/// The agent's words before an error that repeats a part of an option.
pub const OPTION_QUOTE: &str = "the error may quote a driver option";
/// The engine's words before the options of a local volume.
pub const VOLUME_MOUNT_FAILURE: &str = "failed to mount local volume";
/// The engine's words before the options of a log driver.
pub const LOG_DRIVER_FAILURE: &str = "failed to initialize logging driver";

/// Shorter words, such as `tcp` and `1m`, occur in errors by chance.
const WORD_BYTES_MIN: usize = 4;

/// Whether the error shares a word with the value of an option, and has none of the marks above. It
/// compares words, because a driver may quote only a part, such as the path of a URL.
#[must_use]
pub fn has_unmarked_option(error: &str, template: &TaskSpec) -> bool {
    let marks = [OPTION_QUOTE, VOLUME_MOUNT_FAILURE, LOG_DRIVER_FAILURE];
    let first_mark = marks.iter().filter_map(|mark| error.find(mark)).min();
    let unmarked = &error[..first_mark.unwrap_or(error.len())];
    let words = BTreeSet::from_iter(split_words(unmarked));

    let mounts = template.container_spec.iter().flat_map(|container| &container.mounts);
    let volume_drivers =
        mounts.filter_map(|mount| mount.volume_options.as_ref()?.driver_config.as_ref());
    let drivers = template.log_driver.iter().chain(volume_drivers);
    let values = drivers.flat_map(|driver| driver.options.values());

    values.flat_map(|value| split_words(value)).any(|word| words.contains(word))
}

fn split_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric()).filter(|word| word.len() >= WORD_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_error_needs_a_mark_before_each_part_of_an_option() {
        let volume = json!({"DriverConfig": {"Options": {"size": "hunter2"}}});
        let template = serde_json::from_value(json!({
            "LogDriver": {"Options": {"syslog-address": "unix:///run/swordfish", "max-size": "1m"}},
            "ContainerSpec": {"Mounts": [{"VolumeOptions": volume}]},
        }))
        .unwrap();

        for (error, expected) in [
            ("stat /run/swordfish: no such file", true),
            ("create data: invalid size: 'hunter2'", true),
            ("hunter2: failed to mount local volume", true),
            ("failed to mount local volume: size=hunter2", false),
            ("the error may quote a driver option: invalid size: 'hunter2'", false),
            ("port is already allocated for 1m", false),
        ] {
            assert_eq!(has_unmarked_option(error, &template), expected, "{error}");
        }
    }
}
