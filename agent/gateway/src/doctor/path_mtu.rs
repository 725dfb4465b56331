//! Decides when the MTU of a path is measured, and which MTU the networks of this node get. Does no
//! I/O.
//!
//! A router may drop large packets without an ICMP error, so only probes reveal the MTU. The
//! narrowest path sets it for all.

use super::paths::{PATH_MTU_MIN, PeerPath};
use std::collections::BTreeMap;

/// A result is valid for a minute.
const VALID_ROUNDS: u64 = 30;

#[derive(Default)]
pub(super) struct PathMtus {
    round: u64,
    measurements: BTreeMap<PeerPath, Measurement>,
}

struct Measurement {
    /// `None` if the path carries the largest packets.
    mtu: Option<u16>,
    valid_until_round: u64,
}

impl PathMtus {
    /// Returns those of the `replying` paths that need a measurement. `paths` has all paths in use,
    /// in ascending order.
    pub(super) fn plan_round(
        &mut self,
        paths: &[PeerPath],
        replying: impl Iterator<Item = PeerPath>,
    ) -> Vec<PeerPath> {
        self.round += 1;
        let is_valid = |measurement: &Measurement| measurement.valid_until_round > self.round;

        // A former path counts a little longer, because one with another transport may have taken
        // its place.
        self.measurements
            .retain(|path, measurement| is_valid(measurement) || paths.binary_search(path).is_ok());

        replying.filter(|path| !self.measurements.get(path).is_some_and(is_valid)).collect()
    }

    /// `passed` is the largest probe that got a reply, and `sent` the largest of all. A failing
    /// path keeps its MTU.
    pub(super) fn record(&mut self, path: PeerPath, passed: u16, sent: u16) {
        let mtu = match passed {
            _ if passed >= sent => None,
            PATH_MTU_MIN.. => Some(passed),
            _ => self.measurements.get(&path).and_then(|measurement| measurement.mtu),
        };

        self.measurements
            .insert(path, Measurement { mtu, valid_until_round: self.round + VALID_ROUNDS });
    }

    pub(super) fn lowest(&self) -> Option<u16> {
        self.measurements.values().filter_map(|measurement| measurement.mtu).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mtu_follows_the_narrowest_path_and_outlasts_its_failure() {
        let mut mtus = PathMtus::default();
        let mut measure_for_a_minute = |sizes: &[u16]| {
            let paths = Vec::from_iter((0..).take(sizes.len()).map(PeerPath::sample));
            let mut count = 0;
            for _ in 0..VALID_ROUNDS {
                for path in mtus.plan_round(&paths, paths.iter().copied()) {
                    mtus.record(path, sizes[usize::from(path.remote.port())], 1500);
                    count += 1;
                }
            }
            assert_eq!(count, sizes.len());
            mtus.lowest()
        };
        assert_eq!(measure_for_a_minute(&[1500, 576]), None);
        assert_eq!(measure_for_a_minute(&[1450, 1400]), Some(1400));
        assert_eq!(measure_for_a_minute(&[1450, 0]), Some(1400));
        assert_eq!(measure_for_a_minute(&[1450]), Some(1450));
        assert_eq!(measure_for_a_minute(&[1500]), None);
    }
}
