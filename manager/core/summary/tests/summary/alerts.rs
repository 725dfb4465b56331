//! Tests which messages the channels receive from a cluster that the real planner drives.

use crate::world::{World, replicas};
use serde_json::json;
use std::{sync::Arc, time::Duration};
use swarm_health::{AlertTracker, ClockReading, Markup, Message, NodeChecks, describe_alerts};
use swarm_state::{AlertChannel, AlertLog, AlertSettings, Change, Key, Object};
use swarm_types::{
    Actor, AlertChannelId, Availability, Finding, NodeState, REBOOT_LABEL,
    alerts::{self as api, ChannelKind, Silence},
};

const SURVEY_INTERVAL: u64 = 10;
const NOTHING: [&str; 0] = [];

/// A leader whose deliveries end at once.
struct Leader {
    world: World,
    tracker: AlertTracker,
    elapsed: Duration,
    failing: &'static str,
    /// The deliveries arrive, and their responses do not.
    loses_responses: bool,
    has_results: bool,
    writes: usize,
}

impl Leader {
    /// Has the channel `ops` for the whole cluster.
    fn with_nodes(count: usize) -> Self {
        let world = World::with_nodes(count);
        let mut leader = Self {
            world,
            tracker: AlertTracker::default(),
            elapsed: Duration::ZERO,
            failing: "",
            loses_responses: false,
            has_results: true,
            writes: 0,
        };
        leader.add_channel("ops", ChannelKind::Webhook, &[]);
        leader
    }

    fn edit_settings(&mut self, edit: impl FnOnce(&mut AlertSettings)) {
        let mut settings = self.world.view.state.alerts().settings().cloned().unwrap_or_default();
        edit(&mut settings);
        self.world.commit(
            Actor::Operator,
            vec![Change::update(Object::AlertSettings(Arc::new(settings)))],
        );
    }

    fn add_channel(&mut self, name: &str, kind: ChannelKind, stacks: &[&str]) {
        let id = AlertChannelId::from_random([name.as_bytes()[0]; 16]);
        let stacks = stacks.iter().map(ToString::to_string).collect();
        let api = api::AlertChannel {
            id,
            name: name.into(),
            kind,
            host: "example.com".into(),
            stacks,
            after: 60_000_000_000,
        };
        self.edit_settings(|settings| {
            settings.channels.push(AlertChannel { api, url: Default::default() })
        });
    }

    fn elect(&mut self) {
        self.tracker = AlertTracker::resume(&self.world.view.state);
        self.elapsed = Duration::ZERO;
    }

    fn set_node_state(&mut self, name: &str, state: NodeState) {
        self.world.edit_node(name, |node| node.status.state = state);
    }

    fn report(&mut self, findings: &[Finding]) {
        self.world.findings = findings
            .iter()
            .map(|finding| finding.clone().on_node(Some(self.world.node_id("n1")), ""))
            .collect();
    }

    /// Returns the channel and the title of each delivered message.
    fn run(&mut self, seconds: u64) -> Vec<String> {
        (0..seconds / SURVEY_INTERVAL).flat_map(|_| self.survey()).collect()
    }

    fn survey(&mut self) -> Vec<String> {
        self.world.advance(SURVEY_INTERVAL, |_| {});
        self.elapsed += Duration::from_secs(SURVEY_INTERVAL);
        let clock = ClockReading { wall: self.world.now, monotonic: self.elapsed };
        let state = self.world.view.state.clone();
        let checks = NodeChecks { has_results: self.has_results, pause: Duration::ZERO };
        let mut titles = Vec::new();
        for delivery in self.tracker.plan(&state, self.world.find_problems(), checks, clock) {
            let channel = &state
                .alerts()
                .channels()
                .find(|channel| channel.api.id == delivery.channel)
                .unwrap()
                .api;
            let result =
                if channel.name == self.failing { Err("refused".to_owned()) } else { Ok(()) };
            titles.extend(result.is_ok().then(|| {
                let title = Message::new(None, None, delivery.alerts).title;
                format!("{} < {}", channel.name, title.render(Markup::Plain, 200))
            }));
            if !self.loses_responses {
                self.tracker.record_result(channel, result, clock);
            }
        }
        if let Some(log) = self.tracker.unsaved_log() {
            let log = AlertLog {
                version: state.version(Key::AlertLog).unwrap_or_default(),
                ..log.clone()
            };
            self.world
                .commit(Actor::Planner, vec![Change::update(Object::AlertLog(Arc::new(log)))]);
            self.tracker.mark_saved();
            self.writes += 1;
        }
        titles
    }
}

