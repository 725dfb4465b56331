//! Measures a file system, and decides when it counts as full.

use std::{io, path::Path};

/// A task needs space for its image, its log and its own files. A node without tasks is an outage,
/// so the margin is small.
const FREE_BYTES_MIN: u64 = 256 << 20;
const FREE_INODES_MIN: u64 = 5000;
/// A small disk needs only this fraction of its size.
const SMALL_DISK_DIVISOR: u64 = 20;

#[derive(Debug, Clone, Copy)]
pub struct DiskUsage {
    pub bytes: Capacity,
    pub inodes: Capacity,
}

/// Both numbers are zero if the file system has no limit. Neither includes the reserve of root.
#[derive(Debug, Clone, Copy, Default)]
pub struct Capacity {
    used: u64,
    pub available: u64,
}

impl DiskUsage {
    pub fn of(path: &Path) -> io::Result<Self> {
        let disk = nix::sys::statvfs::statvfs(path)?;
        let to_bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());

        Ok(Self {
            bytes: Capacity {
                used: to_bytes(disk.blocks().saturating_sub(disk.blocks_free())),
                available: to_bytes(disk.blocks_available()),
            },
            inodes: Capacity {
                used: disk.files().saturating_sub(disk.files_free()),
                available: disk.files_available(),
            },
        })
    }

    /// As `df` shows it, for the bytes or the inodes, whichever is higher.
    pub fn percent(self) -> u64 {
        self.bytes.percent().max(self.inodes.percent())
    }

    /// A disk that was full needs twice the margin, so that one small file does not switch the node
    /// back and forth.
    pub fn is_full(self, was_full: bool) -> bool {
        let margin_factor = if was_full { 2 } else { 1 };
        let lacks = |capacity: Capacity, free_min: u64| {
            let margin = free_min.min(capacity.total() / SMALL_DISK_DIVISOR);
            capacity.available < margin * margin_factor
        };

        lacks(self.bytes, FREE_BYTES_MIN) || lacks(self.inodes, FREE_INODES_MIN)
    }
}

impl Capacity {
    fn total(self) -> u64 {
        self.used.saturating_add(self.available)
    }

    fn percent(self) -> u64 {
        self.used.saturating_mul(100).div_ceil(self.total().max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_recovers_only_with_twice_the_margin() {
        for (size_mib, free_mib, expected) in [
            (20_000, 255, [true, true]),
            (20_000, 511, [false, true]),
            (20_000, 512, [false, false]),
            (400, 41, [false, false]),
            (0, 0, [false, false]),
        ] {
            let disk = DiskUsage {
                bytes: Capacity { used: (size_mib - free_mib) << 20, available: free_mib << 20 },
                inodes: Capacity::default(),
            };
            assert_eq!(
                [false, true].map(|was_full| disk.is_full(was_full)),
                expected,
                "{free_mib} of {size_mib} MiB"
            );
        }
        let without_inodes = DiskUsage {
            bytes: Capacity { used: 0, available: 1 << 40 },
            inodes: Capacity { used: 1 << 20, available: 9 },
        };
        assert_eq!((without_inodes.is_full(false), without_inodes.percent()), (true, 100));
    }
}
