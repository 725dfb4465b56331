//! Formats an error and its sources as one line, for logs and responses.

use std::{error::Error, iter::successors};

/// Joins the messages of `error` and its sources, outermost first. Skips a source that the previous
/// message already ends with.
#[must_use]
pub fn chain(error: &dyn Error) -> String {
    let sources = successors(error.source(), |&source| source.source()).map(ToString::to_string);
    sources.fold(error.to_string(), |text, source| {
        if text.ends_with(&source) { text } else { format!("{text}: {source}") }
    })
}

#[cfg(test)]
mod tests {
    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct WriteError(&'static str, #[source] std::io::Error);

    #[test]
    fn every_source_is_printed_once() {
        for message in ["could not write /a", "could not write /a: disk full"] {
            assert_eq!(
                super::chain(&WriteError(message, std::io::Error::other("disk full"))),
                "could not write /a: disk full"
            );
        }
    }
}
