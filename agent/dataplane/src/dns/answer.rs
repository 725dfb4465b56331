//! Decides whether to answer, forward or refuse a DNS query, and encodes the answer. Does no I/O.

use std::net::{IpAddr, SocketAddr};

use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable as _, BinEncoder};

use super::zone::{Client, Forward, Tables, Zone};

/// Answers must not be cached, because a task can go out of service at any time.
const TTL: u32 = 0;
/// The advertised EDNS payload size and the limit for UDP answers. It avoids fragmentation on
/// common networks.
const UDP_BYTES_MAX: u16 = 1232;
/// The UDP payload size without EDNS (RFC 1035 §4.2.1).
const UDP_BYTES_MIN: u16 = 512;
pub(crate) const HEADER_BYTES: usize = 12;
/// The length of an OPT record without options.
const EDNS_BYTES: u16 = 11;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// The message is not a query.
    Ignore,
    Reply(Vec<u8>),
    /// The source is not a client. Contains the REFUSED response.
    Refuse(Vec<u8>),
    /// Forward to the servers in the host's `resolv.conf`.
    ForwardToHost,
    ForwardTo(Vec<SocketAddr>),
}

/// Decides on a message that arrived at the gateway of `network`. `seed` shuffles the addresses.
pub fn decide(
    tables: &Tables,
    network: &str,
    source: IpAddr,
    bytes: &[u8],
    transport: Transport,
    seed: u64,
) -> Decision {
    decide_for(tables, tables.client(network, source), bytes, transport, seed)
}

/// Like [`decide`], for a known sender. `None` is a sender that is not a client.
pub(crate) fn decide_for(
    tables: &Tables,
    client: Option<&Client>,
    bytes: &[u8],
    transport: Transport,
    seed: u64,
) -> Decision {
    let Some(header) = bytes.first_chunk::<HEADER_BYTES>() else { return Decision::Ignore };
    let is_response = header[2] & 0x80 != 0;
    if is_response {
        return Decision::Ignore;
    }

    let Some(client) = client else {
        return Decision::Refuse(failure(bytes, ResponseCode::Refused));
    };

    let is_standard_query = header[2] & 0x78 == 0;
    if !is_standard_query {
        return Decision::Reply(failure(bytes, ResponseCode::NotImp));
    }

    // Require one question and no answer or authority records before the parser allocates memory
    // for these counts.
    if header[4..10] != [0, 1, 0, 0, 0, 0] {
        return Decision::Reply(failure(bytes, ResponseCode::FormErr));
    }

    let Ok(request) = Message::from_vec(bytes) else {
        return Decision::Reply(failure(bytes, ResponseCode::FormErr));
    };
    let Some(query) = request.queries.first() else {
        return Decision::Reply(failure(bytes, ResponseCode::FormErr));
    };
    if request.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
        return Decision::Reply(reply(&request, ResponseCode::BADVERS, Vec::new(), transport));
    }

    // A record takes at least 16 bytes. One record more than fits makes `reply` set the truncation
    // flag.
    let records_max = usize::from(bytes_max(&request, transport)) / 16 + 1;
    match resolve_locally(tables, client, query, records_max, seed) {
        Some(LocalAnswer::Records(records)) => {
            Decision::Reply(reply(&request, ResponseCode::NoError, records, transport))
        }
        Some(LocalAnswer::NxDomain) => {
            Decision::Reply(reply(&request, ResponseCode::NXDomain, Vec::new(), transport))
        }
        None => decide_forward(tables, client, &request, transport),
    }
}

/// Builds an error response without parsing the request, which may be malformed.
pub(crate) fn failure(request: &[u8], code: ResponseCode) -> Vec<u8> {
    let mut reply = vec![0; HEADER_BYTES];
    let length = request.len().min(4);
    reply[..length].copy_from_slice(&request[..length]);

    // Set QR and keep the opcode and RD.
    reply[2] = reply[2] & 0x79 | 0x80;
    reply[3] = 0x80 | code.low();

    // Echo the question if it is complete, because resolvers compare it.
    if let Some(end) = question_end(request) {
        reply[5] = 1;
        reply.extend_from_slice(&request[HEADER_BYTES..end]);
    }
    reply
}

