//! Tests when a channel receives a problem, and the check `alert`.

use crate::world::{HOUR, World, at, container_of};
use std::time::Duration;
use swarm_health::{AlertTracker, ClockReading, Markup, Message, NodeChecks};
use swarm_state::{AlertSettings, CopyState, Object, Volume, VolumeCopy};
use swarm_types::{
    AlertChannelId, Availability, CauseKind, Mount, MountType, NodeState, REBOOT_LABEL, TaskState,
    alerts::{AlertChannel, ChannelKind, ChannelUrl, Silence},
    causes::Filter,
};

/// A leader with one channel that waits for 60 seconds. The node `n1` is down from the start.
struct Leader {
    world: World,
    tracker: AlertTracker,
    channel: AlertChannel,
    delivery_result: Result<(), String>,
    seconds: u64,
}

impl Leader {
    fn new(edit: impl FnOnce(&mut AlertSettings)) -> Self {
        let mut world = World::new();
        world.edit_node("n1", |node| node.status.state = NodeState::Down);

        let api = AlertChannel {
            id: AlertChannelId::from_random(world.next_id()),
            name: "ops".into(),
            kind: ChannelKind::Webhook,
            host: "a.test".into(),
            stacks: [].into(),
            after: 60_000_000_000,
        };
        let channels =
            vec![swarm_state::AlertChannel { api, url: ChannelUrl("https://a.test".into()) }];
        let mut settings = AlertSettings { channels, ..Default::default() };
        edit(&mut settings);
        let channel = settings.channels[0].api.clone();
        world.put(Object::AlertSettings(settings.into()));

        Self {
            world,
            tracker: AlertTracker::default(),
            channel,
            delivery_result: Ok(()),
            seconds: 0,
        }
    }

    /// Surveys the problems every ten seconds, and returns the time and the title of each delivery.
    fn run_until(&mut self, end: u64) -> Vec<String> {
        let checks = NodeChecks { has_results: true, pause: Duration::ZERO };
        let mut messages = Vec::new();
        while self.seconds < end {
            let clock = ClockReading {
                wall: at(self.seconds),
                monotonic: Duration::from_secs(self.seconds),
            };
            let problems = self.world.problems(&self.world.admin(), self.seconds);
            for delivery in self.tracker.plan(&self.world.state, problems, checks, clock) {
                let title =
                    Message::new(None, None, delivery.alerts).title.render(Markup::Plain, 200);
                messages.push(format!("{} {title}", self.seconds));
                self.tracker.record_result(&self.channel, self.delivery_result.clone(), clock);
            }
            self.seconds += 10;
        }
        messages
    }

    /// Adds `shop_db`, whose task waits for its volume on `n1`.
    fn add_waiting_database(&mut self) {
        let mount = Mount {
            kind: MountType::Volume,
            source: "rows".into(),
            target: "/data".into(),
            ..Default::default()
        };
        let db = self.world.add_service("shop_db", |spec| container_of(spec).mounts.push(mount));

        let node = self.world.node("n1");
        let copy = VolumeCopy {
            slots: [("shop_db".into(), [1].into())].into(),
            ..VolumeCopy::new(&node, CopyState::InUse, at(0))
        };
        let copies = [(node.id(), copy)].into();
        self.world.put(Object::Volume(Volume { copies, ..Volume::new("rows") }.into()));

        self.world.add_task(&db, TaskState::Pending, |task| {
            let cause = CauseKind::Volume { filter: Some(Filter::Ready) };
            task.node_id = None;
            task.status.set_error(cause, "volume rows is on node n1");
        });
    }

    fn save_log(&mut self) {
        self.world.put(Object::AlertLog(self.tracker.unsaved_log().unwrap().clone().into()));
    }
}

#[test]
fn a_channel_receives_a_problem_once_and_then_its_end_even_across_an_election() {
    let mut leader = Leader::new(|_| {});
    assert_eq!(leader.run_until(300), ["60 Error: n1 is down"]);

    leader.save_log();
    leader.tracker = AlertTracker::resume(&leader.world.state);
    assert!(leader.run_until(600).is_empty());

    leader.world.edit_node("n1", |node| node.status.state = NodeState::Ready);
    assert_eq!(leader.run_until(900), ["660 Resolved: n1 is down"]);
}

#[test]
fn a_short_problem_causes_neither_a_message_nor_a_write() {
    let mut leader = Leader::new(|_| {});
    assert!(leader.run_until(60).is_empty());

    leader.world.edit_node("n1", |node| node.status.state = NodeState::Ready);

    assert!(leader.run_until(300).is_empty());
    assert!(leader.tracker.unsaved_log().is_none());
}

