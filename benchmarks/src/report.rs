//! Formats benchmark results as Markdown tables and saves them.

use anyhow::Result;
use std::{fs, path::Path, process::Command};

/// One figure of ours and the figures that it is compared with. The strings include their units.
#[derive(Debug, Clone, Default, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Measurement {
    pub label: String,
    pub docker: Option<String>,
    pub etcd: Option<String>,
    pub nomad: Option<String>,
    /// The figure of another build of this project, or of a peer without a column.
    pub baseline: Option<String>,
    pub ours: String,
    /// Our figure relative to the others.
    pub ratio: String,
    pub target: String,
    /// Whether the target is reached; `None` for a figure without a target.
    pub reached: Option<bool>,
}

/// Formats the results of one benchmark as a Markdown table, without the columns that are empty.
#[must_use]
pub fn table(lines: &[Measurement]) -> String {
    let header =
        ["what", "Docker Swarm", "etcd", "Nomad", "baseline", "ours", "ratio", "target", "reached"];
    let rows = Vec::from_iter(lines.iter().map(|line| {
        let others = [&line.docker, &line.etcd, &line.nomad, &line.baseline];
        let [docker, etcd, nomad, baseline] =
            others.map(|figure| figure.as_deref().unwrap_or_default());
        let reached = line.reached.map_or("", |reached| if reached { "yes" } else { "**no**" });
        [
            line.label.as_str(),
            docker,
            etcd,
            nomad,
            baseline,
            &line.ours,
            &line.ratio,
            &line.target,
            reached,
        ]
    }));
    let columns = Vec::from_iter(
        (0..header.len()).filter(|column| rows.iter().any(|row| !row[*column].is_empty())),
    );
    let format_row = |row: &[&str; 9]| {
        format!("| {} |\n", Vec::from_iter(columns.iter().map(|column| row[*column])).join(" | "))
    };
    [header, ["---"; 9]].iter().chain(&rows).map(format_row).collect()
}

/// Describes the machine and its load in one line.
#[must_use]
pub fn machine() -> String {
    let file = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let cpuinfo = file("/proc/cpuinfo");
    let field = |text: &str, name: &str| {
        text.lines()
            .find(|l| l.starts_with(name))
            .and_then(|l| l.split_once(':'))
            .map_or_else(String::new, |(_, v)| v.trim().to_owned())
    };
    let memory = field(&file("/proc/meminfo"), "MemTotal")
        .split(' ')
        .next()
        .and_then(|k| k.parse::<u64>().ok())
        .unwrap_or(0)
        >> 20;
    let load = file("/proc/loadavg").split(' ').take(2).collect::<Vec<_>>().join(" / ");
    format!(
        "{}: {cores} × {}, {memory} GiB, Linux {}, {}, {}, {}. Load of 1 / 5 minutes at the start: {load}.",
        first_line("date", &["-u", "+%-d %B %Y %H:%M UTC"]),
        field(&cpuinfo, "model name"),
        file("/proc/sys/kernel/osrelease").trim(),
        first_line("dockerd", &["--version"]),
        first_line("etcd", &["--version"]),
        first_line("nomad", &["--version"]),
    )
}

fn first_line(program: &str, arguments: &[&str]) -> String {
    match Command::new(program).args(arguments).output() {
        Ok(output) => {
            String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().to_owned()
        }
        Err(_) => format!("no {program}"),
    }
}

/// Replaces or appends the section `name` in the results file.
pub fn save(path: &Path, name: &str, section: &str) -> Result<()> {
    let old = fs::read_to_string(path)?;
    fs::write(path, replace_section(&old, name, section))?;
    Ok(())
}

fn replace_section(old: &str, name: &str, section: &str) -> String {
    let mark = "\n## ";
    let mut parts: Vec<String> =
        old.trim_end().split(mark).map(|p| p.trim_end().to_owned()).collect();
    let new = format!("{name}\n\n{}", section.trim_end());
    match parts.iter().skip(1).position(|p| p.lines().next() == Some(name)) {
        Some(index) => parts[index + 1] = new,
        None => parts.push(new),
    }
    parts.join(&format!("\n{mark}")) + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_section_of_that_name_is_replaced() {
        let old = "# Results\n\ntext\n\n## a\n\nold\n\n## b\n\nkept\n";
        assert_eq!(
            replace_section(old, "a", "new\n"),
            "# Results\n\ntext\n\n## a\n\nnew\n\n## b\n\nkept\n"
        );
        assert_eq!(replace_section(old, "c", "more\n"), format!("{old}\n## c\n\nmore\n"));
    }
}
