//! Forwards DNS queries to upstream servers, with failover.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time;

use super::answer::{HEADER_BYTES, Transport, question_end};
use super::resolv_conf::SERVERS_MAX;

/// After this delay the next server is queried in parallel. Each of three servers gets at least 1 s
/// of the container's 4 s timeout.
const NEXT_AFTER: Duration = Duration::from_millis(1000);
const GIVE_UP_AFTER: Duration = Duration::from_millis(3700);
/// How long a silent server stays last in the order.
const DEMOTED_FOR: Duration = Duration::from_secs(30);
/// The map of silent servers is cleared when it reaches this size.
const SILENT_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Upstream {
    silent: Mutex<HashMap<SocketAddr, Instant>>,
}

enum QueryOutcome {
    Answer(Vec<u8>),
    /// The server could not answer; another one may.
    Refusal(Vec<u8>),
    NoResponse,
}

impl Upstream {
    /// Queries the servers in order and returns the first answer, with the id of `query`. Returns
    /// the last refusal if no server answers, or `None` if none responds. Cancel-safe.
    pub(crate) async fn query(
        &self,
        servers: &[SocketAddr],
        query: &[u8],
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let mut servers = self.order(servers).into_iter();
        let mut in_flight = FuturesUnordered::new();
        let mut refusal = None;
        let give_up = time::sleep(GIVE_UP_AFTER);
        tokio::pin!(give_up);

        loop {
            let latest = servers.next();
            match latest {
                Some(server) => in_flight.push(query_server(server, query, transport)),
                None if in_flight.is_empty() => return refusal,
                None => {}
            }

            let next = time::sleep(if latest.is_some() { NEXT_AFTER } else { GIVE_UP_AFTER });
            tokio::select! {
                Some((server, outcome)) = in_flight.next() => match outcome {
                    QueryOutcome::Answer(answer) => {
                        self.set_silent(server, false);
                        return Some(answer);
                    }
                    QueryOutcome::Refusal(answer) => refusal = Some(answer),
                    QueryOutcome::NoResponse => self.set_silent(server, true),
                },
                () = next => latest.into_iter().for_each(|server| self.set_silent(server, true)),
                () = &mut give_up => return refusal,
            }
        }
    }

    /// Moves the recently silent servers to the end.
    fn order(&self, servers: &[SocketAddr]) -> Vec<SocketAddr> {
        let silent = self.silent.lock().unwrap_or_else(PoisonError::into_inner);
        let mut servers: Vec<_> = servers.iter().copied().take(SERVERS_MAX).collect();
        servers.sort_by_key(|server| {
            silent.get(server).is_some_and(|since| since.elapsed() < DEMOTED_FOR)
        });
        servers
    }

    fn set_silent(&self, server: SocketAddr, is_silent: bool) {
        let mut silent = self.silent.lock().unwrap_or_else(PoisonError::into_inner);
        if !is_silent {
            silent.remove(&server);
            return;
        }

        if silent.len() >= SILENT_MAX {
            silent.clear();
        }
        silent.insert(server, Instant::now());
    }
}

async fn query_server(
    server: SocketAddr,
    query: &[u8],
    transport: Transport,
) -> (SocketAddr, QueryOutcome) {
    let answer = match transport {
        Transport::Udp => query_udp(server, query).await,
        Transport::Tcp => query_tcp(server, query).await,
    };

    let outcome = match answer {
        // SERVFAIL, NOTIMP or REFUSED.
        Ok(answer) if matches!(answer[3] & 0x0f, 2 | 4 | 5) => QueryOutcome::Refusal(answer),
        Ok(answer) => QueryOutcome::Answer(answer),
        Err(_) => QueryOutcome::NoResponse,
    };
    (server, outcome)
}