#[test]
fn a_healthy_deployment_drain_and_reboot_send_and_write_nothing() {
    let mut leader = Leader::with_nodes(3);
    leader.world.deploy("a", "huge", replicas(3));
    assert_eq!(leader.run(240), NOTHING, "a long pull");
    leader.world.deploy("a", "app:2", replicas(3));
    assert_eq!(leader.run(100), NOTHING);
    let mut manager = Arc::clone(leader.world.view.state.node(leader.world.node_id("n1")).unwrap());
    let node = Arc::make_mut(&mut manager);
    node.manager_addr = Some("n1:2377".into());
    node.api.spec.availability = Availability::Drain;
    node.api.spec.labels.insert(REBOOT_LABEL.into(), "active,1".into());
    leader.world.commit(Actor::Operator, vec![Change::update(Object::Node(manager))]);
    assert_eq!(leader.run(100), NOTHING);
    leader.set_node_state("n1", NodeState::Down);
    leader.world.findings = vec![Finding::error("quorum", "2 of 3 managers are reachable", "")];
    assert_eq!((leader.run(600).len(), leader.writes), (0, 0));
    assert_eq!(
        leader.run(400),
        ["ops < Error: The quorum is at risk (and 1 more)"],
        "the host does not return"
    );
}

#[test]
fn a_paused_update_hides_neither_an_outage_nor_its_end() {
    let mut leader = Leader::with_nodes(1);
    leader.world.deploy("db", "app", replicas(1));
    leader.run(20);
    leader.world.error = Some("task: non-zero exit (1)");
    let mut pausing = replicas(1);
    pausing["UpdateConfig"]["FailureAction"] = "pause".into();
    leader.world.deploy("db", "crash", pausing);
    leader.run(10);
    leader.world.error = None;
    leader.run(3600);
    leader.world.error = Some("task: non-zero exit (1)");
    assert_eq!(leader.run(300), ["ops < Error: db runs 0 of 1 task"]);
    leader.world.error = None;
    assert_eq!(leader.run(3600), ["ops < Resolved: db runs 0 of 1 task"]);
    leader.world.deploy("db", "app", replicas(1));
    assert_eq!(leader.run(300), ["ops < Resolved: The update of db is paused"]);
}

#[test]
fn a_dead_host_is_one_message_and_one_all_clear() {
    let mut leader = Leader::with_nodes(2);
    leader.world.deploy(
        "db",
        "app",
        json!({"TaskTemplate": {"Placement": {"Constraints": ["node.hostname==n1"]}}}),
    );
    leader.world.deploy("web", "app", replicas(4));
    assert_eq!(leader.run(20), NOTHING);
    leader.world.findings = vec![Finding::error("quorum", "2 of 3 managers are reachable", "")];
    assert_eq!(leader.run(40), NOTHING);
    leader.set_node_state("n1", NodeState::Down);
    assert_eq!(leader.run(300), ["ops < Error: n1 is down (and 2 more)"]);
    let writes = leader.writes;
    assert_eq!((leader.run(300).len(), leader.writes), (0, writes));
    leader.world.findings.clear();
    assert_eq!(leader.run(20), NOTHING);
    leader.set_node_state("n1", NodeState::Ready);
    assert_eq!(leader.run(300), ["ops < Resolved: n1 is down (and 2 more)"]);
    let alerts = describe_alerts(&leader.world.view.state, leader.world.now).alerts;
    assert!(
        alerts.len() == 3
            && alerts.iter().all(|alert| alert.ended_at.is_some())
            && !leader.tracker.has_open_alerts(),
        "{alerts:?}"
    );
}

