//! Prints the channels and the silences.

use crate::error::CliResult;
use crate::output::warn;
use crate::render::list::{choose_format, print_rows};
use swarm_template::{Formats, Header, Row};
use swarm_types::alerts::{AlertStatus, ChannelStatus, Silence};

const FORMATS: Formats = Formats {
    table: "table {{.Name}}\t{{.Kind}}\t{{.Host}}\t{{.Stacks}}\t{{.After}}\t{{.Error}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Name}}",
};

/// The silences go to standard error, so that a script reads only the channels.
pub(super) fn print_status(status: &AlertStatus, format: Option<&str>) -> CliResult {
    let header = Header::new([
        ("Name", "NAME"),
        ("Kind", "KIND"),
        ("Host", "HOST"),
        ("Stacks", "STACKS"),
        ("After", "AFTER"),
        ("Error", "ERROR"),
    ]);
    let format = choose_format(format, "", false);
    print_rows(&FORMATS, format, false, &header, status.channels.iter().map(to_row))?;

    status.silences.iter().for_each(|silence| warn(&describe_silence(silence)));
    Ok(())
}

pub(super) fn describe_silence(Silence { subject, until }: &Silence) -> String {
    let fraction_nanos = until.as_nanos() % 1_000_000_000;
    let until = swarm_types::Timestamp::from_nanos(until.as_nanos() - fraction_nanos);

    if subject.is_empty() {
        format!("All alerts are silent until {until}.")
    } else {
        format!("The alerts of {subject} are silent until {until}.")
    }
}

fn to_row(ChannelStatus { channel, failure }: &ChannelStatus) -> Row {
    let stacks = if channel.stacks.is_empty() {
        "(all)".to_owned()
    } else {
        Vec::from_iter(channel.stacks.iter().cloned()).join(",")
    };

    Row::new("formatter.alertContext")
        .column("Name", channel.name.as_str())
        .column("Kind", channel.kind.as_str())
        .column("Host", channel.host.as_str())
        .column("Stacks", stacks)
        .column("After", swarm_template::duration::format(channel.after))
        .column("Error", failure.as_ref().map_or("", |failure| failure.error.as_str()))
}