/// Uses a new source port for each query. Together with the random id, this prevents spoofed
/// responses.
async fn query_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;

    let (sent, id) = with_new_id(query);
    socket.send(&sent).await?;

    let mut buffer = vec![0; usize::from(u16::MAX)];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if let Some(answer) = with_old_id(&buffer[..length], &sent, id) {
            return Ok(answer);
        }
    }
}

async fn query_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    stream.set_nodelay(true)?;

    let (sent, id) = with_new_id(query);
    write_message(&mut stream, &sent).await?;

    let mut buffer = Vec::new();
    loop {
        read_message(&mut stream, &mut buffer).await?;
        if let Some(answer) = with_old_id(&buffer, &sent, id) {
            return Ok(answer);
        }
    }
}

/// Sends a length-prefixed message in one write.
pub(crate) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    let framed = [&length.to_be_bytes()[..], message].concat();
    stream.write_all(&framed).await
}

/// Reads a length-prefixed message.
pub(crate) async fn read_message(stream: &mut TcpStream, message: &mut Vec<u8>) -> io::Result<()> {
    let length = stream.read_u16().await?;
    message.resize(usize::from(length), 0);
    stream.read_exact(message).await?;
    Ok(())
}

fn with_new_id(query: &[u8]) -> (Vec<u8>, [u8; 2]) {
    let mut sent = query.to_vec();
    let id = [sent[0], sent[1]];
    sent[..2].copy_from_slice(&rand::random::<[u8; 2]>());
    (sent, id)
}

/// Restores the client's id in the response. Returns `None` if the message is not a response to
/// `sent`.
fn with_old_id(answer: &[u8], sent: &[u8], id: [u8; 2]) -> Option<Vec<u8>> {
    let is_answer =
        answer.len() >= HEADER_BYTES && answer[..2] == sent[..2] && answer[2] & 0x80 != 0;
    if !is_answer {
        return None;
    }

    let is_same_question = match (question_end(answer), question_end(sent)) {
        (Some(end), Some(sent_end)) => {
            // A question consists of a name and four bytes of type and class.
            let (name, kind) = answer[HEADER_BYTES..end].split_at(end - HEADER_BYTES - 4);
            let (sent_name, sent_kind) =
                sent[HEADER_BYTES..sent_end].split_at(sent_end - HEADER_BYTES - 4);
            name.eq_ignore_ascii_case(sent_name) && kind == sent_kind
        }
        // Some servers leave the question out when they refuse it.
        (None, _) => answer[4..6] == [0, 0] && answer[3] & 0x0f != 0,
        (Some(_), None) => false,
    };
    if !is_same_question {
        return None;
    }

    let mut answer = answer.to_vec();
    answer[..2].copy_from_slice(&id);
    Some(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUERY: &[u8] = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x03web\x07example\0\0\x01\0\x01";

    fn answer(change: impl FnOnce(&mut Vec<u8>)) -> Option<Vec<u8>> {
        let mut bytes = QUERY.to_vec();
        bytes[2] |= 0x80;
        change(&mut bytes);
        with_old_id(&bytes, QUERY, [7, 8])
    }

    #[test]
    fn only_a_matching_response_is_accepted() {
        assert_eq!(answer(|_| ()).expect("an answer")[..2], [7, 8]);
        assert!(answer(|bytes| bytes[13] = b'W').is_some(), "case does not matter");
        assert!(answer(|bytes| bytes[13] = b'x').is_none(), "another name");
        assert!(answer(|bytes| bytes[0] = 0).is_none(), "another id");
        assert!(answer(|bytes| bytes[2] = 1).is_none(), "a question");
        let kind = QUERY.len() - 3;
        assert!(answer(|bytes| bytes[kind] = 28).is_none(), "another kind");
        assert!(answer(|bytes| bytes.truncate(20)).is_none(), "a part");
        let bare = |code: u8| {
            answer(|bytes| {
                bytes.truncate(12);
                bytes[5] = 0;
                bytes[3] = code;
            })
        };
        assert!(bare(5).is_some() && bare(0).is_none());
    }
}
