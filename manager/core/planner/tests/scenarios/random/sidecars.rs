//! Runs the random events on services with sidecars.

use super::*;
use crate::sidecars::{assert_paired, sidecar_of};

/// Admission refuses these changes of a sidecar.
fn is_refused(chaos: &Chaos, event: Event) -> bool {
    let which = match event {
        Event::Canary(which, _) => which,
        Event::Update(which, kind) if matches!(kind % 16, 7 | 14 | 15) => which,
        _ => return false,
    };
    pick(&chaos.service_names(), which).is_some_and(|name| name.starts_with("log"))
}

proptest! {
    #![proptest_config(cases(50))]

    #[test]
    fn sidecars_follow_their_primaries(kind: u8, size: u8, events in prop::collection::vec(event(), 1..80)) {
        let mut chaos = Chaos::new();
        chaos.add_service(kind, size);
        chaos.world = chaos.world.service_with("log1", 1, sidecar_of("s1", 1)).service_with("log2", 1, sidecar_of("s1", 0));
        let mut has_stepped = false;
        for event in events {
            // After a step of the clock, a pass may only correct the stored times.
            has_stepped |= matches!(event, Event::SetClockBack(_));
            if !is_refused(&chaos, event) {
                chaos.apply(event);
            }
            chaos.check();
            let state = &chaos.world.state;
            let is_planned = matches!(event, Event::Pass) && !has_stepped;
            for task in state.tasks().filter(|task| is_planned && task.desired_state <= TaskState::Running) {
                let Some(primary) = task.primary().map(|id| state.task(id).expect("a desired sidecar has its primary")) else { continue };
                prop_assert_eq!((task.node_id, task.slot), (primary.node_id, primary.slot));
                prop_assert!(task.desired_state <= primary.desired_state && primary.desired_state <= TaskState::Running);
            }
        }
        for name in chaos.service_names().iter().filter(|name| name.starts_with("log")) {
            chaos.world.update(name, constrain(&[]));
        }
        chaos.heal();
        for name in chaos.service_names().iter().filter(|name| name.starts_with("log")) {
            assert_paired(&chaos.world, name);
            prop_assert_eq!(&chaos.world.get(name).rollout, &None);
            chaos.world.remove(name);
        }
        chaos.world.settle();
        chaos.check_converged();
    }
}
