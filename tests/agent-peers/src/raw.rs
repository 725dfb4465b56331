//! A byte-level HTTP/1.1 client.

use super::with_timeout;
use std::path::Path;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};

pub struct RawConnection {
    pub stream: UnixStream,
    rest: Vec<u8>,
}

#[derive(Debug)]
pub struct Head {
    pub status: u16,
    pub text: String,
}

impl Head {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.text.lines().skip(1).find_map(|line| {
            let (key, value) = line.split_once(':')?;
            key.eq_ignore_ascii_case(name).then(|| value.trim())
        })
    }
}

impl RawConnection {
    pub async fn connect(path: &Path) -> Self {
        let stream = with_timeout("a connection", UnixStream::connect(path))
            .await
            .expect("the socket is served");
        Self { stream, rest: Vec::new() }
    }

    pub async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        with_timeout("sending", self.stream.write_all(bytes.as_ref()))
            .await
            .expect("the other side reads");
    }

    pub async fn end_sending(&mut self) {
        self.stream.shutdown().await.expect("half can be closed");
    }

    async fn more(&mut self) -> usize {
        let mut buffer = vec![0; 65536];
        let length = with_timeout("bytes", self.stream.read(&mut buffer))
            .await
            .expect("the other side is there");
        self.rest.extend_from_slice(&buffer[..length]);
        length
    }

    pub async fn head(&mut self) -> Head {
        loop {
            if let Some(end) = self.rest.windows(4).position(|four| four == b"\r\n\r\n") {
                let text = String::from_utf8_lossy(&self.rest[..end]).into_owned();
                self.rest.drain(..end + 4);
                let status =
                    text.split(' ').nth(1).and_then(|s| s.parse().ok()).expect("a status line");
                return Head { status, text };
            }
            assert_ne!(self.more().await, 0, "the connection ended before a response");
        }
    }

    pub async fn take(&mut self, length: usize) -> Vec<u8> {
        while self.rest.len() < length {
            assert_ne!(self.more().await, 0, "the connection ended early");
        }
        self.rest.drain(..length).collect()
    }

    /// Reads one chunk of a chunked body. The last one is empty.
    pub async fn chunk(&mut self) -> Vec<u8> {
        let length = loop {
            if let Some(end) = self.rest.windows(2).position(|two| two == b"\r\n") {
                let line: Vec<u8> = self.rest.drain(..end + 2).collect();
                let text = String::from_utf8_lossy(&line[..end]).into_owned();
                break usize::from_str_radix(text.trim(), 16).expect("a chunk length");
            }
            assert_ne!(self.more().await, 0, "the connection ended early");
        };
        let chunk = self.take(length).await;
        self.take(2).await;
        chunk
    }

    pub async fn read_all(&mut self) -> Vec<u8> {
        while self.more().await != 0 {}
        std::mem::take(&mut self.rest)
    }

    pub async fn body(&mut self, head: &Head) -> String {
        let bytes = match head.header("content-length") {
            Some(length) => self.take(length.parse().expect("a number")).await,
            None => {
                let mut body = Vec::new();
                loop {
                    let chunk = self.chunk().await;
                    if chunk.is_empty() {
                        break body;
                    }
                    body.extend(chunk);
                }
            }
        };
        String::from_utf8(bytes).expect("text")
    }
}

pub async fn call(socket: &Path, method: &str, path: &str, body: &str) -> (Head, String) {
    let mut raw = RawConnection::connect(socket).await;
    let length = body.len();
    raw.send(format!(
        "{method} {path} HTTP/1.1\r\nHost: docker\r\nContent-Length: {length}\r\n\r\n{body}"
    ))
    .await;
    let head = raw.head().await;
    let body = if method == "HEAD" { String::new() } else { raw.body(&head).await };
    (head, body)
}

/// Extracts the message of an error response.
pub fn message(body: &str) -> String {
    let value: serde_json::Value = serde_json::from_str(body).expect("an error is JSON");
    value["message"].as_str().expect("an error has a message").to_owned()
}