#[test]
fn a_crash_loop_is_one_message_through_elections() {
    let mut leader = Leader::with_nodes(1);
    leader.world.deploy("web", "crash", replicas(1));
    assert_eq!(leader.run(50), NOTHING);
    leader.elect();
    assert_eq!(leader.run(200), ["ops < Error: web runs 0 of 1 task"]);
    leader.elect();
    assert_eq!(leader.run(200), NOTHING);
    leader.world.deploy("web", "app", replicas(1));
    assert_eq!(leader.run(30), NOTHING);
    leader.elect();
    assert_eq!(leader.run(200), ["ops < Resolved: web runs 0 of 1 task"]);
}

#[test]
fn an_election_during_a_delivery_loses_neither_the_message_nor_its_all_clear() {
    for (state, expected) in [
        (NodeState::Down, "ops < Error: n1 is down"),
        (NodeState::Ready, "ops < Resolved: n1 is down"),
    ] {
        let mut leader = Leader { loses_responses: true, ..Leader::with_nodes(2) };
        leader.set_node_state("n1", NodeState::Down);
        assert_eq!(leader.run(100), ["ops < Error: n1 is down"]);
        leader.elect();
        leader.set_node_state("n1", state);
        assert_eq!(leader.run(200), [expected]);
    }
}

#[test]
fn a_refusal_after_an_election_does_not_lose_the_all_clear() {
    let mut leader = Leader { loses_responses: true, ..Leader::with_nodes(2) };
    leader.set_node_state("n1", NodeState::Down);
    assert_eq!(leader.run(100), ["ops < Error: n1 is down"]);
    let mut leader = Leader { loses_responses: false, failing: "ops", ..leader };
    leader.elect();
    leader.set_node_state("n1", NodeState::Ready);
    assert_eq!(leader.run(80), NOTHING);
    leader.failing = "";
    assert_eq!(leader.run(60), ["ops < Resolved: n1 is down"]);
}

#[test]
fn a_finding_keeps_its_start_and_ends_only_by_a_new_result() {
    let mut leader = Leader::with_nodes(1);
    let low = Finding::warning("disk", "/a is low", "Free space");
    leader.report(std::slice::from_ref(&low));
    assert_eq!(leader.run(100), ["ops < Warning: n1 is short of disk space"]);
    let first = leader.world.find_problems().remove(0);
    assert_eq!(leader.world.now.since(first.since).as_secs(), 90, "the state has the start");
    leader.elect();
    leader.has_results = false;
    leader.report(&[]);
    assert_eq!(leader.run(200), NOTHING);
    leader.has_results = true;
    leader.report(&[low, Finding::error("disk", "/b is full", "Free space")]);
    let [both] = <[_; 1]>::try_from(leader.world.find_problems()).unwrap();
    assert_eq!(
        (&both.key, &*both.cause, &*both.advice),
        (&first.key, "/b is full. /a is low.", "Free space.")
    );
    assert_eq!(both.into_findings().len(), 2, "the doctor has a line for each");
    assert_eq!(leader.run(200), ["ops < Error: n1 is short of disk space"]);
    leader.world.now = leader.world.now.after(Duration::from_secs(6 * 3600));
    assert_eq!(leader.run(200), ["ops < Error: n1 is short of disk space"], "the reminder");
}

#[test]
fn a_new_leader_gets_time_to_find_the_faults_that_only_a_leader_sees() {
    let mut leader = Leader::with_nodes(1);
    leader.world.findings = vec![Finding::error("controller", "it keeps failing", "")];
    assert_eq!(leader.run(100).len(), 1);
    leader.elect();
    leader.world.findings.clear();
    assert_eq!(leader.run(600), NOTHING);
    assert_eq!(leader.run(100), ["ops < Resolved: The cluster needs attention"]);
}

