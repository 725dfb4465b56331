//! Running `nft` and `iptables` in the calling thread's namespace.

use std::io::{self, Write as _};
use std::process::{Command, Stdio};

use crate::desired::Family;
use crate::error::Error;

/// Applies a script in one transaction: all of it, or nothing.
pub(crate) fn apply(script: &str) -> Result<(), Error> {
    let failed = |source| Error::Run { program: "nft", source };
    let mut child =
        Command::new("nft").args(["-f", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().map_err(failed)?;
    let mut input = child.stdin.take().expect("stdin was asked for");
    // A broken pipe says nothing that nft's own message does not say better.
    let written = input.write_all(script.as_bytes());
    drop(input);
    let output = child.wait_with_output().map_err(failed)?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(Error::Refused { program: "nft", message });
    }
    written.map_err(failed)
}

/// A table as the kernel has it, without what counts or changes by itself. `None` when it is not there.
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

/// Docker's chain for operators, to which FORWARD leads first.
const DOCKER_USER: &str = "DOCKER-USER";

/// Lets packets pass that Docker's policy for FORWARD would drop, where there is its chain for operators: puts rules right behind
/// that one and returns how many were not there. An operator's rules decide first, and what they send back with RETURN passes as
/// well; a refusal of everything at the end of FORWARD comes later.
pub(crate) fn ensure_forwarded(family: Family, rules: &[[&str; 4]]) -> Result<usize, Error> {
    // One look for all of them: it takes as long as the rest of a pass.
    let listed = match Command::new(program(family)).args(["-w", "-S", "FORWARD"]).stderr(Stdio::null()).output() {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).into_owned(),
        Ok(_) => return Ok(0),
        // A host without the program has no such chain either.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(source) => return Err(Error::Run { program: program(family), source }),
    };
    let forward: Vec<_> = listed.lines().filter_map(|line| line.strip_prefix("-A FORWARD ")).collect();
    let Some(mut docker_user) = forward.iter().position(|rule| rule.strip_prefix("-j ") == Some(DOCKER_USER)) else { return Ok(0) };
    let mut added = 0;
    for rule in rules {
        let text = rule.join(" ");
        let position = forward.iter().position(|known| *known == text);
        // Docker puts its chain first whenever it starts, so where ours are behind it they stay so.
        if position.is_some_and(|position| position > docker_user) {
            continue;
        }
        if position.is_some() && iptables(family, &["-D", "FORWARD"], rule)? {
            docker_user -= 1;
        }
        // The first rule has number 1.
        let behind = (docker_user + 2).to_string();
        added += usize::from(iptables(family, &["-I", "FORWARD", &behind], rule)?);
        // An earlier agent may have put it at the head of the operators' own chain.
        remove(family, DOCKER_USER, rule)?;
    }
    Ok(added)
}

/// Takes a rule away that [`ensure_forwarded`] put somewhere, if it is there.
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

/// Whether the command succeeded. A host without the program has no such chain either.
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
