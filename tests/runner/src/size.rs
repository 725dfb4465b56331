//! Decides which target of `make` runs a test or a scenario.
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

/// `scripts/setup.sh hosts` provides these.
const NEEDS_OF_TEST: [&str; 4] = ["root", "a host", "curl", "busybox"];
/// The scenario with the promises of the README.
const SCENARIO_OF_TEST: &str = "smoke";
/// These scenarios are slow, and most repeat in a special setting what others check. CI has no time
/// for them.
const SCENARIOS_OF_TEST_LONG: [&str; 22] = [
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
    "newest docker cli on the engine",
    "oldest docker cli on a cluster",
    "oldest docker cli on the engine",
    "restarts",
    "slow engine",
    "turns of backups",
];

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

impl Size {
    pub(crate) fn of_scenario(name: &str) -> Self {
        if name == SCENARIO_OF_TEST {
            Self::Test
        } else if SCENARIOS_OF_TEST_LONG.contains(&name) {
            Self::TestLong
        } else {
            Self::TestAll
        }
    }

    /// Returns the target that runs a test of this size by its name.
    pub(crate) fn make_target(self) -> &'static str {
        match self {
            Self::Unit => "unit",
            Self::Test => "test",
            Self::TestAll | Self::TestLong => "test-all",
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
