//! Applies incremental nftables changes over netlink, in the calling thread's namespace.
//!
//! `nft` reads the whole ruleset before each change, which is slow with many services. This module
//! encodes the frequent changes directly, in the same form as `nft`: load balancer chains, counters
//! and map elements. `nft` handles everything else.
//!
//! The kernel numbers the versions of a ruleset (its *generation*). Each transaction names the
//! generation that it expects, so it fails after a concurrent change.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use netlink_sys::{Socket, SocketAddr};
use nix::libc::NETLINK_NETFILTER;

use crate::desired::{Family, Protocol};
use crate::netlink::{attributes, find_attribute, messages, octets};

/// `NFNL_SUBSYS_NFTABLES` (linux/netfilter/nfnetlink.h), the upper byte of the message type.
const SUBSYSTEM: u16 = 10;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
/// `NFT_MSG_*` (linux/netfilter/nf_tables.h).
const NEW_CHAIN: u16 = SUBSYSTEM << 8 | 3;
const DELETE_CHAIN: u16 = SUBSYSTEM << 8 | 5;
const NEW_RULE: u16 = SUBSYSTEM << 8 | 6;
const DELETE_RULE: u16 = SUBSYSTEM << 8 | 8;
const NEW_SET: u16 = SUBSYSTEM << 8 | 9;
const NEW_ELEMENTS: u16 = SUBSYSTEM << 8 | 12;
const GET_ELEMENTS: u16 = SUBSYSTEM << 8 | 13;
const DELETE_ELEMENTS: u16 = SUBSYSTEM << 8 | 14;
const GET_GENERATION: u16 = SUBSYSTEM << 8 | 16;
const NEW_OBJECT: u16 = SUBSYSTEM << 8 | 18;
const GET_OBJECT: u16 = SUBSYSTEM << 8 | 19;
const DELETE_OBJECT: u16 = SUBSYSTEM << 8 | 20;
/// `NLM_F_REQUEST`, with `NLM_F_ACK`, `NLM_F_CREATE`, `NLM_F_APPEND` and `NLM_F_DUMP`.
const REQUEST: u16 = 0x001;
const ACKNOWLEDGE: u16 = 0x004;
const CREATE: u16 = 0x401;
const APPEND: u16 = 0xc01;
const DUMP: u16 = 0x301;
/// `NLMSG_ERROR` and `NLMSG_DONE`.
const ERROR: u16 = 2;
const DONE: u16 = 3;
/// Bytes of `nlmsghdr` and of `nfgenmsg`.
const HEADERS: usize = 20;
/// `NLA_F_NESTED`.
const NESTED: u16 = 0x8000;

/// `NFT_SET_ANONYMOUS | NFT_SET_CONSTANT | NFT_SET_MAP`.
const ANONYMOUS_MAP: u32 = 0x0b;
/// The `nft` type ids of `integer`, `ipv4_addr` and `ipv6_addr`.
const INTEGER: u32 = 4;
const ADDRESS_V4: u32 = 7;
const ADDRESS_V6: u32 = 8;
/// User data that lets `nft` print a map: keys in host byte order, values in network byte order
/// (libnftnl/udata.h).
const BYTE_ORDERS: [u8; 18] = [0, 4, 1, 0, 0, 0, 1, 4, 2, 0, 0, 0, 6, 4, 0, 0, 0, 0];
/// The name template of anonymous maps. The kernel fills in the number.
const UNNAMED: &str = "__map%d";
/// `NFT_JUMP`.
const JUMP: u32 = 0xffff_fffd;
/// `NFT_META_L4PROTO`.
const L4_PROTOCOL: u32 = 16;
/// `NFT_REG_1` and `NFT_REG_2`.
const REGISTER_1: u32 = 1;
const REGISTER_2: u32 = 2;
/// `NFT_NAT_DNAT`.
const DNAT: u32 = 1;
/// `NF_NAT_RANGE_PROTO_SPECIFIED`.
const WITH_PORT: u32 = 2;
/// `NFT_OBJECT_COUNTER`.
const COUNTER: u32 = 1;

/// Elements per attribute. An attribute's length field has 16 bits.
const ELEMENTS_MAX: usize = 1024;
/// A transaction must fit in one netlink datagram.
const BYTES_MAX: usize = 128 << 10;

pub(crate) fn generation() -> io::Result<u32> {
    let socket = open()?;
    let mut message = Message::new(GET_GENERATION, REQUEST, 0, [0; 4]);
    socket.send_to(&message.finish(), &SocketAddr::new(0, 0), 0)?;

    let (response, _) = socket.recv_from_full()?;
    check(&response)?;

    // The first attribute is the number.
    let number = response.get(HEADERS + 4..HEADERS + 8).and_then(|bytes| bytes.try_into().ok());
    number
        .map(u32::from_be_bytes)
        .ok_or_else(|| io::Error::other("the kernel did not report the ruleset generation"))
}

