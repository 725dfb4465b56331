//! Rewrites the requests that dockerd accepts and hyper rejects, before hyper parses them.
//!
//! - Characters such as `"` in the target are percent-encoded.
//! - A query that exceeds hyper's limit moves into [`headers::LONG_QUERY`].
//! - An attach or exec request without an `Upgrade` header becomes a `CONNECT`, the only method
//!   whose `200` releases the connection.
//! - The end of the input is delayed until the response is sent, because `nc` and `socat` close
//!   their sending half after the request.
//!
//! Invariant: only request heads change. After an upgrade or malformed framing, all further bytes
//! pass unchanged.

use super::target::{URI_QUERY_BYTES_MAX, is_raw_stream};
use bytes::Bytes;
use futures_util::stream;
use std::{io, time::Duration};
use swarm_protocol::headers;
use swarm_types::limits::REQUEST_HEAD_BYTES_MAX;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader},
    sync::watch,
};
use tokio_util::{io::StreamReader, sync::CancellationToken};

const READ_BYTES_MAX: u64 = 64 << 10;
const USUAL_HEAD_BYTES: usize = 256;
/// A client that has disconnected looks like one that has only stopped sending. Its request is
/// cancelled after this time.
const HALF_CLOSE_GRACE: Duration = Duration::from_secs(20);

/// The responses of one connection so far.
#[derive(Debug, Default)]
pub struct ResponseProgress {
    pub count: u64,
    pub is_upgraded: bool,
}

/// Returns the rewritten input. Cancels `closing` when the client stops sending while it awaits a
/// response.
pub fn normalize_requests(
    input: impl AsyncRead + Send + Unpin,
    responses_rx: watch::Receiver<ResponseProgress>,
    closing: CancellationToken,
) -> impl AsyncRead + Send + Unpin {
    let input = BufReader::new(input);
    let reader = RequestReader {
        input,
        expected: MessagePart::Head,
        request_count: 0,
        may_upgrade: false,
        responses_rx,
        closing,
    };

    StreamReader::new(Box::pin(stream::try_unfold(reader, |mut reader| async move {
        let bytes = reader.read_part().await?;
        if bytes.is_empty() {
            return Ok::<_, io::Error>(None);
        }
        Ok(Some((Bytes::from(bytes), reader)))
    })))
}

/// The numbers are remaining bytes. Those of a chunk include its line end.
#[derive(Debug, Clone, Copy)]
enum MessagePart {
    Head,
    Body(u64),
    ChunkSize,
    Chunk(u64),
    Trailer,
    Unparsed,
}

impl MessagePart {
    fn following(self, bytes: &[u8]) -> Self {
        let length = bytes.len() as u64;
        match self {
            Self::Head if header_value(bytes, "transfer-encoding").is_some() => Self::ChunkSize,
            Self::Head => match header_value(bytes, "content-length") {
                Some(text) => match parse_number(text, 10) {
                    Some(total) => Self::Body(total).following(&[]),
                    None => Self::Unparsed,
                },
                None => Self::Head,
            },
            Self::Body(rest) if rest > length => Self::Body(rest - length),
            Self::Body(_) => Self::Head,
            Self::ChunkSize => {
                let size_text = bytes.split(|byte| *byte == b';').next();
                match size_text.and_then(|text| parse_number(text, 16)) {
                    Some(0) => Self::Trailer,
                    Some(size) => Self::Chunk(size.saturating_add(2)),
                    None => Self::Unparsed,
                }
            }
            Self::Chunk(rest) if rest > length => Self::Chunk(rest - length),
            Self::Chunk(_) => Self::ChunkSize,
            Self::Trailer if is_empty_line(bytes) => Self::Head,
            Self::Trailer | Self::Unparsed => self,
        }
    }
}

struct RequestReader<R> {
    input: BufReader<R>,
    expected: MessagePart,
    request_count: u64,
    /// The response to the last request decides whether HTTP continues.
    may_upgrade: bool,
    responses_rx: watch::Receiver<ResponseProgress>,
    closing: CancellationToken,
}

impl<R: AsyncRead + Unpin> RequestReader<R> {
    /// Returns no bytes at the end of the input.
    async fn read_part(&mut self) -> io::Result<Vec<u8>> {
        if matches!(self.expected, MessagePart::Head) && std::mem::take(&mut self.may_upgrade) {
            let answered =
                self.responses_rx.wait_for(|responses| responses.count >= self.request_count);
            if answered.await.is_ok_and(|responses| responses.is_upgraded) {
                self.expected = MessagePart::Unparsed;
            }
        }

        // An upgrade can also precede the end of the request's body.
        if self.responses_rx.borrow().is_upgraded {
            self.expected = MessagePart::Unparsed;
        }

        let bytes = match self.expected {
            MessagePart::Head => return self.read_head().await,
            MessagePart::ChunkSize | MessagePart::Trailer => self.read_line().await?,
            MessagePart::Body(rest) | MessagePart::Chunk(rest) => self.read_some(rest).await?,
            MessagePart::Unparsed => self.read_some(READ_BYTES_MAX).await?,
        };
        self.expected = self.expected.following(&bytes);
        Ok(bytes)
    }

