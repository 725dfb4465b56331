//! Detects a wrong host clock and describes it to the operator.

use std::error::Error;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::CertificateError;
use rustls_pki_types::UnixTime;
use time::OffsetDateTime;

use crate::identity::NodeIdentity;

/// Evidence that this host's clock is wrong, from the swarm's certificates or from the managers'
/// clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockFault {
    /// The time on this host.
    now: SystemTime,
    evidence: Evidence,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// The `notBefore` of a certificate in use.
    NotBefore(SystemTime),
    /// The `notAfter` of a certificate in use.
    NotAfter(SystemTime),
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
    pub fn not_yet_valid(now: SystemTime, begin: SystemTime) -> Self {
        Self { now, evidence: Evidence::NotBefore(begin) }
    }

    /// The certificate of a running manager has expired at `now`.
    pub fn expired(now: SystemTime, end: SystemTime) -> Self {
        Self { now, evidence: Evidence::NotAfter(end) }
    }

    /// Checks whether `now` is too early to create a swarm. A correct clock might see its root
    /// certificate as expired.
    pub fn before_first_swarm(now: SystemTime) -> Option<Self> {
        let first = UNIX_EPOCH + Duration::from_secs(FIRST_SWARM);
        (now < first).then_some(Self { now, evidence: Evidence::FirstSwarm(first) })
    }

    /// The managers report the time `managers`.
    pub fn differs_from_managers(now: SystemTime, managers: SystemTime) -> Self {
        Self { now, evidence: Evidence::Managers(managers) }
    }

    /// Checks the clock against a certificate that was just issued. With a correct clock, it is
    /// valid and not yet due for renewal.
    pub fn from_new_certificate(new: &NodeIdentity, now: SystemTime) -> Option<Self> {
        if now < new.not_before {
            return Some(Self::not_yet_valid(now, new.not_before));
        }

        let is_due = new.renew_at(0.0) <= now;
        if is_due { Some(Self::differs_from_managers(now, new.signed_at())) } else { None }
    }

    /// Formats `time` as a date, and adds the time of day if the date is today on this host.
    fn format_time(&self, time: SystemTime) -> String {
        if day(time) == day(self.now) { minute(time) } else { day(time) }
    }

    /// Recognizes a wrong clock in a connection error. A running manager renews its certificate in
    /// time, so it has expired only by a wrong clock, or after the whole swarm was switched off.
    pub fn from_connection_error(error: &(dyn Error + 'static)) -> Option<Self> {
        let mut next = Some(error);
        while let Some(error) = next {
            if let Some(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext {
                time,
                not_after,
            })) = error.downcast_ref()
            {
                return Some(Self::expired(system_time(*time), system_time(*not_after)));
            }
            if let Some(fault) = error.downcast_ref() {
                return Some(*fault);
            }

            // `io::Error::source` skips the wrapped error. Callers that wait for the same
            // connection share its error in an `Arc`.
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
            Evidence::NotBefore(begin) => {
                write!(f, "the swarm's certificates begin {}", self.format_time(begin))?
            }
            Evidence::NotAfter(end) => write!(
                f,
                "the swarm's certificates ended {}. If the swarm was switched off since then, run \
                 `swarm ca --renew-expired` on a manager. If not",
                self.format_time(end)
            )?,
            Evidence::Managers(time) => {
                write!(f, "the clocks of the swarm's managers say {}", minute(time))?
            }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeKey, NodeSubject, Role, RootCa};

    const DAY: Duration = Duration::from_secs(86_400);

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn the_message_names_both_times() {
        let begin = at(1_797_865_200);
        let text = ClockFault::not_yet_valid(at(60), begin).to_string();
        assert_eq!(
            text,
            "this host's clock says 1970-01-01 00:01, the swarm's certificates begin 2026-12-21: set the clock"
        );
        let text = ClockFault::before_first_swarm(at(60)).expect("the clock is wrong").to_string();
        assert_eq!(
            text,
            "this host's clock says 1970-01-01 00:01, no swarm is older than 2026-01-01: set the clock"
        );
        assert_eq!(ClockFault::before_first_swarm(begin), None);
        let text = ClockFault::differs_from_managers(at(60), begin).to_string();
        assert_eq!(
            text,
            "this host's clock says 1970-01-01 00:01, the clocks of the swarm's managers say 2026-12-21 15:00: set the clock"
        );
    }

    #[test]
    fn a_new_certificate_reveals_a_large_clock_error() {
        let issued = at(1_797_865_200);
        let ca = RootCa::create(issued).expect("a root");
        let subject =
            NodeSubject { node_id: "n1", role: Role::Worker, cluster_id: "c1", issued_from: None };
        let csr = NodeKey::generate().expect("a key").csr_pem().expect("a request");
        let chain = ca.sign_csr(&csr, subject, 90 * DAY, issued).expect("signs");
        let new = NodeIdentity::from_pem(&chain).expect("a certificate");
        assert_eq!(ClockFault::from_new_certificate(&new, issued), None);
        assert_eq!(
            ClockFault::from_new_certificate(&new, issued + 40 * DAY),
            None,
            "the certificate is not yet due"
        );
        let ahead =
            ClockFault::from_new_certificate(&new, issued + 80 * DAY).expect("the clock is wrong");
        assert!(
            ahead.to_string().contains(
                "2027-03-11 15:00, the clocks of the swarm's managers say 2026-12-21 15:00"
            ),
            "{ahead}"
        );
        let behind =
            ClockFault::from_new_certificate(&new, issued - DAY / 12).expect("the clock is wrong");
        assert!(
            behind
                .to_string()
                .contains("2026-12-21 13:00, the swarm's certificates begin 2026-12-21 14:00:"),
            "{behind}"
        );
    }
}
