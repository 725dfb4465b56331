//! Runs the autoscaler and the planner in a closed loop: the running tasks share the load, and each
//! second has one sample.

use crate::world::{World, label};
use proptest::prelude::*;
use serde_json::json;
use std::{sync::Arc, time::Duration};
use swarm_planner::autoscale::{Autoscaler, TaskSample, UsageSample, scaled_service};
use swarm_specs::service_status::replicas;
use swarm_state::{Change, Object};
use swarm_types::{autoscale::*, *};

const POLICY: &str = "min=2,max=30,cpu=1,down-after=60s,warmup=5s";

struct ClosedLoop {
    world: World,
    autoscaler: Autoscaler,
    elapsed: Duration,
    status: AutoscaleStatus,
}

impl ClosedLoop {
    fn new(policy: &str, count: u64, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut world = World::with_nodes(2).service_with("web", count, |spec| {
            label(AUTOSCALE_LABEL, policy)(spec);
            edit(spec);
        });
        world.settle();
        world.advance(100);
        Self {
            world,
            autoscaler: Autoscaler::default(),
            elapsed: Duration::ZERO,
            status: AutoscaleStatus::default(),
        }
    }

    /// Returns the decided counts. The load is in cores and in requests per second.
    fn run(&mut self, seconds: usize, load: f64) -> Vec<u64> {
        self.run_with(seconds, load, |_| {})
    }

    fn run_with(&mut self, seconds: usize, load: f64, edit: impl Fn(&mut UsageSample)) -> Vec<u64> {
        let run_second = |_| {
            self.world.advance(1);
            self.elapsed += Duration::from_secs(1);
            self.world.step();
            self.world.run_agents();
            let mut sample = self.sample(load);
            edit(&mut sample);
            let service = Arc::clone(self.world.get("web"));
            let (status, decision) = self.autoscaler.observe(
                &self.world.state,
                &service,
                &sample,
                self.world.now,
                self.elapsed,
            )?;
            self.status = status;
            self.world.commit(
                Actor::Planner,
                vec![Change::update(Object::Service(Arc::new(scaled_service(
                    &service, decision?,
                ))))],
            );
            Some(self.count())
        };
        (0..seconds).filter_map(run_second).collect()
    }

    /// Each task has 1 GiB, and takes four more cores while it starts.
    fn sample(&self, load: f64) -> UsageSample {
        let running = Vec::from_iter(
            self.world.state.tasks().filter(|task| task.status.state == TaskState::Running),
        );
        let tasks = running.iter().filter_map(|task| {
            let start_cores =
                if self.world.now.since(task.running_since?).as_secs() <= 5 { 4.0 } else { 0.0 };
            let cores = load / running.len() as f64 + start_cores;
            Some((
                (task.id, task.node_id?),
                TaskSample { age: Duration::ZERO, cores, memory_bytes: f64::from(1 << 30) },
            ))
        });
        let requests = Some([(self.world.get("web").id, load)].into());
        UsageSample {
            interval: Duration::from_secs(1),
            tasks: tasks.collect(),
            requests,
            silent_proxies: 0,
        }
    }

    fn count(&self) -> u64 {
        replicas(self.world.get("web"))
    }
}

const NONE: [u64; 0] = [];

fn limit_cpu(spec: &mut ServiceSpec) {
    spec.task_template.resources =
        serde_json::from_value(json!({"Limits": {"NanoCPUs": 1_250_000_000}}))
            .expect("valid resources");
}

#[test]
fn a_fourfold_load_takes_one_step_up_and_one_down_after_the_window() {
    let mut web = ClosedLoop::new(POLICY, 2, |_| {});
    let before = Arc::clone(web.world.get("web"));
    assert_eq!([web.run(20, 2.0), web.run(1, 5.0), web.run(2, 8.0)], [vec![], vec![], vec![8]]);
    assert_eq!([web.run(100, 8.0), web.run(59, 2.5)].concat(), NONE);
    assert_eq!(web.status.message, "removes replicas in 5s if the load stays low");
    assert_eq!(web.run(100, 2.5), [3]);
    let after = web.world.get("web");
    assert_eq!(after.scaling_decisions[0].reason, "cpu 4 cores per replica, target 1 cores");
    assert_eq!(
        (after.spec_version, &after.previous, &after.revision),
        (before.spec_version, &None, &before.revision)
    );
}

#[test]
fn a_peak_and_a_load_within_the_tolerance_change_nothing() {
    let mut web = ClosedLoop::new(POLICY, 12, |_| {});
    assert_eq!(
        [web.run(70, 13.1), web.run(70, 10.9), web.run(2, 100.0), web.run(20, 12.0)].concat(),
        NONE
    );
    assert_eq!(web.run(15, 13.5), [14]);
    assert_eq!(web.run(30, 100.0), [30]);
    assert_eq!(
        (web.status.obstacle, &*web.status.message),
        (Some(Obstacle::Max), "the load needs 100 replicas, and max is 30")
    );
}

#[test]
fn an_update_or_a_canary_adds_no_replica() {
    for (order, parallelism, canary) in [
        ("start-first", 0, "0"),
        ("start-first", 1, "0"),
        ("stop-first", 1, "0"),
        ("stop-first", 1, "2"),
    ] {
        let mut web = ClosedLoop::new(&format!("{POLICY},memory=1G"), 5, limit_cpu);
        web.world.update("web", |spec| {
            spec.update_config =
                serde_json::from_value(json!({"Order": order, "Parallelism": parallelism}))
                    .unwrap();
            label("swarm.canary", canary)(spec);
        });
        web.world.image("web", "image:2");
        assert_eq!(web.run(100, 5.0), NONE, "{order}");
        assert_eq!(web.world.update_status("web").starts_with("completed"), canary == "0");
    }
}

