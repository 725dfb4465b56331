//! Detects a wrong host clock and describes it to the operator.

use std::error::Error;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use time::OffsetDateTime;

use crate::identity::NodeIdentity;
use crate::x509;

/// Evidence that this host's clock is wrong, from the swarm's certificates or from the managers' clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockFault {
    /// The time on this host.
    now: SystemTime,
    evidence: Evidence,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// The `notBefore` of a certificate in use.
    Begin(SystemTime),
    /// The `notAfter` of a certificate in use.
    End(SystemTime),
    /// The time on the managers.
    Managers(SystemTime),
    /// The earliest possible creation time of a swarm.
    FirstSwarm(SystemTime),
}

/// 2026-01-01 as Unix time. No swarm of this implementation is older.
const FIRST_SWARM: u64 = 1_767_225_600;
/// The suffix of every [`ClockFault`] message.
const ADVICE: &str = ": set the clock";

impl ClockFault {
    /// A node or root certificate in use is not yet valid at `now`.
    pub fn before_begin(now: SystemTime, begin: SystemTime) -> Self {
        Self { now, evidence: Evidence::Begin(begin) }
    }

    /// The certificate of a running manager has expired at `now`.
    pub fn after_end(now: SystemTime, end: SystemTime) -> Self {
        Self { now, evidence: Evidence::End(end) }
    }

    /// Checks whether `now` is too early to create a swarm. A correct clock might see its root certificate as expired.
    pub fn before_first_swarm(now: SystemTime) -> Option<Self> {
        let first = UNIX_EPOCH + Duration::from_secs(FIRST_SWARM);
        (now < first).then_some(Self { now, evidence: Evidence::FirstSwarm(first) })
    }

    /// The managers report the time `managers`.
    pub fn other_than_managers(now: SystemTime, managers: SystemTime) -> Self {
        Self { now, evidence: Evidence::Managers(managers) }
    }

    /// Checks the clock against a certificate that was just issued. With a correct clock, it is valid and not yet due for renewal.
    pub fn from_new_certificate(new: &NodeIdentity, now: SystemTime) -> Option<Self> {
        if now < new.not_before {
            return Some(Self::before_begin(now, new.not_before));
        }
        (new.renew_at(0.0) <= now).then(|| Self::other_than_managers(now, new.signed_at()))
    }

    /// Finds a clock message in a node's status message, which lists the node's problems.
    pub fn find_in(status_message: &str) -> Option<&str> {
        status_message.split("; ").find(|problem| problem.ends_with(ADVICE))
    }

    /// Formats `time` as a date, and adds the time of day if the date is today on this host.
    fn other_time(&self, time: SystemTime) -> String {
        if day(time) == day(self.now) { minute(time) } else { day(time) }
    }

    /// Recognizes a wrong clock in a connection error. A running manager renews its certificate in time, so only a wrong clock sees it as
    /// expired.
    pub fn from_connection_error(error: &(dyn Error + 'static)) -> Option<Self> {
        let mut next = Some(error);
        while let Some(error) = next {
            if let Some(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after })) = error.downcast_ref() {
                return Some(Self::after_end(system_time(*time), system_time(*not_after)));
            }
            if let Some(fault) = error.downcast_ref() {
                return Some(*fault);
            }
            // `io::Error::source` skips the wrapped error. Callers that wait for the same connection share its error in an `Arc`.
            let shared = error.downcast_ref::<Arc<io::Error>>().map(|shared| &**shared);
            let wrapped = error.downcast_ref::<io::Error>().or(shared).and_then(io::Error::get_ref);
            next = wrapped.map(|inner| inner as &(dyn Error + 'static)).or_else(|| error.source());
        }
        None
    }
}

impl fmt::Display for ClockFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "this host's clock says {}, ", minute(self.now))?;
        match self.evidence {
            Evidence::Begin(begin) => write!(f, "the swarm's certificates begin {}", self.other_time(begin))?,
            Evidence::End(end) => write!(f, "the swarm's certificates ended {}", self.other_time(end))?,
            Evidence::Managers(time) => write!(f, "the clocks of the swarm's managers say {}", minute(time))?,
            Evidence::FirstSwarm(time) => write!(f, "no swarm is older than {}", day(time))?,
        }
        f.write_str(ADVICE)
    }
}