/// Returns the packets of each named counter, summed over the tables with this name in all address
/// families.
pub(crate) fn read_counters(table: &str) -> io::Result<BTreeMap<String, u64>> {
    let socket = open()?;
    let request =
        Message::new(GET_OBJECT, DUMP, 0, [0; 4]).text(1, table).number(3, COUNTER).finish();

    // A dump repeats an object if the ruleset changes meanwhile, so the key includes the family.
    let mut by_family = BTreeMap::new();
    dump(&socket, &request, |body| parse_counter(body).map(|counter| by_family.extend([counter])))?;

    let mut counters = BTreeMap::new();
    for ((_, name), packets) in by_family {
        *counters.entry(name).or_default() += packets;
    }
    Ok(counters)
}

/// Returns the address family and the name of a counter, and its packets.
fn parse_counter(body: &[u8]) -> Option<((u8, String), u64)> {
    let ([family, ..], attributes) = body.split_first_chunk::<4>()?;
    let name =
        String::from_utf8_lossy(find_attribute(attributes, 2)?.strip_suffix(&[0])?).into_owned();
    let packets = find_attribute(find_attribute(attributes, 4)?, 2)?;
    Some(((*family, name), u64::from_be_bytes(packets.try_into().ok()?)))
}

/// Returns the elements of a set of addresses.
pub(super) fn read_addresses(
    socket: &Socket,
    family: Family,
    table: &str,
    set: &str,
) -> io::Result<Vec<IpAddr>> {
    let request = Message::new(GET_ELEMENTS, DUMP, 0, [number_of(family), 0, 0, 0])
        .text(1, table)
        .text(2, set)
        .finish();

    let mut addresses = Vec::new();
    dump(socket, &request, |body| {
        for (_, _, element) in attributes(find_attribute(body.get(4..)?, 3)?) {
            let key = find_attribute(find_attribute(element, 1)?, 1)?;
            let address = <[u8; 4]>::try_from(key)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(key).map(IpAddr::from));
            addresses.push(address.ok()?);
        }
        Some(())
    })?;
    Ok(addresses)
}

/// Passes each response to `parse`, which returns `None` for a malformed one.
fn dump(
    socket: &Socket,
    request: &[u8],
    mut parse: impl FnMut(&[u8]) -> Option<()>,
) -> io::Result<()> {
    socket.send_to(request, &SocketAddr::new(0, 0), 0)?;

    loop {
        let (responses, _) = socket.recv_from_full()?;
        check(&responses)?;
        for (kind, body) in messages(&responses) {
            if kind == DONE {
                return Ok(());
            }
            parse(body).ok_or_else(|| io::Error::other("the kernel sent a malformed object"))?;
        }
    }
}

/// A round-robin DNAT rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LoadBalancer {
    pub(crate) backends: Vec<IpAddr>,
    /// Restricts the rule to a protocol and sets the destination port.
    pub(crate) target: Option<(Protocol, u16)>,
}

/// An atomic batch of changes to one table.
#[derive(Debug)]
pub(crate) struct Transaction {
    family: Family,
    table: String,
    messages: Vec<Message>,
    maps: u32,
}

impl Transaction {
    pub(crate) fn new(family: Family, table: &str) -> Self {
        Self { family, table: table.to_owned(), messages: Vec::new(), maps: 0 }
    }

    pub(crate) fn add_chain(&mut self, chain: &str) {
        self.message(NEW_CHAIN, CREATE).text(3, chain);
    }

    /// Removes an unreferenced chain and its rules.
    pub(crate) fn remove_chain(&mut self, chain: &str) {
        self.flush_chain(chain);
        self.message(DELETE_CHAIN, REQUEST).text(3, chain);
    }

    pub(crate) fn flush_chain(&mut self, chain: &str) {
        self.message(DELETE_RULE, REQUEST).text(2, chain);
    }

    /// Appends a rule that counts packets. Creates the counter unless it exists.
    pub(crate) fn add_counter_rule(&mut self, chain: &str, counter: &str) {
        self.message(NEW_OBJECT, CREATE).text(2, counter).number(3, COUNTER).nest(4, |data| data);

        let rule = self.message(NEW_RULE, APPEND);
        rule.text(2, chain).nest(4, |rule| {
            rule.expression("objref", |reference| reference.number(1, COUNTER).text(2, counter))
        });
    }

    /// Removes a counter that no rule refers to.
    pub(crate) fn remove_counter(&mut self, counter: &str) {
        self.message(DELETE_OBJECT, REQUEST).text(2, counter).number(3, COUNTER);
    }

