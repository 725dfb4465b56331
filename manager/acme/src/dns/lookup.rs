//! Reads DNS around a challenge. Split DNS or a firewall may hide the public records from the
//! leader, so no failed query fails an order.

use futures_util::future::join_all;
use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RData, RecordType},
};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};
use swarm_dns_providers::resolve_primary;
use swarm_state::DnsChallengeRecord;
use swarm_types::DnsZoneSpec;
use tokio::{net::UdpSocket, time::timeout};

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Ends a loop of CNAMEs.
const CNAMES_MAX: usize = 8;
/// Fits one packet on any path.
const RESPONSE_BYTES_MAX: u16 = 1232;

/// The first server that responds decides.
pub(super) struct Resolvers(Vec<SocketAddr>);

impl Resolvers {
    pub(super) async fn of_zone(spec: &DnsZoneSpec) -> Self {
        if !spec.resolvers.is_empty() {
            return Self(spec.resolvers.clone());
        }

        // Without the file, libc also asks the local host.
        let file = tokio::fs::read_to_string("/etc/resolv.conf")
            .await
            .unwrap_or_else(|_| "nameserver 127.0.0.1".to_owned());
        let addresses = file.lines().filter_map(|line| {
            line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok()
        });

        // Only RFC 2136 has a primary, and the update reports one that does not resolve.
        let primary = resolve_primary(spec).await;
        let of_host = addresses.map(|address| SocketAddr::new(address, 53));
        Self(primary.into_iter().chain(of_host).collect())
    }

    /// Returns the end of the CNAMEs at `_acme-challenge.HOST`. A wildcard CNAME delegates nothing,
    /// because the new record replaces it.
    pub(super) async fn find_delegation(&self, host: &str) -> Option<String> {
        let mut target = self.find_cname(&format!("_acme-challenge.{host}")).await?;
        if self.find_cname(&format!("_swarm-probe.{host}")).await.as_ref() == Some(&target) {
            return None;
        }

        for _ in 0..CNAMES_MAX {
            let Some(next) = self.find_cname(&target).await else { break };
            target = next;
        }
        Some(target)
    }

    async fn find_cname(&self, name: &str) -> Option<String> {
        self.query(name, RecordType::CNAME).await.iter().find_map(|data| match data {
            RData::CNAME(target) => {
                Some(target.0.to_ascii().trim_end_matches('.').to_ascii_lowercase())
            }
            _ => None,
        })
    }

    /// Whether `host` has its address only from a wildcard above it, which any record below `host`
    /// turns off (RFC 4592).
    ///
    /// A name below `*.HOST` resolves only if `HOST` does not exist. The apex exists, so its probe
    /// reveals a server with other rules.
    pub(super) async fn depends_on_wildcard(&self, host: &str, zone: &str) -> bool {
        host != zone
            && !self.query_addresses(&format!("_swarm-probe.*.{host}")).await.is_empty()
            && self.query_addresses(&format!("_swarm-probe.*.{zone}")).await.is_empty()
    }

    /// Returns when all name servers of the zone have the record. The caller limits the time.
    pub(super) async fn wait_for_record(&self, record: &DnsChallengeRecord) {
        loop {
            let answers = self.query(&record.zone, RecordType::NS).await;
            let servers: Vec<_> = answers
                .iter()
                .filter_map(
                    |data| if let RData::NS(name) = data { Some(name.0.to_ascii()) } else { None },
                )
                .collect();

            let results =
                join_all(servers.iter().map(|server| self.has_record(server, record))).await;
            if !results.is_empty() && !results.contains(&false) {
                return;
            }

            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn has_record(&self, server: &str, record: &DnsChallengeRecord) -> bool {
        let addresses = self
            .query_addresses(server)
            .await
            .iter()
            .filter_map(RData::ip_addr)
            .map(|ip| SocketAddr::new(ip, 53))
            .collect();

        let answers = Self(addresses).query(&record.name, RecordType::TXT).await;
        answers.iter().any(|data| match data {
            RData::TXT(text) => text.txt_data.concat() == record.value.as_bytes(),
            _ => false,
        })
    }

    async fn query_addresses(&self, name: &str) -> Vec<RData> {
        join_all([RecordType::A, RecordType::AAAA].map(|kind| self.query(name, kind)))
            .await
            .concat()
    }

    async fn query(&self, name: &str, kind: RecordType) -> Vec<RData> {
        for server in &self.0 {
            let response = timeout(QUERY_TIMEOUT, query_server(*server, name, kind)).await;
            match response.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(answers) => return answers,
                Err(error) => {
                    tracing::debug!(%server, name, %kind, %error, "a DNS query has failed")
                }
            }
        }
        Vec::new()
    }
}

async fn query_server(server: SocketAddr, name: &str, kind: RecordType) -> io::Result<Vec<RData>> {
    let name = Name::from_labels(name.split_terminator('.').map(str::as_bytes))
        .map_err(io::Error::other)?;
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(Query::query(name, kind));
    request.edns.get_or_insert_default().set_max_payload(RESPONSE_BYTES_MAX);

    let local: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((local, 0)).await?;
    socket.connect(server).await?;
    socket.send(&request.to_vec().map_err(io::Error::other)?).await?;

    let mut buffer = vec![0; RESPONSE_BYTES_MAX.into()];
    let length = socket.recv(&mut buffer).await?;
    let response = Message::from_vec(&buffer[..length]).map_err(io::Error::other)?;

    if response.metadata.id != request.metadata.id {
        return Err(io::Error::other("the response belongs to another query"));
    }
    match response.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => {
            Ok(response.answers.into_iter().map(|record| record.data).collect())
        }
        code => Err(io::Error::other(code.to_string())),
    }
}
