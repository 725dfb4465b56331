//! Runs `nft` and `iptables` in the calling thread's namespace.

use std::io::{self, Write as _};
use std::process::{Command, Stdio};

use crate::desired::Family;
use crate::error::Error;

/// Applies a script atomically.
pub(crate) fn apply(script: &str) -> Result<(), Error> {
    let failed = |source| Error::Run { program: "nft", source };
    let mut child =
        Command::new("nft").args(["-f", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().map_err(failed)?;
    let mut input = child.stdin.take().expect("stdin is piped");
    // Report a write error last, because nft's own message is more useful than a broken pipe.
    let written = input.write_all(script.as_bytes());
    drop(input);
    let output = child.wait_with_output().map_err(failed)?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(Error::Refused { program: "nft", message });
    }
    written.map_err(failed)
}

/// Lists a table without counters and other state. Returns `None` if it does not exist.
pub(crate) fn list(family: Family, table: &str) -> Result<Option<String>, Error> {
    let output = Command::new("nft")
        .args(["--stateless", "list", "table", &family.to_string(), table])
        .output()
        .map_err(|source| Error::Run { program: "nft", source })?;
    if output.status.success() {
        return Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned()));
    }
    let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    match message.contains("No such file or directory") {
        true => Ok(None),
        false => Err(Error::Refused { program: "nft", message }),
    }
}

/// Removes a table if it is there.
pub(crate) fn delete(family: Family, table: &str) -> Result<(), Error> {
    // Adding it first makes the deletion succeed in either case.
    apply(&format!("table {family} {table}\ndelete table {family} {table}\n"))
}

const DOCKER_USER: &str = "DOCKER-USER";

/// Inserts `rules` into FORWARD directly after the jump to DOCKER-USER, and returns how many were missing. Does nothing without that jump.
///
/// At this position the operator's rules take precedence, and neither Docker's DROP policy nor a final REJECT blocks the traffic.
pub(crate) fn ensure_forwarded(family: Family, rules: &[[&str; 4]]) -> Result<usize, Error> {
    // List the chain only once: one call takes as long as the rest of a pass.
    let listed = match Command::new(program(family)).args(["-w", "-S", "FORWARD"]).stderr(Stdio::null()).output() {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).into_owned(),
        Ok(_) => return Ok(0),
        // A host without iptables has no DOCKER-USER chain.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(source) => return Err(Error::Run { program: program(family), source }),
    };
    let forward: Vec<_> = listed.lines().filter_map(|line| line.strip_prefix("-A FORWARD ")).collect();
    let Some(mut docker_user) = forward.iter().position(|rule| rule.strip_prefix("-j ") == Some(DOCKER_USER)) else { return Ok(0) };
    let mut added = 0;
    for rule in rules {
        let text = rule.join(" ");
        let position = forward.iter().position(|known| *known == text);
        // dockerd moves its jump to the top at each start, so a rule after the jump stays after it.
        if position.is_some_and(|position| position > docker_user) {
            continue;
        }
        if position.is_some() && iptables(family, &["-D", "FORWARD"], rule)? {
            docker_user -= 1;
        }
        // The first rule has number 1.
        let behind = (docker_user + 2).to_string();
        added += usize::from(iptables(family, &["-I", "FORWARD", &behind], rule)?);
        // An older agent may have put the rule into DOCKER-USER.
        remove(family, DOCKER_USER, rule)?;
    }
    Ok(added)
}

/// Removes a rule that [`ensure_forwarded`] added, if it exists.
pub(crate) fn remove_forwarded(family: Family, rule: &[&str]) -> Result<(), Error> {
    remove(family, "FORWARD", rule)?;
    remove(family, DOCKER_USER, rule)
}

fn remove(family: Family, chain: &str, rule: &[&str]) -> Result<(), Error> {
    let exists = || iptables(family, &["-C", chain], rule);
    if !exists()? || iptables(family, &["-D", chain], rule)? {
        return Ok(());
    }
    match exists()? {
        true => Err(Error::Refused { program: program(family), message: format!("cannot remove {} from {chain}", rule.join(" ")) }),
        false => Ok(()),
    }
}

/// Returns whether the command succeeded. A missing binary counts as failure, not as an error.
fn iptables(family: Family, command: &[&str], rule: &[&str]) -> Result<bool, Error> {
    let status = Command::new(program(family)).arg("-w").args(command).args(rule).stdout(Stdio::null()).stderr(Stdio::null()).status();
    match status {
        Ok(status) => Ok(status.success()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(Error::Run { program: program(family), source }),
    }
}

fn program(family: Family) -> &'static str {
    match family {
        Family::V4 => "iptables",
        Family::V6 => "ip6tables",
    }
}