    /// Appends the rules of [`LoadBalancer::rules`].
    pub(crate) fn add_balancer(&mut self, chain: &str, balancer: &LoadBalancer) {
        self.maps += 1;
        let map = self.maps;
        self.add_backend_map(map, &balancer.backends);

        self.add_dnat_rule(chain, balancer, |rule| {
            let count = u32::try_from(balancer.backends.len()).unwrap_or(u32::MAX);
            rule.expression("numgen", |number| {
                number.number(1, REGISTER_1).number(2, count).number(3, 0).number(4, 0)
            });
            rule.expression("lookup", |lookup| {
                lookup.number(2, REGISTER_1).number(3, REGISTER_1).text(1, UNNAMED).number(4, map)
            });
        });

        if let Some(first) = balancer.backends.first() {
            self.add_dnat_rule(chain, balancer, |rule| {
                rule.expression("immediate", |value| {
                    value.number(1, REGISTER_1).nest(2, |data| data.attribute(1, &octets(*first)))
                });
            });
        }
    }

    /// `load_backend` must put an address into the first register.
    fn add_dnat_rule(
        &mut self,
        chain: &str,
        balancer: &LoadBalancer,
        load_backend: impl FnOnce(&mut Message),
    ) {
        let family = u32::from(number_of(self.family));
        let rule = self.message(NEW_RULE, APPEND);
        rule.text(2, chain);
        rule.nest(4, |rule| {
            if let Some((protocol, _)) = balancer.target {
                rule.expression("meta", |meta| meta.number(2, L4_PROTOCOL).number(1, REGISTER_1));
                // `NFT_CMP_EQ` is 0.
                rule.expression("cmp", |cmp| {
                    cmp.number(1, REGISTER_1)
                        .number(2, 0)
                        .nest(3, |data| data.attribute(1, &[protocol.number()]))
                });
            }

            load_backend(rule);
            if let Some((_, port)) = balancer.target {
                rule.expression("immediate", |value| {
                    value
                        .number(1, REGISTER_2)
                        .nest(2, |data| data.attribute(1, &port.to_be_bytes()))
                });
            }

            rule.expression("nat", |nat| {
                nat.number(1, DNAT).number(2, family).number(3, REGISTER_1);
                if balancer.target.is_some() {
                    nat.number(5, REGISTER_2).number(7, WITH_PORT);
                }
                nat
            })
        });
    }

    /// Adds an element to a set or, with `chain`, to a verdict map.
    pub(crate) fn add_element(&mut self, set: &str, key: &[u8], chain: Option<&str>) {
        let elements = self.message(NEW_ELEMENTS, CREATE);
        elements.text(2, set).nest(3, |list| {
            list.nest(1, |element| {
                element.nest(1, |data| data.attribute(1, key));
                if let Some(chain) = chain {
                    element.nest(2, |data| {
                        data.nest(2, |verdict| verdict.number(1, JUMP).text(2, chain))
                    });
                }
                element
            })
        });
    }

    pub(crate) fn remove_element(&mut self, set: &str, key: &[u8]) {
        let elements = self.message(DELETE_ELEMENTS, REQUEST);
        elements
            .text(2, set)
            .nest(3, |list| list.nest(1, |element| element.nest(1, |data| data.attribute(1, key))));
    }

    /// Applies the changes if the ruleset is still at `generation`.
    pub(crate) fn commit(mut self, generation: u32) -> io::Result<()> {
        let Some(last) = self.messages.last_mut() else { return Ok(()) };
        last.set_flags(ACKNOWLEDGE);

        let mut begin =
            Message::new(BATCH_BEGIN, REQUEST, 0, [0, 0, 0, SUBSYSTEM.to_be_bytes()[1]]);
        begin.number(1, generation);
        let end = Message::new(BATCH_END, REQUEST, 0, [0, 0, 0, SUBSYSTEM.to_be_bytes()[1]]);

        let count = self.messages.len();
        let all = std::iter::once(begin).chain(self.messages).chain([end]);
        let bytes: Vec<u8> = (0..)
            .zip(all)
            .flat_map(|(number, mut message)| message.set_sequence(number).finish())
            .collect();
        if bytes.len() > BYTES_MAX {
            return Err(io::Error::other("the transaction is too large"));
        }

        let socket = open()?;
        socket.send_to(&bytes, &SocketAddr::new(0, 0), 0)?;
        loop {
            let (responses, _) = socket.recv_from_full()?;
            // The kernel reports all errors before it acknowledges the last message.
            if check(&responses)?.is_some_and(|number| number as usize == count) {
                return Ok(());
            }
        }
    }

