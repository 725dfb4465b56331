//! Draws what happens to a project between two reboots.

use super::project::{Project, Slot, one_in};
use swarm_tests::chaos::SeededRng;

#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// The program gets SIGKILL.
    Crash(Slot),
    /// The program exits with 0.
    Exit(Slot),
    /// The health check fails until the recovery, or until the program starts again.
    Illness(Slot),
    Recovery,
    Deployment(Deployment),
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Deployment {
    pub(super) change: Option<Change>,
    /// The index of an image whose tag moves to a new version before the deployment.
    pub(super) moved_tag: Option<usize>,
    pub(super) pulls: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    Variable(&'static str),
    /// The file names another tag of the image with this index.
    ImageLine(usize),
    /// One replica becomes two, and two become one.
    Replicas(&'static str),
    /// `docker compose down` and `swarm stack rm` come first.
    Removal,
}

/// Draws one to four events. No deployment meets an illness, because `up` would stop halfway.
/// `is_ill` carries an illness across a reboot.
pub(super) fn draw_events(rng: &mut SeededRng, project: &Project, is_ill: &mut bool) -> Vec<Event> {
    let mut events = Vec::new();
    for _ in 0..=rng.below(4) {
        let event = draw_event(rng, project);
        match event {
            Event::Illness(_) => *is_ill = true,
            Event::Deployment(_) if *is_ill => {
                events.push(Event::Recovery);
                *is_ill = false;
            }
            _ => {}
        }
        events.push(event);
    }
    events
}

fn draw_event(rng: &mut SeededRng, project: &Project) -> Event {
    let slots = project.slots();
    let mut checked = slots.clone();
    checked.retain(|slot| project.service(slot.service).check.can_pass());

    match rng.below(10) {
        0 | 1 => Event::Crash(rng.choose(&slots)),
        2 => Event::Exit(rng.choose(&slots)),
        3 | 4 if !checked.is_empty() => Event::Illness(rng.choose(&checked)),
        _ => Event::Deployment(draw_deployment(rng, project)),
    }
}

fn draw_deployment(rng: &mut SeededRng, project: &Project) -> Deployment {
    let service = project.service(rng.choose(&project.slots()).service);
    let change = match rng.below(10) {
        0..=2 => Some(Change::Variable(service.name)),
        3 => Some(Change::ImageLine(service.image)),
        4..=6 if service.can_scale() => Some(Change::Replicas(service.name)),
        7 => Some(Change::Removal),
        _ => None,
    };

    Deployment {
        change,
        moved_tag: rng.choose(&[None, None, Some(0), Some(1)]),
        pulls: one_in(rng, 4),
    }
}
