//! Parses the XML documents and the errors of an S3 service.
//!
//! For example, a proxy responds to a listing with 200 and its maintenance page. That page has no
//! entry, so `object_store` alone would report a repository without snapshots.

use quick_xml::{Reader, events::Event};
use serde::{Deserialize, de::DeserializeOwned};
use std::{io, iter::successors};

/// A proxy may respond with a whole page.
const CAUSE_CHARACTERS_MAX: usize = 300;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ListingPage {
    is_truncated: String,
    next_continuation_token: String,
}

/// Fails unless `object_store` would read the page correctly. It takes a page without a token for
/// the last one.
pub(super) fn check_listing_page(body: &[u8]) -> io::Result<()> {
    let page: ListingPage = parse_document(body, "List")?;

    if page.is_truncated.eq_ignore_ascii_case("true") && page.next_continuation_token.is_empty() {
        return Err(io::Error::other(
            "the service lists only a part of the objects; it must support ListObjectsV2",
        ));
    }
    Ok(())
}

/// The name of the root must contain `subject`. The services differ in the rest of it, as in
/// `VersioningConfiguration` and `GetBucketVersioningResponse`.
pub(super) fn parse_document<T: DeserializeOwned>(body: &[u8], subject: &str) -> io::Result<T> {
    let text = String::from_utf8_lossy(body);
    if !find_root_name(&text).is_some_and(|name| name.contains(subject)) {
        return Err(io::Error::other("the response is not the one of an S3 service"));
    }

    quick_xml::de::from_str(&text).map_err(io::Error::other)
}

fn find_root_name(text: &str) -> Option<String> {
    let mut reader = Reader::from_str(text);
    loop {
        match reader.read_event().ok()? {
            Event::Start(root) | Event::Empty(root) => {
                return Some(root.local_name().as_ref().to_owned());
            }
            Event::Eof => return None,
            _ => {}
        }
    }
}

/// Takes only the code and the message from a response, because the rest may quote the request with
/// its session token.
pub(super) fn root_cause(error: &dyn std::error::Error) -> String {
    let text = successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string();
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let summary = element("Code")
        .map(|code| format!("{} ({code})", element("Message").unwrap_or("the request failed")));

    summary
        .as_ref()
        .unwrap_or(&text)
        .chars()
        .filter(|character| !character.is_control())
        .take(CAUSE_CHARACTERS_MAX)
        .collect()
}
