//! Applies each event of one project to both sides, and compares them.

use super::SEEDS_VARIABLE;
use super::differences::{Incident, Mismatch, NEWER_IMAGE_AFTER_REMOVAL};
use super::events::{Change, Deployment, Event, draw_events};
use super::facts::{Aspect, Container, Containers, Facts, STOPPED};
use super::hosts::{Hosts, Side};
use super::project::{Project, Slot};
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use swarm_testkit::until;
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::chaos::SeededRng;

pub(super) struct Life<'a> {
    hosts: &'a Hosts,
    seed: u64,
    rng: SeededRng,
    project: Project,
    is_ill: bool,
    /// The containers at the end of the last step.
    under_compose: Containers<'a>,
    here: Containers<'a>,
    incidents: BTreeMap<Slot, BTreeSet<Incident>>,
    /// The output of the deployments since the stack was created. Only one of them has each note.
    plan: String,
    steps: Vec<String>,
}

impl<'a> Life<'a> {
    pub(super) fn new(hosts: &'a Hosts, seed: u64) -> Self {
        let mut rng = SeededRng::new(seed);
        let project = Project::draw(seed, &mut rng);
        Self {
            hosts,
            seed,
            rng,
            project,
            is_ill: false,
            under_compose: Containers::none(hosts),
            here: Containers::none(hosts),
            incidents: BTreeMap::new(),
            plan: String::new(),
            steps: Vec::new(),
        }
    }

    pub(super) fn begin(&mut self) -> Result<()> {
        for image in &self.project.images {
            self.hosts.publish(image)?;
        }

        self.run_event(Event::Deployment(Deployment::default()))?;
        self.run_random_events()
    }

    pub(super) fn continue_after_reboot(&mut self, nodes: &[u8]) -> Result<()> {
        self.record_step(format!("Reboot({nodes:?})"));
        for slot in self.project.slots() {
            let incident = match self.here.by_slot.get(&slot) {
                Some(container) if !nodes.contains(&container.host) => Incident::RebootElsewhere,
                _ => Incident::Reboot,
            };
            self.record_incident(slot, incident);
        }

        self.compare_and_mark()?;
        self.run_random_events()
    }

    pub(super) fn describe_failure(&self, error: &anyhow::Error) -> String {
        let Self { seed, plan, .. } = self;
        let file = self.project.compose_file(&self.hosts.registry_address());
        let steps = (1..).zip(&self.steps).map(|(number, step)| format!("{number}. {step}\n"));
        let steps: String = steps.collect();

        format!(
            "== {SEEDS_VARIABLE}={seed}..{} make test-long PART=compose\n{error:#}\n\
             -- the steps\n{steps}-- the images\n{:?}\n-- the last file\n{file}\n\
             -- the deployments\n{plan}",
            seed + 1,
            self.project.images,
        )
    }

    fn run_random_events(&mut self) -> Result<()> {
        for event in draw_events(&mut self.rng, &self.project, &mut self.is_ill) {
            self.run_event(event)?;
        }
        Ok(())
    }

    fn run_event(&mut self, event: Event) -> Result<()> {
        self.record_step(format!("{event:?}"));
        match event {
            Event::Crash(slot) => self.end_program(slot, "KILL", Incident::Crash)?,
            Event::Exit(slot) => self.end_program(slot, "USR1", Incident::Exit)?,
            Event::Illness(slot) => {
                for container in self.find_pair(slot) {
                    container.run("touch /dev/shm/ill")?;
                }
            }
            Event::Recovery => {
                let sides = [&self.under_compose, &self.here];
                for container in sides.into_iter().flat_map(|side| side.by_slot.values()) {
                    container.run("rm -f /dev/shm/ill")?;
                }
            }
            Event::Deployment(deployment) => self.deploy(deployment)?,
        }

        // Different versions would cause further differences in all later steps.
        let titles = self.compare_and_mark()?;
        if titles.contains(NEWER_IMAGE_AFTER_REMOVAL) {
            let change = Some(Change::Removal);
            self.run_event(Event::Deployment(Deployment { change, moved_tag: None, pulls: true }))?;
        }
        Ok(())
    }

    fn end_program(&mut self, slot: Slot, signal: &str, incident: Incident) -> Result<()> {
        let pair = self.find_pair(slot);
        for container in &pair {
            container.end_program(signal)?;
        }

        if !pair.is_empty() {
            self.record_incident(slot, incident);
        }
        Ok(())
    }