#[test]
fn an_error_is_repeated_after_six_hours() {
    let messages = Leader::new(|_| {}).run_until(7 * HOUR);

    assert_eq!(messages, ["60 Error: n1 is down", "21720 Error: n1 is down"]);
}

#[test]
fn problems_that_follow_each_other_share_a_message() {
    let mut leader = Leader::new(|_| {});
    leader.run_until(50);

    leader.world.edit_node("n2", |node| node.status.state = NodeState::Down);

    assert_eq!(leader.run_until(300), ["80 Error: n1 is down (and 1 more)"]);
}

#[test]
fn a_drained_node_gets_fifteen_minutes_and_a_higher_severity_is_sent_again() {
    let mut leader = Leader::new(|_| {});

    leader.world.edit_node("n1", |node| node.spec.availability = Availability::Drain);
    assert_eq!(leader.run_until(1000), ["960 Warning: n1 is down"]);

    leader.world.edit_node("n1", |node| node.spec.availability = Availability::Active);
    assert_eq!(leader.run_until(1200), ["1060 Error: n1 is down"]);
}

#[test]
fn a_wait_for_a_dead_host_is_sent_at_once_and_together_with_the_host() {
    let mut leader = Leader::new(|_| {});

    leader.add_waiting_database();

    assert_eq!(leader.run_until(300), ["0 Error: n1 is down (and 1 more)"]);
}

#[test]
fn a_wait_for_a_drained_host_gets_the_usual_time() {
    let mut leader = Leader::new(|_| {});
    leader.world.edit_node("n1", |node| node.spec.availability = Availability::Drain);

    leader.add_waiting_database();

    assert_eq!(leader.run_until(300), ["60 Error: shop_db runs 0 of 1 task"]);
}

#[test]
fn a_wait_for_a_planned_reboot_sends_nothing() {
    let mut leader = Leader::new(|_| {});
    leader.world.edit_node("n1", |node| {
        node.spec.availability = Availability::Drain;
        node.spec.labels.insert(REBOOT_LABEL.into(), String::new());
    });
    leader.add_waiting_database();

    let during_reboot = leader.run_until(600);
    leader.world.edit_node("n1", |node| {
        node.status.state = NodeState::Ready;
        node.spec.availability = Availability::Active;
    });

    assert!(during_reboot.is_empty(), "{during_reboot:?}");
    assert_eq!(leader.run_until(900), ["660 Error: shop_db runs 0 of 1 task"]);
}

#[test]
fn a_silence_holds_back_only_its_subject() {
    for (subject, message) in [("n1", "200 Error: n1 is down"), ("n2", "60 Error: n1 is down")] {
        let silence = Silence { subject: subject.into(), until: at(195) };
        let mut leader = Leader::new(|settings| settings.silences.push(silence));

        assert_eq!(leader.run_until(300), [message]);
    }
}

#[test]
fn the_channel_of_a_stack_receives_only_the_problems_of_that_stack() {
    let mut leader =
        Leader::new(|settings| settings.channels[0].api.stacks = ["shop".into()].into());

    let web = leader.world.add_service("shop_web", |_| {});
    leader.world.add_task(&web, TaskState::Failed, |_| {});

    assert_eq!(leader.run_until(300), ["60 Error: shop_web runs 0 of 1 task"]);
}

#[test]
fn a_failed_delivery_is_retried_and_is_a_problem() {
    let mut leader = Leader::new(|_| {});
    leader.delivery_result = Err("status 500".into());

    let attempts = leader.run_until(100);
    leader.save_log();

    assert_eq!(attempts, ["60 Error: n1 is down", "90 Error: n1 is down"]);
    assert_eq!(
        leader.world.report(100),
        "Error node: n1 is down\nWarning alert: The alert channel ops fails"
    );
}

#[test]
fn a_problem_that_comes_and_goes_becomes_one_alert() {
    for (down_for, early_messages) in [(40, 1), (90, 7)] {
        let mut leader = Leader::new(|_| {});

        let mut messages = Vec::new();
        for start in (0..3 * HOUR).step_by(300) {
            leader.world.edit_node("n1", |node| node.status.state = NodeState::Down);
            messages.extend(leader.run_until(start + down_for));
            leader.world.edit_node("n1", |node| node.status.state = NodeState::Ready);
            messages.extend(leader.run_until(start + 300));
        }

        assert_eq!(messages.len(), early_messages, "{messages:?}");
        let ends = leader.run_until(4 * HOUR);
        assert!(matches!(&ends[..], [only] if only.contains("Resolved: n1 is down")), "{ends:?}");
    }
}