    async fn read_head(&mut self) -> io::Result<Vec<u8>> {
        let mut head = self.read_line().await?;
        if head.is_empty() && self.responses_rx.borrow().count < self.request_count {
            // The client has closed its sending half, and may still await its response.
            self.closing.cancel();
            tokio::time::sleep(HALF_CLOSE_GRACE).await;
        }
        if is_empty_line(&head) {
            return Ok(head);
        }

        // An early return leaves the error response to hyper.
        self.expected = MessagePart::Unparsed;
        let fields_start = head.len();
        if head.splitn(3, |byte| *byte == b' ').count() < 3 {
            return Ok(head);
        }

        loop {
            let line_start = head.len();
            if self.append_line(&mut head).await? == 0 {
                return Ok(head);
            }
            if is_empty_line(&head[line_start..]) {
                break;
            }
            // Only this module sets the header. A proxy in front of the socket would not check it.
            if header_value(&head[line_start..], headers::LONG_QUERY).is_some() {
                head.truncate(line_start);
            }
        }

        let (request_line, fields) = head.split_at(fields_start);
        let mut words = request_line.splitn(3, |byte| *byte == b' ');
        let method = words.next().expect("the line has three words");
        let target = words.next().expect("the line has three words");
        let version = words.next().expect("the line has three words");

        let target = encode_target(target);
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let has_upgrade = header_value(fields, "upgrade").is_some();
        let method: &[u8] = if method == b"POST" && !has_upgrade && is_raw_stream(path) {
            b"CONNECT"
        } else {
            method
        };

        self.may_upgrade = has_upgrade || method == b"CONNECT";
        self.request_count += 1;
        self.expected = MessagePart::Head.following(fields);

        let (target, query_field) = if query.len() > URI_QUERY_BYTES_MAX {
            (path, format!("{}: {query}\r\n", headers::LONG_QUERY))
        } else {
            (target.as_str(), String::new())
        };
        Ok([method, b" ", target.as_bytes(), b" ", version, query_field.as_bytes(), fields]
            .concat())
    }

    async fn read_line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::with_capacity(USUAL_HEAD_BYTES);
        self.append_line(&mut line).await?;
        Ok(line)
    }

    /// Returns the length of the line, which ends early when `bytes` reaches the limit of a head.
    async fn append_line(&mut self, bytes: &mut Vec<u8>) -> io::Result<usize> {
        (&mut self.input)
            .take((REQUEST_HEAD_BYTES_MAX - bytes.len()) as u64)
            .read_until(b'\n', bytes)
            .await
    }

    async fn read_some(&mut self, bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(bytes_max.min(READ_BYTES_MAX) as usize);
        (&mut self.input).take(bytes_max).read_buf(&mut bytes).await?;
        Ok(bytes)
    }
}

fn is_empty_line(line: &[u8]) -> bool {
    matches!(line, b"\r\n" | b"\n")
}

fn header_value<'a>(fields: &'a [u8], name: &str) -> Option<&'a [u8]> {
    fields.split(|byte| *byte == b'\n').find_map(|line| {
        let (start, rest) = line.split_at_checked(name.len())?;
        let value = rest.strip_prefix(b":")?;
        start.eq_ignore_ascii_case(name.as_bytes()).then_some(value)
    })
}

fn parse_number(text: &[u8], radix: u32) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(text).ok()?.trim(), radix).ok()
}

fn encode_target(target: &[u8]) -> String {
    let mut text = String::with_capacity(target.len());
    for byte in target {
        match byte {
            b'"' | b'#' | b'<' | b'>' | b'`' | 0x80.. => text.push_str(&format!("%{byte:02X}")),
            _ => text.push(char::from(*byte)),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const TYPED: &str = "GET /a?b=\"é\" HTTP/1.1\r\n\r\n";
    const ENCODED: &str = "GET /a?b=%22%C3%A9%22 HTTP/1.1\r\n\r\n";

    async fn normalize(input: &str, read_bytes: usize) -> String {
        let reads = StreamReader::new(stream::iter(
            input.as_bytes().chunks(read_bytes).map(Ok::<_, io::Error>).collect::<Vec<_>>(),
        ));
        let (_responses_tx, responses_rx) =
            watch::channel(ResponseProgress { count: u64::MAX, is_upgraded: false });
        let mut output = String::new();
        normalize_requests(reads, responses_rx, CancellationToken::new())
            .read_to_string(&mut output)
            .await
            .expect("reads");
        output
    }

    #[tokio::test]
    async fn heads_change_and_bodies_do_not() {
        let length = TYPED.len();
        for unchanged in [
            "\r\n".to_owned(),
            "GET / HTTP/1.0\n\n".to_owned(),
            "GET / HTTP/1.1\r\nUpgrade: h2c\r\nContent-Length: 0\r\n\r\n".to_owned(),
            format!("PUT / HTTP/1.1\r\ncontent-LENGTH: {length}\r\n\r\n{TYPED}"),
            format!(
                "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n\n\r\n{length:x};a=b\r\n{TYPED}\r\n0\r\nA: \" b\r\n\r\n"
            ),
        ] {
            for read_bytes in [1, 7, 1000] {
                assert_eq!(
                    normalize(&[TYPED, &unchanged, TYPED].concat(), read_bytes).await,
                    [ENCODED, &unchanged, ENCODED].concat()
                );
            }
        }
    }

    #[tokio::test]
    async fn malformed_and_oversized_input_passes_unchanged() {
        let oversized =
            format!("GET / HTTP/1.1\r\nA: {}\r\n\r\n", "a".repeat(REQUEST_HEAD_BYTES_MAX));
        for start in ["garbage\n", "PUT / HTTP/1.1\r\nContent-Length: x\r\n\r\n", &oversized] {
            let input = [start, TYPED].concat();
            assert!(normalize(&input, 1000).await == input, "{start:.40}");
        }
    }

    #[tokio::test]
    async fn a_client_cannot_set_the_query_header() {
        let input = format!("GET /a HTTP/1.1\r\n{}: force=1\r\n\r\n", headers::LONG_QUERY);
        assert_eq!(normalize(&input, 1000).await, "GET /a HTTP/1.1\r\n\r\n");
    }
}
