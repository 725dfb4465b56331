//! Follows the requests of an HTTP/1 connection before hyper parses them, for the two cases that
//! hyper decides differently.
//!
//! - hyper drops a `Content-Length` beside a `Transfer-Encoding`. The scanner makes such a head
//!   invalid, so that hyper responds with 400.
//! - hyper rejects `"`, `<` and `>` in a query, which some clients send. The scanner
//!   percent-encodes them.
//!
//! Only hyper decides where a request ends, and the proxy frames each request anew. The safety of
//! tasks does not depend on this file.

/// Limits the request line and the headers together. A larger head gets status 431.
pub(super) const HEAD_BYTES_MAX: u32 = 64 << 10;

/// Returns the escape of a printable character that the crate `http` rejects in a query.
fn escape_in_query(byte: u8) -> Option<&'static [u8]> {
    match byte {
        b'"' => Some(b"%22"),
        b'<' => Some(b"%3C"),
        b'>' => Some(b"%3E"),
        _ => None,
    }
}

/// The numbers of `Body` and `Chunk` are remaining bytes. Those of a chunk include its line end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum MessagePart {
    #[default]
    RequestLine,
    Header {
        length: Option<u64>,
        is_chunked: bool,
    },
    Body(u64),
    ChunkSize,
    Chunk(u64),
    Trailer,
    /// hyper rejects the request and closes the connection.
    Invalid,
}

#[derive(Default)]
pub(super) struct RequestScanner {
    part: MessagePart,
    /// The start of a line whose end has not arrived.
    partial_line: Vec<u8>,
    is_in_query: bool,
}

impl RequestScanner {
    pub(super) fn is_in_head(&self) -> bool {
        matches!(self.part, MessagePart::Header { .. })
            || (self.part == MessagePart::RequestLine && !self.partial_line.is_empty())
    }

    pub(super) fn is_between_requests(&self) -> bool {
        self.part == MessagePart::RequestLine && self.partial_line.is_empty()
    }

    /// Scans up to the end of a head, or up to a byte that must be replaced. Returns the number of
    /// bytes that pass unchanged, and the replacement of the byte after them.
    pub(super) fn scan(&mut self, input: &[u8]) -> (usize, Option<&'static [u8]>) {
        let mut offset = 0;
        while offset < input.len() {
            let rest = &input[offset..];
            match &mut self.part {
                MessagePart::Invalid => return (input.len(), None),
                MessagePart::Body(remaining) | MessagePart::Chunk(remaining) => {
                    let length = rest.len().min(usize::try_from(*remaining).unwrap_or(usize::MAX));
                    *remaining -= length as u64;
                    offset += length;
                    self.part = self.part.skip_if_empty();
                }
                _ => {
                    let line = rest.split_inclusive(|byte| *byte == b'\n').next().unwrap_or(rest);
                    if let Some((index, escape)) = self.find_unescaped(line) {
                        self.scan_line(&line[..=index]);
                        return (offset + index, Some(escape));
                    }

                    let was_in_headers = matches!(self.part, MessagePart::Header { .. });
                    self.scan_line(line);
                    offset += line.len();

                    if let MessagePart::Header { length: Some(_), is_chunked: true } = self.part {
                        self.part = MessagePart::Invalid;
                        return (offset - 1, Some(b"\nambiguous length\r\n\r\n"));
                    }

                    // The bytes after an upgrade are not HTTP.
                    if was_in_headers && self.part == MessagePart::RequestLine {
                        break;
                    }
                }
            }
        }

        (offset, None)
    }

    fn find_unescaped(&mut self, line: &[u8]) -> Option<(usize, &'static [u8])> {
        if self.part != MessagePart::RequestLine {
            return None;
        }

        for (index, byte) in line.iter().enumerate() {
            match byte {
                b'?' => self.is_in_query = true,
                b' ' | b'\n' => self.is_in_query = false,
                _ => {
                    if self.is_in_query
                        && let Some(escape) = escape_in_query(*byte)
                    {
                        return Some((index, escape));
                    }
                }
            }
        }
        None
    }

    fn scan_line(&mut self, bytes: &[u8]) {
        if self.partial_line.len() > HEAD_BYTES_MAX as usize {
            self.part = MessagePart::Invalid;
        } else if !bytes.ends_with(b"\n") {
            self.partial_line.extend_from_slice(bytes);
        } else if self.partial_line.is_empty() {
            self.part = self.part.after_line(bytes.trim_ascii_end());
        } else {
            self.partial_line.extend_from_slice(bytes);
            let line = std::mem::take(&mut self.partial_line);
            self.part = self.part.after_line(line.trim_ascii_end());
        }
    }
}

impl MessagePart {
    fn skip_if_empty(self) -> Self {
        match self {
            Self::Body(0) => Self::RequestLine,
            Self::Chunk(0) => Self::ChunkSize,
            _ => self,
        }
    }

    fn after_line(self, line: &[u8]) -> Self {
        let value_of = |name: &[u8]| {
            line.split_at_checked(name.len()).filter(|(start, _)| start.eq_ignore_ascii_case(name))
        };

        match self {
            Self::RequestLine if !line.is_empty() => {
                Self::Header { length: None, is_chunked: false }
            }
            Self::Header { is_chunked: true, .. } if line.is_empty() => Self::ChunkSize,
            Self::Header { length, .. } if line.is_empty() => {
                Self::Body(length.unwrap_or(0)).skip_if_empty()
            }
            Self::Header { length, is_chunked } => Self::Header {
                // hyper rejects a length that is no number.
                length: value_of(b"content-length:")
                    .map(|(_, value)| parse_number(value, 10).unwrap_or(u64::MAX))
                    .or(length),
                is_chunked: is_chunked || value_of(b"transfer-encoding:").is_some(),
            },
            Self::ChunkSize => {
                let digits = line.split(|byte| *byte == b';').next();
                match digits.and_then(|digits| parse_number(digits, 16)) {
                    Some(0) => Self::Trailer,
                    Some(size) => Self::Chunk(size.saturating_add(2)),
                    None => Self::Invalid,
                }
            }
            Self::Trailer if line.is_empty() => Self::RequestLine,
            _ => self,
        }
    }
}

fn parse_number(text: &[u8], radix: u32) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(text.trim_ascii()).ok()?, radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_heads_change_for_any_split_of_the_input() {
        let bodies = "PUT / HTTP/1.1\r\nContent-Length: 3\r\nA: ?\"\r\n\r\n?\"\n\
            PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n4;a\r\n\n\n?\"\r\n0\r\nA: ?\"\r\n\r\n";
        let ambiguous = "PUT / HTTP/1.1\r\ntransfer-encoding: chunked\r\nCONTENT-LENGTH: 0\r\n";
        let input = format!("{bodies}GET /\"?a=\"<>\" HTTP/1.1\n\n{ambiguous}");
        let expected = format!(
            "{bodies}GET /\"?a=%22%3C%3E%22 HTTP/1.1\n\n{ambiguous}ambiguous length\r\n\r\n"
        );
        for size in 1..=input.len() {
            let mut scanner = RequestScanner::default();
            let mut output = Vec::new();
            for mut part in input.as_bytes().chunks(size) {
                while !part.is_empty() {
                    let (length, replacement) = scanner.scan(part);
                    output.extend([&part[..length], replacement.unwrap_or_default()].concat());
                    part = &part[length + usize::from(replacement.is_some())..];
                }
            }
            assert_eq!(String::from_utf8(output).unwrap(), expected, "parts of {size} bytes");
        }
    }
}