    fn add_backend_map(&mut self, map: u32, backends: &[IpAddr]) {
        let (kind, length) = match self.family {
            Family::V4 => (ADDRESS_V4, 4),
            Family::V6 => (ADDRESS_V6, 16),
        };

        let set = self.message(NEW_SET, CREATE);
        set.text(2, UNNAMED)
            .number(3, ANONYMOUS_MAP)
            .number(4, INTEGER)
            .number(5, 4)
            .number(6, kind)
            .number(7, length)
            .number(10, map);
        set.nest(9, |description| {
            description.number(1, u32::try_from(backends.len()).unwrap_or(u32::MAX))
        });
        set.attribute(13, &BYTE_ORDERS);

        let indexed: Vec<(u32, &IpAddr)> = (0..).zip(backends).collect();
        for part in indexed.chunks(ELEMENTS_MAX) {
            let elements = self.message(NEW_ELEMENTS, CREATE);
            elements.text(2, UNNAMED).number(4, map).nest(3, |list| {
                for (number, backend) in part {
                    list.nest(1, |element| {
                        element.nest(1, |data| data.attribute(1, &number.to_ne_bytes()));
                        element.nest(2, |data| data.attribute(1, &octets(**backend)))
                    });
                }
                list
            });
        }
    }

    /// Starts a message. Attribute 1 is the table name in every message type.
    fn message(&mut self, kind: u16, flags: u16) -> &mut Message {
        let mut message = Message::new(kind, flags, 0, [number_of(self.family), 0, 0, 0]);
        message.text(1, &self.table);
        self.messages.push(message);
        self.messages.last_mut().expect("one was added")
    }
}

/// `NFPROTO_IPV4` or `NFPROTO_IPV6`.
fn number_of(family: Family) -> u8 {
    match family {
        Family::V4 => 2,
        Family::V6 => 10,
    }
}

/// A netlink message builder.
#[derive(Debug)]
struct Message(Vec<u8>);

impl Message {
    fn new(kind: u16, flags: u16, number: u32, extra: [u8; 4]) -> Self {
        let mut bytes = vec![0; 4];
        bytes.extend(kind.to_ne_bytes());
        bytes.extend(flags.to_ne_bytes());
        bytes.extend(number.to_ne_bytes());
        bytes.extend([0; 4]);
        bytes.extend(extra);
        Self(bytes)
    }

    fn set_flags(&mut self, flags: u16) {
        let present = u16::from_ne_bytes([self.0[6], self.0[7]]);
        self.0[6..8].copy_from_slice(&(present | flags).to_ne_bytes());
    }

    fn set_sequence(&mut self, number: u32) -> &mut Self {
        self.0[8..12].copy_from_slice(&number.to_ne_bytes());
        self
    }

    fn finish(&mut self) -> Vec<u8> {
        let length = u32::try_from(self.0.len()).expect("the length fits in 32 bits");
        self.0[..4].copy_from_slice(&length.to_ne_bytes());
        std::mem::take(&mut self.0)
    }

    fn attribute(&mut self, kind: u16, value: &[u8]) -> &mut Self {
        let length = u16::try_from(value.len() + 4).expect("the length fits in 16 bits");
        self.0.extend(length.to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    fn number(&mut self, kind: u16, value: u32) -> &mut Self {
        self.attribute(kind, &value.to_be_bytes())
    }

    fn text(&mut self, kind: u16, value: &str) -> &mut Self {
        self.attribute(kind, &[value.as_bytes(), &[0]].concat())
    }

    fn nest(&mut self, kind: u16, content: impl FnOnce(&mut Self) -> &mut Self) -> &mut Self {
        let start = self.0.len();
        self.0.extend([0; 2]);
        self.0.extend((kind | NESTED).to_ne_bytes());

        content(self);
        let length = u16::try_from(self.0.len() - start).expect("long lists are split into chunks");
        self.0[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        self
    }

    fn expression(&mut self, name: &str, data: impl FnOnce(&mut Self) -> &mut Self) -> &mut Self {
        self.nest(1, |expression| expression.text(1, name).nest(2, data))
    }
}

pub(super) fn open() -> io::Result<Socket> {
    let socket = Socket::new(NETLINK_NETFILTER)?;
    socket.bind_auto()?;
    Ok(socket)
}

/// Returns the last acknowledged sequence number, or the first error.
fn check(mut responses: &[u8]) -> io::Result<Option<u32>> {
    let mut last = None;
    while let Some(header) = responses.get(..16) {
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
        if length < 16 {
            break;
        }
        let Some(message) = responses.get(..length) else { break };

        let kind = u16::from_ne_bytes([header[4], header[5]]);
        // A dump that fails in the middle has its error in the last message.
        if kind == ERROR || kind == DONE {
            let code = message
                .get(16..20)
                .map_or(0, |code| i32::from_ne_bytes([code[0], code[1], code[2], code[3]]));
            if code != 0 {
                return Err(io::Error::from_raw_os_error(-code));
            }
            last = Some(u32::from_ne_bytes([header[8], header[9], header[10], header[11]]));
        }

        responses = responses.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(last)
}
