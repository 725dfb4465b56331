//! Relays one connection between a client and dockerd.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::mpsc;
use std::thread;

use super::{ApiMinors, LaterEngine, responses::rewrite_line};

const JSON_TYPES: [&str; 3] = ["application/json", "application/jsonl", "application/x-ndjson"];

/// An error means that one side has closed its connection, and the other side then sees the same.
pub(super) fn serve(client: &UnixStream, server: &UnixStream, minors: ApiMinors) {
    let (methods_tx, methods_rx) = mpsc::channel();

    thread::scope(|scope| {
        scope.spawn(move || {
            drop(relay_requests(client, server, &methods_tx, minors));
            drop(server.shutdown(Shutdown::Write));
        });

        drop(relay_responses(server, client, &methods_rx, minors));
        drop(client.shutdown(Shutdown::Both));
        drop(server.shutdown(Shutdown::Both));
    });
}

fn relay_requests(
    client: &UnixStream,
    mut server: &UnixStream,
    methods_tx: &mpsc::Sender<String>,
    minors: ApiMinors,
) -> io::Result<()> {
    let mut client = BufReader::new(client);

    loop {
        let mut head = Head::read(&mut client)?;
        let (method, rest) = head.first_line.split_once(' ').ok_or(io::ErrorKind::InvalidData)?;
        methods_tx.send(method.to_owned()).map_err(io::Error::other)?;

        head.first_line = format!("{method} {}", with_real_version(rest, minors));
        head.write(server)?;

        let has_body = head.is_chunked() || head.content_length().is_some_and(|bytes| bytes > 0);
        if has_body || head.get("upgrade").is_some() {
            return io::copy(&mut client, &mut server).map(drop);
        }
    }
}

/// A version outside the claimed range becomes one that dockerd refuses.
fn with_real_version(target: &str, minors: ApiMinors) -> String {
    let versioned = target.strip_prefix("/v1.").and_then(|rest| rest.split_once('/'));
    let Some((minor, path)) = versioned else { return target.to_owned() };

    let real_minor = match minor.parse::<u32>() {
        Ok(minor) if (minors.claimed_oldest..=LaterEngine::NEWEST_MINOR).contains(&minor) => {
            minor.min(minors.real_newest)
        }
        _ => 0,
    };
    format!("/v1.{real_minor}/{path}")
}

fn relay_responses(
    server: &UnixStream,
    mut client: &UnixStream,
    methods_rx: &mpsc::Receiver<String>,
    minors: ApiMinors,
) -> io::Result<()> {
    let mut server = BufReader::new(server);

    loop {
        let mut head = Head::read(&mut server)?;
        let method = methods_rx.recv().map_err(io::Error::other)?;
        head.replace("api-version", &format!("1.{}", LaterEngine::NEWEST_MINOR));
        head.replace("server", &format!("Docker/{} (linux)", LaterEngine::VERSION));

        let status = head.first_line.split(' ').nth(1).unwrap_or_default();
        let is_empty = method == "HEAD" || matches!(status, "204" | "304");
        let is_json = head.get("content-type").is_some_and(|kind| JSON_TYPES.contains(&kind));

        match head.content_length() {
            _ if is_empty => head.write(client)?,
            Some(bytes) => {
                let mut body = read_bytes(&mut server, bytes)?;
                if is_json {
                    body = rewrite_lines(&body, minors);
                }

                head.replace("content-length", &body.len().to_string());
                head.write(client)?;
                client.write_all(&body)?;
            }
            None if is_json && head.is_chunked() => {
                head.write(client)?;
                relay_json_chunks(&mut server, client, minors)?;
            }
            None => {
                head.write(client)?;
                return io::copy(&mut server, &mut client).map(drop);
            }
        }
    }
}

/// Sends each line as soon as it is complete, because a stream of events has no end.
fn relay_json_chunks(
    server: &mut impl BufRead,
    mut client: &UnixStream,
    minors: ApiMinors,
) -> io::Result<()> {
    let mut pending = Vec::new();

    loop {
        let bytes = usize::from_str_radix(&read_line(server)?, 16).map_err(io::Error::other)?;
        pending.extend(read_bytes(server, bytes)?);
        read_line(server)?;

        let is_last = bytes == 0;
        let complete_bytes = match pending.iter().rposition(|byte| *byte == b'\n') {
            _ if is_last => pending.len(),
            Some(line_end) => line_end + 1,
            None => 0,
        };
        let lines = rewrite_lines(pending.drain(..complete_bytes).as_slice(), minors);

        if !lines.is_empty() {
            let size = format!("{:x}\r\n", lines.len());
            client.write_all(&[size.as_bytes(), &lines, b"\r\n"].concat())?;
        }
        if is_last {
            return client.write_all(b"0\r\n\r\n");
        }
    }
}

fn rewrite_lines(lines: &[u8], minors: ApiMinors) -> Vec<u8> {
    lines
        .split_inclusive(|byte| *byte == b'\n')
        .flat_map(|line| rewrite_line(line, minors))
        .collect()
}

/// The head of a request or of a response.
struct Head {
    first_line: String,
    headers: Vec<(String, String)>,
}

impl Head {
    fn read(stream: &mut impl BufRead) -> io::Result<Self> {
        let mut head = Self { first_line: read_line(stream)?, headers: Vec::new() };

        while let Some((name, value)) = read_line(stream)?.split_once(':') {
            head.headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        Ok(head)
    }

    fn write(&self, mut stream: &UnixStream) -> io::Result<()> {
        let mut text = format!("{}\r\n", self.first_line);
        for (name, value) in &self.headers {
            text.push_str(&format!("{name}: {value}\r\n"));
        }
        text.push_str("\r\n");

        stream.write_all(text.as_bytes())
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(present, _)| present == name).map(|(_, value)| value.as_str())
    }

    fn replace(&mut self, name: &str, new_value: &str) {
        for (_, value) in self.headers.iter_mut().filter(|(present, _)| present == name) {
            new_value.clone_into(value);
        }
    }

    fn content_length(&self) -> Option<usize> {
        self.get("content-length")?.parse().ok()
    }

    fn is_chunked(&self) -> bool {
        self.get("transfer-encoding") == Some("chunked")
    }
}

fn read_line(stream: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    if stream.read_line(&mut line)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(line.trim_end().to_owned())
}

fn read_bytes(stream: &mut impl Read, count: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; count];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}
