//! Decides which target of `make` runs a test or a check.
//!
//! `cargo test` must pass for any user, so a test that needs more has an `#[ignore]` attribute. Its
//! reason says what runs the test:
//!
//! | Reason | Runs in |
//! |---|---|
//! | none | `make unit` |
//! | `needs root`, `needs a host`, `needs curl`, `needs busybox` | `make test` |
//! | any other `needs …` | `make test-all` |
//! | `long: …` | a script of `make test-long` |
//! | `not a test: …` | another test or a script, as its entry point |
//! | any other | nothing, so it counts as skipped |

use crate::scenario::full_name;

/// `scripts/setup.sh hosts` provides these.
const NEEDS_OF_TEST: [&str; 4] = ["root", "a host", "curl", "busybox"];
/// The scenario with the promises of the README.
const SCENARIO_OF_TEST: &str = "smoke";
/// These scenarios are slow, and most repeat in a special setting what others check. CI has no time
/// for them.
const SCENARIOS_OF_TEST_LONG: [&str; 24] = [
    "adoption",
    "changing networks",
    "clocks",
    "cloud networks",
    "containers on the cluster socket",
    "distant managers",
    "encryption switch",
    "example etcd",
    "example observability",
    "example vote",
    "external ca",
    "image sharing among managers",
    "later engine",
    "macvlan",
    "manager behind a NAT",
    "manager copies",
    "newest docker cli on a cluster",
    "newest docker cli on the engine",
    "oldest docker cli on a cluster",
    "oldest docker cli on the engine",
    "restarts",
    "single Docker host",
    "slow engine",
    "turns of backups",
];
/// The slowest checks of the other scenarios. In a sequence, only the last ones can be left out.
const CHECKS_OF_TEST_LONG: [&str; 19] = [
    "autolock and ca: rotation to a custom root survives failover",
    "data: PostgreSQL keeps every row through random operations",
    "demo: one node runs the shop",
    "deployments: the walkthrough of the guestbook passes",
    "image sharing: a build on a worker with the containerd store runs everywhere",
    "image sharing: a failed look-up keeps the deployed image",
    "image sharing: a pull waits for a download slot",
    "image sharing: a stack returns to an old build of the containerd store",
    "image sharing: a transfer survives a killed manager and a lost source",
    "image sharing: old images are removed",
    "image sharing: the newest build counts, also while its node is away",
    "trouble: all views agree on a broken node, and the advice cures it",
    "web: every screen is accessible, and the keyboard searches",
    "web: jobs of three CI systems deploy, and bad tokens are refused",
    "web: people log in at a provider, also with a new key and in an election",
    "web: the page survives an election, a lost quorum and a restart",
    "web: the proxy serves the page and a terminal, and avoids a lost manager",
    "workloads: PostgreSQL moves under writers and through crashes with every row",
    "workloads: the walkthrough of the unattended guestbook passes",
];

/// The checks that a run asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Selection<'a> {
    /// A part of the full name.
    pub(crate) filter: &'a str,
    pub(crate) sizes: &'a [Size],
}

/// The smallest target of `make` that runs a test. Each test has one size, so runs of different
/// sizes repeat nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Size {
    Unit,
    Test,
    TestAll,
    TestLong,
}

/// The meaning of the reason in an `#[ignore]` attribute.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum IgnoreReason {
    RunsIn(Size),
    RunsElsewhere,
    Unknown,
}

impl Selection<'_> {
    pub(crate) fn includes(self, scenario: &str, check: &str) -> bool {
        let name = full_name(scenario, check);
        name.contains(self.filter) && self.sizes.contains(&Size::of_check(scenario, &name))
    }
}

impl Size {
    fn of_check(scenario: &str, full_name: &str) -> Self {
        if scenario == SCENARIO_OF_TEST {
            Self::Test
        } else if SCENARIOS_OF_TEST_LONG.contains(&scenario)
            || CHECKS_OF_TEST_LONG.contains(&full_name)
        {
            Self::TestLong
        } else {
            Self::TestAll
        }
    }

    /// Returns the value of the runner's flag.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Unit => "unit",
            Self::Test => "test",
            Self::TestAll => "test-all",
            Self::TestLong => "test-long",
        }
    }

    /// Returns the target that runs a test of this size by its name.
    pub(crate) fn make_target(self) -> &'static str {
        match self {
            Self::Unit | Self::Test | Self::TestAll => self.name(),
            Self::TestLong => Self::TestAll.name(),
        }
    }
}

impl IgnoreReason {
    pub(crate) fn parse(reason: &str) -> Self {
        if reason.starts_with("long: ") || reason.starts_with("not a test: ") {
            return Self::RunsElsewhere;
        }

        match reason.strip_prefix("needs ") {
            Some(need) if NEEDS_OF_TEST.contains(&need) => Self::RunsIn(Size::Test),
            Some(_) => Self::RunsIn(Size::TestAll),
            None => Self::Unknown,
        }
    }
}
