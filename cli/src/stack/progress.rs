//! Renders the progress of all services of a deployment: in place on a terminal, otherwise as one
//! line per change.

use crate::color;
use crate::output::{TerminalSize, escape_control, stdout_has_colors};
use anstyle::Style;
use swarm_template::ellipsis;
use swarm_types::deploy::{Deployment, ServicePhase, ServiceProgress};

/// Returns text, which the caller prints.
#[derive(Default)]
pub(super) struct DeploymentScreen {
    has_colors: bool,
    /// The lines of the previous call.
    lines: Vec<String>,
}

impl DeploymentScreen {
    pub(super) fn for_stdout() -> Self {
        Self { has_colors: stdout_has_colors(), lines: Vec::new() }
    }

    pub(super) fn draw(
        &mut self,
        deployment: &Deployment,
        terminal: Option<TerminalSize>,
    ) -> String {
        // The cursor needs a row, and cannot return to a row that has left the window.
        let rows =
            layout(deployment, terminal.map_or(usize::MAX, |size| size.rows.saturating_sub(1)));
        let lines = Vec::from_iter(rows.into_iter().map(|(style, text)| {
            let text = escape_control(&text.trim_end().replace(['\n', '\t'], " ")).into_owned();
            let text = ellipsis(&text, terminal.map_or(usize::MAX, |size| size.columns));
            color::paint(if self.has_colors { style } else { Style::new() }, &text) + "\n"
        }));

        let before = std::mem::replace(&mut self.lines, lines);
        if before == self.lines {
            String::new()
        } else if terminal.is_some() && !before.is_empty() {
            format!("\r\x1b[{}A\x1b[J{}", before.len(), self.lines.concat())
        } else {
            self.lines.iter().filter(|line| !before.contains(line)).map(String::as_str).collect()
        }
    }
}

/// If the rows do not suffice, the services that need attention come first.
fn layout(deployment: &Deployment, rows_max: usize) -> Vec<(Style, String)> {
    let mut notes = notes(deployment);
    notes.truncate(rows_max / 2);
    let mut services = Vec::from_iter(&deployment.services);
    let name_width = services.iter().map(|service| service.name.len()).max().unwrap_or_default();

    if services.len() > rows_max - notes.len() {
        services.sort_by_key(|service| rank_and_style(service.phase).0);
        let hidden = services.split_off((rows_max - notes.len()).saturating_sub(1));
        let done = hidden
            .iter()
            .filter(|service| matches!(service.phase, ServicePhase::Done | ServicePhase::Unchanged))
            .count();
        notes.insert(0, format!("{} more services, {done} done", hidden.len()));
    }

    let rows = services.into_iter().map(|service| {
        let ServiceProgress { name, phase, ready, desired, message, .. } = service;
        let (_, style) = rank_and_style(*phase);
        let phase = phase.to_string();
        (style, format!("{name:name_width$}   {phase:11}   {ready}/{desired}   {message}"))
    });
    rows.chain(notes.into_iter().map(|note| (Style::new(), note))).collect()
}

/// The verdict replaces the notes at the end.
fn notes(deployment: &Deployment) -> Vec<String> {
    if deployment.outcome.is_final() {
        return Vec::new();
    }

    let mut notes = Vec::new();
    if !deployment.message.is_empty() {
        notes.push(deployment.message.clone());
    }
    for ServiceProgress { name, .. } in
        deployment.services.iter().filter(|service| service.phase == ServicePhase::Canary)
    {
        notes.push(format!("To accept the canary: swarm service promote {name}"));
        notes.push(format!("To reject the canary: swarm service rollback {name}"));
    }
    notes
}

fn rank_and_style(phase: ServicePhase) -> (u8, Style) {
    match phase {
        ServicePhase::Failed | ServicePhase::RolledBack => (0, color::ERROR),
        ServicePhase::Canary | ServicePhase::Updating => (1, color::WARNING),
        ServicePhase::Waiting | ServicePhase::Skipped => (2, Style::new()),
        ServicePhase::Done => (3, color::GOOD),
        ServicePhase::Unchanged => (4, Style::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ServicePhase::{Canary, Done, Updating, Waiting};

    fn deployment(phases: &[ServicePhase]) -> Deployment {
        let service = |(&phase, name): (_, char)| ServiceProgress {
            name: name.into(),
            phase,
            ..ServiceProgress::default()
        };
        Deployment {
            services: phases.iter().zip('a'..).map(service).collect(),
            ..Deployment::default()
        }
    }

    #[test]
    fn a_pipe_gets_one_line_per_change() {
        let mut screen = DeploymentScreen::default();
        assert_eq!(
            screen.draw(&deployment(&[Updating, Waiting]), None),
            "a   updating      0/0\nb   waiting       0/0\n"
        );
        assert_eq!(screen.draw(&deployment(&[Done, Waiting]), None), "a   done          0/0\n");
        assert!(
            screen.draw(&deployment(&[Done, Canary]), None).contains("swarm service promote b\n")
        );
        assert_eq!(screen.draw(&deployment(&[Done, Canary]), None), "");
    }

    #[test]
    fn a_terminal_is_redrawn_within_its_window() {
        let mut screen = DeploymentScreen::default();
        let size = Some(TerminalSize { rows: 3, columns: 33 });
        let mut large = deployment(&[Done, Waiting, Updating]);
        large.services[2].message = "\x1b\nfrom a node".into();
        assert_eq!(
            screen.draw(&large, size),
            "c   updating      0/0   \\u{1b} f…\n2 more services, 1 done\n"
        );
        assert_eq!(
            screen.draw(&deployment(&[Done]), size),
            "\r\x1b[2A\x1b[Ja   done          0/0\n"
        );
    }
}
