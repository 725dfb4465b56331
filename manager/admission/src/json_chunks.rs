//! Encodes a JSON array piece by piece.

use serde::Serialize;

/// A chunk ends with the first item that reaches this size. Encoding it takes less than a
/// millisecond.
const CHUNK_BYTES: usize = 64 << 10;

/// Yields at least one chunk. Together the chunks are the array and a line end.
pub(crate) struct JsonChunks<I> {
    /// `None` after the last chunk.
    items: Option<I>,
    has_items: bool,
}

impl<I> JsonChunks<I> {
    pub(crate) fn new(items: I) -> Self {
        Self { items: Some(items), has_items: false }
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.items.is_none()
    }
}

impl<I: Iterator<Item: Serialize>> Iterator for JsonChunks<I> {
    type Item = serde_json::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut items = self.items.take()?;
        let mut chunk = if self.has_items { Vec::new() } else { vec![b'['] };

        while chunk.len() < CHUNK_BYTES {
            let Some(item) = items.next() else {
                chunk.extend_from_slice(b"]\n");
                return Some(Ok(chunk));
            };

            if std::mem::replace(&mut self.has_items, true) {
                chunk.push(b',');
            }
            if let Err(error) = serde_json::to_writer(&mut chunk, &item) {
                return Some(Err(error));
            }
        }

        self.items = Some(items);
        Some(Ok(chunk))
    }
}

#[cfg(test)]
mod tests {
    use crate::status::json_list;
    use http_body_util::BodyExt;
    use hyper::body::Body;

    #[tokio::test]
    async fn a_list_has_the_bytes_of_the_whole_array_and_only_a_long_one_is_streamed() {
        for (count, is_streamed) in
            [(0, false), (1, false), (3, false), (4, true), (5, true), (8, true), (30, true)]
        {
            let items = vec!["x".repeat(super::CHUNK_BYTES / 4); count];
            let expected = serde_json::to_string(&items).unwrap() + "\n";
            let body = json_list(items.into_iter()).unwrap().into_body();
            assert_eq!(body.size_hint().exact().is_none(), is_streamed, "{count} items");
            assert!(body.collect().await.unwrap().to_bytes() == expected, "{count} items");
        }
    }
}