    /// Returns no container unless the slot runs on both sides.
    fn find_pair(&self, slot: Slot) -> Vec<&Container<'a>> {
        match (self.under_compose.by_slot.get(&slot), self.here.by_slot.get(&slot)) {
            (Some(under_compose), Some(here)) => vec![under_compose, here],
            _ => Vec::new(),
        }
    }

    fn deploy(&mut self, deployment: Deployment) -> Result<()> {
        if let Some(index) = deployment.moved_tag {
            self.release_image(index)?;
        }
        if let Some(change) = deployment.change {
            self.apply_change(change)?;
        }

        self.hosts.deploy(Side::Compose, &self.project, deployment.pulls)?.ok()?;
        let output = self.hosts.deploy(Side::Swarm, &self.project, deployment.pulls)?;
        if matches!(deployment.change, Some(Change::Removal)) {
            self.plan.clear();
        }
        self.plan.push_str(&output.to_string());
        self.plan.push('\n');

        match output.code().context("a signal has ended the deployment")? {
            0 => Ok(()),
            code => {
                let slot = self.project.slots()[0];
                let mismatch = self.mismatch(slot, Aspect::ExitCode, "0", &code.to_string());
                let titles = self.explain(&[mismatch])?;
                self.record_known_differences(&titles);
                Ok(())
            }
        }
    }

    fn release_image(&mut self, index: usize) -> Result<()> {
        let image = &mut self.project.images[index];
        image.release_next_version();
        self.hosts.publish(image)
    }

    fn apply_change(&mut self, change: Change) -> Result<()> {
        match change {
            Change::Variable(service) => self.project.service_mut(service).edits += 1,
            Change::ImageLine(index) => {
                self.project.images[index].tag = format!("step{}", self.steps.len());
                self.release_image(index)?;
            }
            Change::Replicas(service) => {
                let replicas = &mut self.project.service_mut(service).replicas;
                *replicas = if *replicas == 1 { 2 } else { 1 };
                self.record_incident(Slot { service, number: 2 }, Incident::Removal);
            }
            Change::Removal => {
                self.hosts.remove(&self.project)?;
                for slot in self.project.slots() {
                    self.record_incident(slot, Incident::Removal);
                }
            }
        }
        Ok(())
    }

    /// New marks end the effect of a known difference, so that it hides nothing in later steps.
    /// Returns the titles of those differences.
    fn compare_and_mark(&mut self) -> Result<BTreeSet<&'static str>> {
        // A side that only lags passes, so the output names what the step has waited for.
        let mut last_reason = String::new();
        let titles = until("the same state on both sides", LONG_TIMEOUT, || {
            self.compare().inspect_err(|error| {
                let reason = format!("{error:#}");
                if reason != last_reason {
                    println!("seed {}, step {} waits: {reason}", self.seed, self.steps.len());
                    last_reason = reason;
                }
            })
        })??;
        self.record_known_differences(&titles);

        for slot in self.shared_slots() {
            for side in [&self.under_compose, &self.here] {
                side.write_marks(&self.project, slot, self.steps.len())?;
            }
            self.incidents.remove(&slot);
        }
        Ok(titles)
    }

    /// The outer error means "not yet": a side has not settled, or a route has not arrived. The
    /// inner one is final, because no wait brings a file back.
    fn compare(&mut self) -> Result<Result<BTreeSet<&'static str>>> {
        let list = |side| {
            Containers::list_settled(self.hosts, side, &self.project)
                .with_context(|| format!("under {side:?}"))
        };
        (self.under_compose, self.here) = (list(Side::Compose)?, list(Side::Swarm)?);

        let shared = self.shared_slots();
        let under_compose = self.under_compose.observe(&self.project, &shared)?;
        let here = self.here.observe(&self.project, &shared)?;

        // A broken probe is empty on both sides, and would pass for an equal fact.
        for ((slot, aspect), value) in &under_compose {
            if aspect.is_of_network() || matches!(aspect, Aspect::Version | Aspect::Variable) {
                ensure!(!value.is_empty(), "{slot:?}: {aspect:?} is empty under Compose");
            }
        }

        let (of_network, of_containers): (Vec<_>, Vec<_>) = self
            .find_mismatches(&under_compose, &here)
            .into_iter()
            .partition(|mismatch| mismatch.aspect.is_of_network());

        let mut titles = match self.explain(&of_containers) {
            Ok(titles) => titles,
            Err(error) => return Ok(Err(error)),
        };
        titles.extend(self.explain(&of_network)?);
        Ok(Ok(titles))
    }

    fn shared_slots(&self) -> Vec<Slot> {
        let slots = self.under_compose.by_slot.keys().copied();
        slots.filter(|slot| self.here.by_slot.contains_key(slot)).collect()
    }

    fn find_mismatches(&self, under_compose: &Facts, here: &Facts) -> Vec<Mismatch<'_>> {
        let mut mismatches = Vec::new();
        for key in BTreeSet::from_iter(under_compose.keys().chain(here.keys())) {
            // Only the state of a slot can be missing on one side.
            let expected = under_compose.get(key).map_or(STOPPED, String::as_str);
            let found = here.get(key).map_or(STOPPED, String::as_str);
            if expected != found {
                mismatches.push(self.mismatch(key.0, key.1.clone(), expected, found));
            }
        }

        mismatches.retain(|mismatch| !mismatch.is_incomparable());
        mismatches
    }

    fn mismatch(&self, slot: Slot, aspect: Aspect, expected: &str, found: &str) -> Mismatch<'_> {
        Mismatch {
            project: &self.project,
            slot,
            incidents: self.incidents.get(&slot).cloned().unwrap_or_default(),
            aspect,
            under_compose: expected.to_owned(),
            here: found.to_owned(),
        }
    }

    /// Returns the titles of the known differences. Fails if a mismatch has none.
    fn explain(&self, mismatches: &[Mismatch<'_>]) -> Result<BTreeSet<&'static str>> {
        let mut titles = BTreeSet::new();
        let mut unexplained = Vec::new();
        for mismatch in mismatches {
            let Mismatch { slot, aspect, under_compose, here, incidents, .. } = mismatch;
            if let Some(known) = mismatch.find_explanation(&self.plan) {
                titles.insert(known.title);
            } else {
                unexplained.push(format!(
                    "{slot:?}: {aspect:?} is {under_compose:?} under Compose and {here:?} here, \
                     after {incidents:?}"
                ));
            }
        }

        ensure!(unexplained.is_empty(), "{}", unexplained.join("\n"));
        Ok(titles)
    }

    fn record_step(&mut self, step: String) {
        println!("seed {}, step {}: {step}", self.seed, self.steps.len() + 1);
        self.steps.push(step);
    }

    fn record_incident(&mut self, slot: Slot, incident: Incident) {
        self.incidents.entry(slot).or_default().insert(incident);
    }

    fn record_known_differences(&self, titles: &BTreeSet<&str>) {
        for title in titles {
            println!("seed {}, step {} differs as known: {title}", self.seed, self.steps.len());
        }
    }
}
