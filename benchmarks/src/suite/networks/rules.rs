//! Measures the cost of one endpoint change in the data plane of a node whose network has many
//! services.

use crate::benchmark::{Benchmark, Options, median, worst};
use crate::{report::Measurement, usage::ResourceUsage};
use anyhow::{Result, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};
use swarm_dataplane::{
    Dataplane, DesiredState, Netns, Network, Peer, Prefix, Subnet, UserspaceTunnel,
};

pub(crate) const BENCHMARK: Benchmark = Benchmark {
    name: "rules",
    title: "A change among 500 services on one network, on a node",
    run,
};

const SERVICES: u32 = 500;
const TASKS: u32 = 2;
const CHANGES: usize = 50;
const CHANGES_QUICK: usize = 10;
const CHANGE_MAX: Duration = Duration::from_millis(10);

/// A data plane in an isolated network namespace, which is removed on drop.
pub(super) struct IsolatedDataplane {
    pub(super) name: String,
    pub(super) plane: Dataplane,
}

impl IsolatedDataplane {
    pub(super) fn new(label: &str) -> Result<Self> {
        let name = format!("bench-{label}-{}", std::process::id());
        let (host, _) = Netns::ensure(&name)?;
        // No network is encrypted here.
        let none = std::path::PathBuf::new;
        let userspace_tunnel = UserspaceTunnel {
            program: none(),
            build_command: Arc::new(|_| Command::new("false")),
            socket: none(),
            log: none(),
        };
        Ok(Self { plane: Dataplane::new(Prefix::of(&name), host, userspace_tunnel), name })
    }

    pub(super) fn ensure(&mut self, desired: &DesiredState) -> Result<()> {
        let errors = self.plane.ensure(desired).errors;
        ensure!(errors.is_empty(), "{errors:?}");
        Ok(())
    }
}

impl Drop for IsolatedDataplane {
    fn drop(&mut self) {
        if let Err(left) = self.plane.clear() {
            eprintln!("left behind: {left:?}");
        }
        if let Err(error) = Netns::remove(&self.name) {
            eprintln!("left behind: {} ({error})", self.name);
        }
    }
}

fn run(options: Options) -> Result<Vec<Measurement>> {
    let mut host = IsolatedDataplane::new("rules")?;
    host.ensure(&desired(false)?)?;
    let states = [desired(true)?, desired(false)?];
    let mut took = Vec::new();
    let before = ResourceUsage::of(std::process::id())?;
    for state in states.iter().cycle().take(if options.quick { CHANGES_QUICK } else { CHANGES }) {
        let started_at = Instant::now();
        let report = host.plane.update(state);
        took.push(started_at.elapsed());
        ensure!(report.errors.is_empty() && report.added == 1, "not one change: {report:?}");
    }
    let cpu_time =
        (ResourceUsage::of(std::process::id())?.cpu - before.cpu).div_f64(took.len() as f64);
    let format_value = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1000.0);
    Ok(vec![Measurement {
        label: format!(
            "{SERVICES} services of {TASKS} tasks; a task leaves one of them or comes back, {} times",
            took.len()
        ),
        // For the rest of the wall time the kernel waits until the old rules are unused. Traffic
        // does not wait for that.
        ours: format!(
            "CPU time {}; from start to end median {}, worst {}",
            format_value(cpu_time),
            format_value(median(&took)),
            format_value(worst(&took))
        ),
        target: format!("≤ {} CPU time", format_value(CHANGE_MAX)),
        reached: Some(cpu_time <= CHANGE_MAX),
        ..Measurement::default()
    }])
}

/// Describes all services with all their tasks. `without` omits one task.
fn desired(without: bool) -> Result<DesiredState> {
    let address =
        |number: u32| IpAddr::V4(Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 64, 0, 0)) + number));
    let tasks = |service: u32| (0..TASKS).map(move |task| address(10_000 + service * TASKS + task));
    let behind = |service: u32| {
        tasks(service)
            .skip(usize::from(without && service == SERVICES / 2))
            .collect::<BTreeSet<_>>()
    };
    let network = Network {
        vni: 4100,
        subnets: vec![Subnet { range: "10.64.0.0/16".parse()?, gateway: address(1) }],
        mtu: 1450,
        tcp_mtu: None,
        encrypted: false,
        local: BTreeSet::new(),
        transit: Default::default(),
        avoided: Default::default(),
        contested: Default::default(),
        remote: (0..SERVICES).flat_map(tasks).map(|task| (task, 2)).collect(),
        services: (0..SERVICES).map(|service| (address(1000 + service), behind(service))).collect(),
    };
    Ok(DesiredState {
        checks_ingress_sources: false,
        node: 1,
        vtep: Ipv4Addr::new(192, 0, 2, 1).into(),
        data_port: 4789,
        nodes: BTreeMap::from([(2, Peer { vtep: Ipv4Addr::new(192, 0, 2, 2).into() })]),
        networks: BTreeMap::from([("bench".to_owned(), network)]),
        mesh: None,
        tunnel: None,
    })
}