impl Error for ClockFault {}

fn day(time: SystemTime) -> String {
    let time = OffsetDateTime::from(time);
    format!("{:04}-{:02}-{:02}", time.year(), u8::from(time.month()), time.day())
}

fn minute(time: SystemTime) -> String {
    let of_day = OffsetDateTime::from(time);
    format!("{} {:02}:{:02}", day(time), of_day.hour(), of_day.minute())
}

fn system_time(time: UnixTime) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(time.as_secs())
}

/// Wraps a verifier and also accepts certificates that are not yet valid.
///
/// The CA never postdates a certificate. A `notBefore` in the future therefore shows a wrong clock on this host or on the signing manager.
/// Rejecting the certificate would protect nothing, and would cut a host with a slow clock off from some nodes only. Expiry is still
/// checked against this host's clock.
#[derive(Debug)]
pub(crate) struct BeginIgnored<T: ?Sized>(pub(crate) Arc<T>);

/// Verifies the chain at `now`. If it is not yet valid, verifies it again at its latest `notBefore`.
fn verify_since_begin<T>(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
    verify: impl Fn(UnixTime) -> Result<T, rustls::Error>,
) -> Result<T, rustls::Error> {
    match verify(now) {
        Err(rustls::Error::InvalidCertificate(CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. })) => {
            let begins = std::iter::once(leaf).chain(intermediates).filter_map(|der| x509::parse(der).ok());
            let begin = begins.map(|certificate| x509::system_time(certificate.validity().not_before)).max().unwrap_or(UNIX_EPOCH);
            verify(UnixTime::since_unix_epoch(begin.duration_since(UNIX_EPOCH).unwrap_or_default()))
        }
        verified => verified,
    }
}

impl ServerCertVerifier for BeginIgnored<dyn ServerCertVerifier> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verify = |at| self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, at);
        verify_since_begin(end_entity, intermediates, now, verify)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

impl ClientCertVerifier for BeginIgnored<dyn ClientCertVerifier> {
    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        verify_since_begin(end_entity, intermediates, now, |at| self.0.verify_client_cert(end_entity, intermediates, at))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeKey, NodeSubject, Role, RootCa};

    const DAY: Duration = Duration::from_secs(86_400);

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn the_sentence_names_both_times() {
        let begin = at(1_797_865_200);
        let text = ClockFault::before_begin(at(60), begin).to_string();
        assert_eq!(text, "this host's clock says 1970-01-01 00:01, the swarm's certificates begin 2026-12-21: set the clock");
        let text = ClockFault::before_first_swarm(at(60)).expect("is wrong").to_string();
        assert_eq!(text, "this host's clock says 1970-01-01 00:01, no swarm is older than 2026-01-01: set the clock");
        assert_eq!(ClockFault::before_first_swarm(begin), None);
        let text = ClockFault::other_than_managers(at(60), begin).to_string();
        assert_eq!(text, "this host's clock says 1970-01-01 00:01, the clocks of the swarm's managers say 2026-12-21 15:00: set the clock");
    }

    #[test]
    fn a_new_certificate_tells_of_clocks_that_are_far_off() {
        let issued = at(1_797_865_200);
        let ca = RootCa::create(issued).expect("a root");
        let subject = NodeSubject { node_id: "n1", role: Role::Worker, cluster_id: "c1", issued_from: None };
        let csr = NodeKey::generate().expect("a key").csr_pem().expect("a request");
        let chain = ca.sign_csr(&csr, subject, 90 * DAY, issued).expect("signs");
        let new = NodeIdentity::from_pem(&chain).expect("a certificate");
        assert_eq!(ClockFault::from_new_certificate(&new, issued), None);
        assert_eq!(ClockFault::from_new_certificate(&new, issued + 40 * DAY), None, "it does no harm");
        let ahead = ClockFault::from_new_certificate(&new, issued + 80 * DAY).expect("is wrong");
        assert!(ahead.to_string().contains("2027-03-11 15:00, the clocks of the swarm's managers say 2026-12-21 15:00"), "{ahead}");
        let behind = ClockFault::from_new_certificate(&new, issued - DAY / 12).expect("is wrong");
        assert!(behind.to_string().contains("2026-12-21 13:00, the swarm's certificates begin 2026-12-21 14:00:"), "{behind}");
    }
}