#[test]
fn a_canary_only_grows_and_each_rollback_keeps_the_count() {
    let mut web = ClosedLoop::new("max=9,requests=1,down-after=9s", 2, label("swarm.canary", "1"));
    web.world.image("web", "image:2");
    let canary = web.world.get("web").canary;
    assert_eq!([web.run(9, 4.0), web.run(30, 0.0)].concat(), [4]);
    assert_eq!(web.world.get("web").canary, canary);
    web.world.rollback("web");
    web.world.update("web", |spec| {
        spec.update_config = serde_json::from_value(
            json!({"FailureAction": "rollback", "Monitor": 100_000_000_000_u64}),
        )
        .unwrap();
        spec.labels.remove("swarm.canary");
    });
    web.world.image("web", "image:3");
    assert_eq!((web.count(), web.run(30, 7.0)), (4, vec![7]));
    web.world.report("web.1", TaskState::Failed);
    web.world.settle_for(30);
    assert_eq!(
        (web.count(), &*web.world.update_status("web")),
        (7, "rollback_completed: rollback completed")
    );
}

#[test]
fn throttled_tasks_double_and_pending_ones_add_nothing() {
    let mut web = ClosedLoop::new(&POLICY.replace("cpu=1", "cpu=80%"), 2, limit_cpu);
    assert_eq!(web.run(100, 8.0), [4, 8]);
    ["n1", "n2"].into_iter().for_each(|node| web.world.availability(node, Availability::Pause));
    assert_eq!(web.run(100, 100.0), [16]);
    assert_eq!(web.run(100, 1.0), [2]);
}

#[test]
fn short_bursts_at_the_limit_add_no_replica() {
    let mut web = ClosedLoop::new(POLICY, 4, limit_cpu);
    assert_eq!(
        Vec::from_iter((0..20).flat_map(|_| [web.run(1, 5.0), web.run(2, 3.2)].concat())),
        NONE
    );
}

#[test]
fn a_node_speaks_only_for_its_own_tasks_and_silence_removes_no_replica() {
    let mut web = ClosedLoop::new(POLICY, 4, |_| {});
    let liar = web.world.node_id("n1");
    let lie = |cores| {
        move |sample: &mut UsageSample| {
            sample.tasks = sample
                .tasks
                .iter()
                .map(|((task, _), usage)| ((*task, liar), TaskSample { cores, ..*usage }))
                .collect();
        }
    };
    assert_eq!(web.run_with(70, 0.0, |sample| sample.tasks.clear()), NONE);
    assert_eq!(web.status.obstacle, Some(Obstacle::NoMetric));
    assert_eq!(web.run_with(70, 0.0, lie(0.6)), NONE);
    assert_eq!(web.run_with(3, 0.0, lie(1e9)), [20]);
}

#[test]
fn the_highest_metric_decides_and_a_failed_one_forbids_only_a_decrease() {
    let mut web = ClosedLoop::new(&format!("{POLICY},requests=0.5"), 2, |_| {});
    assert_eq!(web.run(20, 2.0), [4]);
    assert_eq!(web.run_with(70, 0.0, |sample| sample.silent_proxies = 1), NONE);
    assert_eq!(web.run_with(20, 7.0, |sample| sample.requests = None), [7]);
}

#[test]
fn a_new_leader_waits_a_whole_window_and_a_paused_or_stopped_service_stays() {
    let mut web = ClosedLoop::new(POLICY, 6, |_| {});
    assert_eq!(web.run(50, 3.0), NONE);
    web.autoscaler = Autoscaler::default();
    assert_eq!([web.run(64, 3.0), web.run(1, 3.0)], [vec![], vec![3]]);
    web.world.update("web", label(AUTOSCALE_PAUSED_LABEL, "true"));
    assert_eq!([web.run(20, 9.0), web.run(70, 0.0)].concat(), NONE);
    web.world.update("web", label(AUTOSCALE_PAUSED_LABEL, "false"));
    web.world.scale("web", 0);
    assert_eq!((web.run(20, 9.0), web.count()), (vec![], 0));
    web.world.scale("web", 1);
    assert_eq!(web.count(), 2);
}

proptest! {
    #![proptest_config(crate::random::cases(24))]

    /// The load has noise of 30 %, and a wave that is shorter than the window.
    #[test]
    fn a_noisy_load_never_adds_a_replica_after_removing_one(
        level in 1.0..8.0_f64,
        count in 2..12_u64,
        wave in 0.0..0.8,
        period in 2..50_usize,
        noise in prop::collection::vec(0.7..1.3, 400),
        is_limited: bool,
    ) {
        let mut web = ClosedLoop::new(POLICY, count, if is_limited { limit_cpu } else { |_: &mut ServiceSpec| {} });
        let mut counts = vec![count];
        for (second, noise) in noise.into_iter().enumerate() {
            let height: f64 = if second % period < period / 2 { 1.0 + wave } else { 1.0 };
            counts.extend(web.run(1, height * level * noise));
        }
        prop_assert!(counts.windows(3).all(|steps| steps[0] < steps[1] || steps[1] > steps[2]), "{counts:?}");
        // The trace may end in the window after a doubling.
        prop_assert!((level / 1.2..=level * if is_limited { 4.0 } else { 2.6 } + 1.0).contains(&(web.count() as f64)), "{counts:?}");
    }
}
