//! Reports whether a task without a health check listens on its ports.
//!
//! For example, `web.1` has a route to port 80, and opens it 2 s after its start. Its first report
//! as `running` says that the port is missing, and a second one follows when it opens.
//!
//! The agent judges each new process, and a running one if its ports change. So a task that has
//! run since before the agent started keeps its verdict. The agent reads such a task, and one with
//! a health check, only to learn whether it listens at all. That tells a server from a worker.
//!
//! A worker may listen for a moment, for a debugger or a probe of its start. If its service names no
//! port, the agent therefore reads on for one survey after the first port, and reports its closing.

use super::{Actor, Directive, now};
use crate::{
    executor::{Health, ListeningSockets, WatchedProcess},
    worker::{
        port_watch::{PortWatch, WatchPurpose},
        sidecars::GroupRole,
        step::{TaskGoal, is_new_process},
    },
};
use std::sync::Arc;
use swarm_types::{
    TaskState,
    readiness::{Listening, PortRule},
};

impl Actor {
    /// Starts, keeps or ends the watch. It must precede the step, so that a new process never seems
    /// ready by mistake.
    pub(super) async fn update_port_watch(
        &mut self,
        directive: &Directive,
        watch: &mut Option<PortWatch>,
    ) {
        let status = &self.record.status;
        let has_started = matches!(status.state, TaskState::Starting | TaskState::Running);
        if !has_started || directive.goal != TaskGoal::Running {
            *watch = None;
            return;
        }
        let (Some(running), Some(container)) = (self.observed.running(), &self.record.container)
        else {
            return;
        };

        let assigned = match (&directive.port_rule, running.health) {
            (Some(rule), Health::Unchecked) => Arc::clone(rule),
            // These say nothing about a health check, and the container is about to stop.
            (Some(_), Health::StaleSocket { .. } | Health::MissingFiles) => return,
            (Some(_), Health::Starting | Health::Healthy | Health::Unhealthy) => Arc::default(),
            (None, _) => {
                *watch = None;
                return self.report_listening(None).await;
            }
        };

        let is_awaited = match watch.as_ref().filter(|watch| watch.pid == running.pid) {
            Some(watch) if watch.assigned == assigned => return,
            Some(watch) if has_same_ports(&watch.assigned, &assigned) && !status.lacks_port() => {
                return;
            }
            Some(_) => true,
            None => is_new_process(status, running) || status.lacks_port(),
        };
        let applied = if is_awaited { Arc::clone(&assigned) } else { Arc::default() };

        // A sidecar may serve the ports of its primary, but does not make a worker a server.
        let counts_neighbours = match directive.role {
            GroupRole::Alone => true,
            GroupRole::Primary(_) => !has_same_ports(&assigned, &PortRule::default()),
            GroupRole::Sidecar(_) => false,
        };
        let process = WatchedProcess {
            task: self.id,
            container: container.clone(),
            pid: running.pid,
            counts_neighbours,
            is_awaited: !applied.is_empty(),
        };
        let names_ports = directive
            .port_rule
            .as_ref()
            .is_some_and(|rule| !has_same_ports(rule, &PortRule::default()));
        let purpose = if names_ports {
            WatchPurpose::NamedPorts
        } else {
            WatchPurpose::FirstPort(process.clone())
        };

        let is_known = names_ports && !is_awaited && status.listening.is_some();
        let reads =
            if is_known { None } else { Some(self.context.executor.watch_listeners(process)) };

        *watch = Some(PortWatch { pid: running.pid, assigned, applied, reads, purpose });
        if !is_known {
            let sockets = PortWatch::read_next(watch).await;
            self.judge_sockets(sockets, watch).await;
        }
    }

    /// Takes the result of [`PortWatch::read_next`].
    pub(super) async fn judge_sockets(
        &mut self,
        sockets: Option<ListeningSockets>,
        watch: &mut Option<PortWatch>,
    ) {
        // The task stays unready, and the next list of the containers starts another watch.
        if sockets.is_none() && self.record.status.lacks_port() {
            *watch = None;
        }

        let Some(watch) = watch else { return };
        let Some(sockets) = sockets else {
            watch.reads = None;
            return;
        };

        let listening = watch.applied.judge(&sockets);
        if listening.is_ready() && !listening.open.is_empty() {
            match &watch.purpose {
                WatchPurpose::NamedPorts => watch.reads = None,
                // The task stays ready if the port closes.
                WatchPurpose::FirstPort(process) => {
                    let process = WatchedProcess { is_awaited: false, ..process.clone() };
                    watch.reads = Some(self.context.executor.watch_listeners(process));
                    watch.applied = Arc::default();
                    watch.purpose = WatchPurpose::Steadiness;
                }
                // It does not matter which of its ports stay.
                WatchPurpose::Steadiness if self.record.status.listening.is_some() => return,
                WatchPurpose::Steadiness => {}
            }
        }

        // Each report is a write to the Raft log, and a program may keep opening other ports.
        let reported = self.record.status.listening.as_deref();
        if reported.is_some_and(|reported| has_same_fault(reported, &listening)) {
            return;
        }

        let has_facts = listening != Listening::default();
        self.report_listening(if has_facts { Some(listening) } else { None }).await;
    }

    async fn report_listening(&mut self, listening: Option<Listening>) {
        if self.record.status.listening.as_deref() == listening.as_ref() {
            return;
        }

        self.record.set_listening(listening, now());
        // The report of the start carries the first result.
        if self.record.status.state == TaskState::Running {
            self.report_record().await;
        }
    }
}

fn has_same_ports(one: &PortRule, other: &PortRule) -> bool {
    one.routed == other.routed && one.published == other.published
}

fn has_same_fault(earlier: &Listening, later: &Listening) -> bool {
    !earlier.is_ready()
        && !earlier.open.is_empty()
        && earlier.missing == later.missing
        && earlier.only_loopback == later.only_loopback
}