#[test]
fn a_channel_gets_its_stacks_and_a_silence_delays_its_subject() {
    let mut leader = Leader::with_nodes(2);
    leader.add_channel("shop", ChannelKind::Webhook, &["shop"]);
    let until = leader.world.now.after(Duration::from_secs(300));
    leader.edit_settings(|settings| {
        settings.silences.push(Silence { subject: "shop".into(), until })
    });
    leader.world.deploy("shop_web", "missing", replicas(1));
    leader.world.deploy("blog_web", "missing", replicas(1));
    assert_eq!(leader.run(290), ["ops < Error: blog_web runs 0 of 1 task"]);
    assert_eq!(
        leader.run(100),
        ["ops < Error: shop_web runs 0 of 1 task", "shop < Error: shop_web runs 0 of 1 task"]
    );
}

#[test]
fn one_stack_cannot_crowd_out_another() {
    let mut leader = Leader::with_nodes(0);
    for name in (0..105).map(|number| format!("flood_{number}")).chain(["shop_web".to_owned()]) {
        leader.world.deploy(&name, "app", replicas(1));
    }
    let messages = leader.run(70);
    assert!(messages.len() == 1 && messages[0].ends_with("(and 100 more)"), "{messages:?}");
}

#[test]
fn a_failing_channel_is_a_problem_and_catches_up() {
    let mut leader = Leader::with_nodes(1);
    leader.add_channel("shop", ChannelKind::Webhook, &["shop"]);
    leader.failing = "shop";
    leader.world.deploy("shop_web", "missing", replicas(1));
    assert_eq!(
        leader.run(300),
        ["ops < Error: shop_web runs 0 of 1 task", "ops < Warning: The alert channel shop fails"]
    );
    leader.failing = "";
    let [ops, shop] =
        ["ops", "shop"].map(|name| format!("{name} < Resolved: The alert channel shop fails"));
    assert_eq!(
        leader.run(300),
        ["shop < Error: shop_web runs 0 of 1 task (and 1 more)", &ops, &shop]
    );
}

#[test]
fn only_the_leader_calls_a_heartbeat_and_writes_nothing() {
    let mut leader = Leader::with_nodes(1);
    leader.add_channel("watcher", ChannelKind::Heartbeat, &[]);
    assert_eq!((leader.run(300).len(), leader.writes), (5, 0));
    leader.tracker = AlertTracker::without_heartbeats();
    assert_eq!(leader.run(300), NOTHING);
}

#[test]
fn a_crash_every_few_minutes_is_one_message_and_one_all_clear() {
    let mut leader = Leader::with_nodes(1);
    leader.world.run_seconds = 320;

    leader.world.deploy("web", "crash", replicas(1));
    assert_eq!(leader.run(900), NOTHING);
    leader.elect();
    assert_eq!(leader.run(1200), ["ops < Warning: web fails again and again"]);

    leader.world.error = None;
    assert_eq!(leader.run(1200), ["ops < Resolved: web fails again and again"]);
}

#[test]
fn a_worker_that_recycles_itself_is_no_problem() {
    let mut world = World::with_nodes(1);
    world.run_seconds = 45;

    world.deploy("worker", "exit", replicas(1));

    assert_eq!(world.run(300), [""]);
}

#[test]
fn an_outage_that_grows_is_sent_again_but_not_each_time() {
    let mut leader = Leader::with_nodes(2);
    leader.add_channel("web", ChannelKind::Webhook, &["web"]);
    leader.edit_settings(|settings| settings.channels.retain(|channel| channel.api.name == "web"));
    let mut spec = replicas(3);
    spec["TaskTemplate"]["Placement"]["MaxReplicas"] = 1.into();
    leader.world.deploy("web", "app", spec);
    assert_eq!(leader.run(100), ["web < Error: web runs 2 of 3 tasks"]);

    let worse = vec!["web < Error: web runs 1 of 3 tasks"];
    for (pause, expected) in [(0, worse.clone()), (600, Vec::new()), (3600, worse)] {
        leader.elapsed += Duration::from_secs(pause);
        assert_eq!(leader.run(10), NOTHING);

        leader.set_node_state("n1", NodeState::Down);
        assert_eq!(leader.run(100), expected);

        leader.set_node_state("n1", NodeState::Ready);
        leader.elect();
        assert_eq!(leader.run(100), NOTHING);
    }
}