/// Returns the offset after the question, if the message has exactly one and it is complete.
pub(crate) fn question_end(message: &[u8]) -> Option<usize> {
    if message.get(4..6)? != [0, 1] {
        return None;
    }

    let mut at = HEADER_BYTES;
    loop {
        match usize::from(*message.get(at)?) {
            0 => break,
            length @ 1..64 => at += length + 1,
            // The first name in a message cannot contain a compression pointer.
            _ => return None,
        }
    }

    // The root label takes one byte, and type and class take four. A name has at most 255 bytes.
    let end = at + 5;
    (end <= message.len() && end - HEADER_BYTES <= 255 + 4).then_some(end)
}

enum LocalAnswer {
    Records(Vec<Record>),
    NxDomain,
}

/// Resolves the query in the client's networks. Returns `None` if the name is not theirs.
fn resolve_locally(
    tables: &Tables,
    client: &Client,
    query: &Query,
    records_max: usize,
    seed: u64,
) -> Option<LocalAnswer> {
    if query.query_class() != DNSClass::IN {
        return None;
    }

    if query.query_type() == RecordType::PTR
        && let Some(address) = reverse(query.name())
    {
        let zone = tables.zones_of(client).find(|zone| zone.contains(address))?;
        let owner = zone.owner(address).and_then(|owner| name(&owner));
        return Some(match owner {
            Some(owner) => LocalAnswer::Records(vec![record(query, RData::PTR(PTR(owner)))]),
            None => LocalAnswer::NxDomain,
        });
    }

    let name = text(query.name())?;
    let own = client.own_names.get(&name).map(Vec::as_slice);
    let mut addresses = own.or_else(|| find(tables.zones_of(client), &name))?.to_vec();

    let kind = query.query_type();
    addresses.retain(|address| match address {
        IpAddr::V4(_) => matches!(kind, RecordType::A | RecordType::ANY),
        IpAddr::V6(_) => matches!(kind, RecordType::AAAA | RecordType::ANY),
    });
    sample(&mut addresses, records_max, seed);

    let data = addresses.into_iter().map(|address| match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    });
    Some(LocalAnswer::Records(data.map(|data| record(query, data)).collect()))
}

/// Tries the full name in each zone, then the name without the zone's suffix.
fn find<'a>(zones: impl Iterator<Item = &'a Zone> + Clone, name: &str) -> Option<&'a [IpAddr]> {
    // Among equal ranks the first zone wins.
    let having = zones.clone().filter(|zone| zone.find(name).is_some());
    match having.min_by_key(|zone| zone.rank(name)) {
        Some(zone) => zone.find(name),
        None => zones.clone().find_map(|zone| zone.find(zone.strip_zone(name)?)),
    }
}

fn decide_forward(
    tables: &Tables,
    client: &Client,
    request: &Message,
    transport: Transport,
) -> Decision {
    let fail = |code| Decision::Reply(reply(request, code, Vec::new(), transport));
    match &client.forward {
        Forward::Host => Decision::ForwardToHost,
        Forward::Disabled(false) => fail(ResponseCode::NXDomain),
        Forward::Disabled(true) => fail(ResponseCode::ServFail),
        Forward::Servers(servers) => {
            // Only the container itself can reach a server inside its networks.
            let inside = |address| tables.zones_of(client).any(|zone| zone.contains(address));
            let servers: Vec<_> =
                servers.iter().filter(|server| !inside(server.ip())).copied().collect();
            if servers.is_empty() {
                fail(ResponseCode::ServFail)
            } else {
                Decision::ForwardTo(servers)
            }
        }
    }
}

/// Returns the name in lower case without the trailing dot, or `None` if a label is not printable
/// or contains a dot.
fn text(name: &Name) -> Option<String> {
    let mut text = String::with_capacity(name.len());
    for label in name.iter() {
        if label.iter().any(|byte| !byte.is_ascii_graphic() || *byte == b'.') {
            return None;
        }
        if !text.is_empty() {
            text.push('.');
        }
        text.extend(label.iter().map(|byte| char::from(byte.to_ascii_lowercase())));
    }
    Some(text)
}

