//! Generates network load inside the namespaces of a testbed. Each client prints one figure.

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};
use std::{
    io::{Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::{Duration, Instant},
};

/// The size of each read and write in the throughput measurement.
const BLOCK_BYTES: usize = 128 << 10;
/// The size of a request and of its response: about that of a small HTTP header.
const MESSAGE_BYTES: usize = 128;
/// The first byte of a connection selects its mode.
const SINK: u8 = b's';
const ECHO_ONCE: u8 = b'a';
const ECHO: u8 = b't';
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    mode: Mode,
}

#[derive(Subcommand)]
enum Mode {
    /// Serves all kinds of clients on every address until it is killed. Prints a line when it
    /// listens.
    Serve { port: u16 },
    /// Sends at full speed for MILLIS milliseconds. Prints the bytes per second that the server
    /// received.
    Send { to: SocketAddr, millis: u64 },
    /// Sends each request on a new connection. Prints requests per second.
    Connections { to: SocketAddr, millis: u64, clients: usize },
    /// Sends requests over one connection per client. Prints requests per second.
    Requests { to: SocketAddr, millis: u64, clients: usize },
    /// Resolves a name with the engine's resolver. Prints the median latency in microseconds.
    Resolve { name: String, count: usize },
}

fn main() -> Result<()> {
    match Arguments::parse().mode {
        Mode::Serve { port } => serve(port),
        Mode::Send { to, millis } => send(to, Duration::from_millis(millis)),
        Mode::Connections { to, millis, clients } => {
            print_rate(clients, Duration::from_millis(millis), |until| count_connections(to, until))
        }
        Mode::Requests { to, millis, clients } => {
            print_rate(clients, Duration::from_millis(millis), |until| count_requests(to, until))
        }
        Mode::Resolve { name, count } => resolve(&name, count),
    }
}

fn serve(port: u16) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
    println!("listening");
    for stream in listener.incoming() {
        let stream = stream?;
        // A broken connection does not affect other clients.
        thread::spawn(move || drop(serve_connection(stream)));
    }
    Ok(())
}

fn serve_connection(mut stream: TcpStream) -> Result<()> {
    let mut kind = [0];
    stream.read_exact(&mut kind)?;
    if kind[0] == ECHO_ONCE {
        let mut message = [0; MESSAGE_BYTES];
        stream.read_exact(&mut message)?;
        return Ok(stream.write_all(&message)?);
    }
    if kind[0] == ECHO {
        stream.set_nodelay(true)?;
        let mut message = [0; MESSAGE_BYTES];
        loop {
            stream.read_exact(&mut message)?;
            stream.write_all(&message)?;
        }
    }
    let mut block = vec![0; BLOCK_BYTES];
    let mut count = 0_u64;
    loop {
        match stream.read(&mut block)? {
            0 => break,
            read => count += read as u64,
        }
    }
    Ok(stream.write_all(&count.to_be_bytes())?)
}

fn connect(to: SocketAddr, kind: u8) -> Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&to, TIMEOUT)
        .with_context(|| format!("could not connect to {to}"))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.set_nodelay(true)?;
    stream.write_all(&[kind])?;
    Ok(stream)
}

fn send(to: SocketAddr, span: Duration) -> Result<()> {
    let mut stream = connect(to, SINK)?;
    let block = vec![0; BLOCK_BYTES];
    let started_at = Instant::now();
    while started_at.elapsed() < span {
        stream.write_all(&block)?;
    }
    stream.shutdown(Shutdown::Write)?;
    let mut count = [0; 8];
    stream.read_exact(&mut count)?;
    println!("{:.0}", u64::from_be_bytes(count) as f64 / started_at.elapsed().as_secs_f64());
    Ok(())
}

/// Prints the completed requests per second of all clients together.
fn print_rate(
    clients: usize,
    span: Duration,
    client: impl Fn(Instant) -> Result<u64> + Sync,
) -> Result<()> {
    let started_at = Instant::now();
    let count = thread::scope(|scope| {
        let clients: Vec<_> =
            (0..clients).map(|_| scope.spawn(|| client(started_at + span))).collect();
        clients.into_iter().map(|c| c.join().expect("no client panics")).sum::<Result<u64>>()
    })?;
    println!("{:.0}", count as f64 / started_at.elapsed().as_secs_f64());
    Ok(())
}

fn count_connections(to: SocketAddr, until: Instant) -> Result<u64> {
    let mut count = 0;
    let mut message = [7; MESSAGE_BYTES];
    while Instant::now() < until {
        let mut stream = connect(to, ECHO_ONCE)?;
        stream.write_all(&message)?;
        stream.read_exact(&mut message)?;
        // The server closes first, so that no client port stays in TIME_WAIT.
        ensure!(stream.read(&mut [0])? == 0, "the response is too long");
        count += 1;
    }
    Ok(count)
}

fn count_requests(to: SocketAddr, until: Instant) -> Result<u64> {
    let mut count = 0;
    let mut message = [7; MESSAGE_BYTES];
    let mut stream = connect(to, ECHO)?;
    while Instant::now() < until {
        stream.write_all(&message)?;
        stream.read_exact(&mut message)?;
        count += 1;
    }
    Ok(count)
}

/// Encodes a DNS query for the A records of `name`, with recursion desired (RFC 1035, 4.1).
fn encode_query(id: u16, name: &str) -> Vec<u8> {
    let mut message = id.to_be_bytes().to_vec();
    message.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in name.split('.') {
        message.push(label.len() as u8);
        message.extend(label.as_bytes());
    }
    message.extend([0, 0, 1, 0, 1]);
    message
}

fn resolve(name: &str, count: usize) -> Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    // Docker's resolver in every container.
    socket.connect((Ipv4Addr::new(127, 0, 0, 11), 53))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let mut took = Vec::new();
    let mut answer = [0; 512];
    for number in 0..count {
        let query = encode_query(number as u16, name);
        let started_at = Instant::now();
        socket.send(&query)?;
        let length = socket.recv(&mut answer)?;
        took.push(started_at.elapsed());
        let is_good = length > query.len()
            && answer[..2] == query[..2]
            && answer[3] & 15 == 0
            && answer[7] > 0;
        ensure!(is_good, "no address of {name}: {:?}", &answer[..length]);
    }
    took.sort();
    println!("{}", took[took.len() / 2].as_micros());
    Ok(())
}
