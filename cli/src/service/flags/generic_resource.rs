//! Parses and merges generic resource flags: `KIND=N` or `KIND=NAME`.

use crate::error::{CliError, CliResult};
use swarm_types::GenericResource;

pub(crate) fn check_format(text: &str) -> Result<String, String> {
    if text.contains('=') {
        Ok(text.to_owned())
    } else {
        Err(format!("invalid generic-resource format `{text}` expected `name=value`"))
    }
}

pub(crate) fn parse(given: &[String]) -> CliResult<Vec<GenericResource>> {
    given.iter().map(|text| parse_resource(text)).collect()
}

fn parse_resource(text: &str) -> CliResult<GenericResource> {
    let bad = |reason: String| {
        CliError::new(format!(
            "invalid generic resource specification: could not parse GenericResource: {reason}"
        ))
    };

    let parts: Vec<&str> = text.split('=').map(str::trim).collect();
    let [kind, value] = parts[..] else {
        return Err(bad(format!("incorrect term {text}, missing '=' or malformed expression")));
    };

    match value.parse::<i64>() {
        Ok(value) if value < 0 => Err(bad(format!("cannot ask for negative resource {kind}"))),
        Ok(value) => Ok(GenericResource::Discrete { kind: kind.to_owned(), value }),
        Err(_) => Ok(GenericResource::Named { kind: kind.to_owned(), value: value.to_owned() }),
    }
}

/// Removes resource kinds, then adds or replaces kinds. Fails if a kind to remove is not reserved.
pub(crate) fn merge(
    reserved: &mut Vec<GenericResource>,
    add: &[String],
    remove: &[String],
) -> CliResult {
    let kind = |resource: &GenericResource| match resource {
        GenericResource::Discrete { kind, .. } | GenericResource::Named { kind, .. } => {
            kind.clone()
        }
    };

    if let Some(absent) =
        remove.iter().find(|removed| reserved.iter().all(|resource| kind(resource) != **removed))
    {
        return Err(CliError::new(format!(
            "could not find generic-resource `{absent}` to remove it"
        )));
    }

    let added = parse(add)?;
    reserved.retain(|old| {
        !remove.contains(&kind(old)) && added.iter().all(|new| kind(new) != kind(old))
    });
    for new in added {
        // A kind may have several names, and its last count wins.
        reserved.retain(|old| {
            let has_name =
                [old, &new].iter().any(|one| matches!(one, GenericResource::Named { .. }));
            kind(old) != kind(&new) || has_name
        });
        reserved.push(new);
    }
    reserved.sort_by_key(kind);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(kind: &str, value: i64) -> GenericResource {
        GenericResource::Discrete { kind: kind.into(), value }
    }

    #[test]
    fn resources_are_added_and_removed_by_kind() {
        let mut reserved = vec![count("SSD", 1), count("GPU", 1)];
        merge(&mut reserved, &["GPU=2".into(), "FPGA=3".into()], &["SSD".into()])
            .expect("the flags are valid");
        assert_eq!(reserved, [count("FPGA", 3), count("GPU", 2)]);
        let error = merge(&mut reserved, &[], &["SSD".into()]).expect_err("the kind was removed");
        assert_eq!(error.to_string(), "could not find generic-resource `SSD` to remove it");
    }

    #[test]
    fn invalid_values_fail_with_docker_messages() {
        let prefix = "invalid generic resource specification: could not parse GenericResource:";
        for (text, expected) in [
            (
                "a=b=c",
                format!("{prefix} incorrect term a=b=c, missing '=' or malformed expression"),
            ),
            ("GPU=-1", format!("{prefix} cannot ask for negative resource GPU")),
        ] {
            assert_eq!(
                parse(&[text.to_owned()]).expect_err("the value is invalid").to_string(),
                expected
            );
        }
        assert_eq!(
            check_format("GPU"),
            Err("invalid generic-resource format `GPU` expected `name=value`".into())
        );
    }
}