/// Parses the address from a reverse lookup name.
fn reverse(name: &Name) -> Option<IpAddr> {
    let net = name.parse_arpa_name().ok()?;
    let is_one_address = net.prefix_len() == net.max_prefix_len();
    if is_one_address { Some(net.addr()) } else { None }
}

fn name(text: &str) -> Option<Name> {
    Name::from_labels(text.split('.').map(str::as_bytes)).ok()
}

fn record(query: &Query, data: RData) -> Record {
    Record::from_rdata(query.name().clone(), TTL, data)
}

/// Encodes a response. Drops the records that do not fit the transport and sets the truncation
/// flag.
fn reply(
    request: &Message,
    code: ResponseCode,
    records: Vec<Record>,
    transport: Transport,
) -> Vec<u8> {
    let requested = &request.metadata;
    let mut metadata = Metadata::new(requested.id, MessageType::Response, OpCode::Query);
    metadata.authoritative = matches!(code, ResponseCode::NoError | ResponseCode::NXDomain);
    metadata.recursion_desired = requested.recursion_desired;
    metadata.checking_disabled = requested.checking_disabled;
    metadata.recursion_available = true;
    metadata.response_code = code;

    let mut message = Message::new(requested.id, MessageType::Response, OpCode::Query);
    message.metadata = metadata;
    message.queries.clone_from(&request.queries);
    message.answers = records;

    let edns = request.edns.as_ref().map(|requested| {
        let mut edns = Edns::new();
        edns.set_max_payload(UDP_BYTES_MAX)
            .set_version(0)
            .set_dnssec_ok(requested.flags().dnssec_ok);
        edns
    });

    // Reserve space for the OPT record, which the encoder would not do.
    let opt_bytes = if edns.is_some() { EDNS_BYTES } else { 0 };
    let budget = bytes_max(request, transport) - opt_bytes;
    let fitting = count_fitting_records(&message, budget);
    if fitting < message.answers.len() {
        message.answers.truncate(fitting);
        message.metadata.truncation = true;
    }

    message.edns = edns;
    message.to_vec().unwrap_or_else(|_| failure_of(requested.id))
}

fn bytes_max(request: &Message, transport: Transport) -> u16 {
    let offered = request.edns.as_ref().map_or(UDP_BYTES_MIN, Edns::max_payload);
    match transport {
        Transport::Udp => offered.clamp(UDP_BYTES_MIN, UDP_BYTES_MAX),
        Transport::Tcp => u16::MAX,
    }
}

/// Returns how many answer records fit in `bytes_max`.
fn count_fitting_records(message: &Message, bytes_max: u16) -> usize {
    let mut buffer = Vec::with_capacity(usize::from(UDP_BYTES_MIN));
    let mut encoder = BinEncoder::new(&mut buffer);
    encoder.set_max_size(bytes_max);
    match message.emit(&mut encoder) {
        // These bytes of the header count the answers that the encoder has written.
        Ok(()) => usize::from(u16::from_be_bytes([buffer[6], buffer[7]])),
        Err(_) => 0,
    }
}

/// The response to a query that can be parsed but not encoded again.
fn failure_of(id: u16) -> Vec<u8> {
    failure(&id.to_be_bytes(), ResponseCode::ServFail)
}

/// Keeps a random sample of at most `count_max` addresses in random order (Fisher-Yates with
/// xorshift).
fn sample(addresses: &mut Vec<IpAddr>, count_max: usize, seed: u64) {
    // The xorshift state must not be zero.
    let mut state = seed | 1;
    for first in 0..addresses.len().min(count_max) {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;

        let rest = (addresses.len() - first) as u64;
        let offset = usize::try_from((state >> 16) % rest).expect("less than a length");
        addresses.swap(first, first + offset);
    }
    addresses.truncate(count_max);
}
