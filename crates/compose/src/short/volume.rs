//! Parses the short mount syntax `[SOURCE:]TARGET[:OPTIONS]`.

use crate::ComposeError;
use crate::node::Node;
use crate::value::{Mapping, Value};

/// The key of the long syntax that holds the options without effect, for the warning.
pub(crate) const IGNORED_OPTIONS: &str = "x-ignored-options";
const PROPAGATIONS: [&str; 6] = ["rprivate", "private", "rshared", "shared", "rslave", "slave"];

/// Converts a mount entry to the long syntax.
pub(crate) fn to_long_syntax(node: &Node<'_>) -> Result<Value, ComposeError> {
    if node.value.is_mapping() {
        return Ok(node.value.clone());
    }

    let text = node.text()?;
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts[..] {
        [target] => ("", target, ""),
        [target, options] if target.starts_with('/') && !options.contains(['/', '{']) => {
            ("", target, options)
        }
        [source, target] => (source, target, ""),
        [source, target, options] => (source, target, options),
        _ => return Err(node.invalid(format!("invalid spec: {text}: too many colons"))),
    };
    if target.is_empty() || (text.contains(':') && source.is_empty() && options.is_empty()) {
        return Err(node.invalid(format!("invalid spec: {text}: empty section between colons")));
    }

    let mut map = Mapping::new();
    let bind = is_path(source);
    map.insert("type".into(), if bind { "bind" } else { "volume" }.into());
    if !source.is_empty() {
        map.insert("source".into(), source.into());
    }
    map.insert("target".into(), target.into());
    for option in options.split(',').filter(|option| !option.is_empty()) {
        apply(&mut map, bind, option);
    }
    Ok(map.into())
}

/// Whether a source is a path of the host rather than the name of a volume.
pub(crate) fn is_path(source: &str) -> bool {
    source.starts_with(['.', '/', '~'])
}

fn apply(map: &mut Mapping, bind: bool, option: &str) {
    let mut within = |section: &str, key: &str, value: Value| {
        let mut inner = map.get(section).and_then(Value::as_mapping).cloned().unwrap_or_default();
        inner.insert(key.into(), value);
        map.insert(section.into(), inner.into());
    };

    match option {
        "ro" => drop(map.insert("read_only".into(), true.into())),
        "rw" => drop(map.swap_remove("read_only")),
        "nocopy" if !bind => within("volume", "nocopy", true.into()),
        propagation if bind && PROPAGATIONS.contains(&propagation) => {
            within("bind", "propagation", propagation.into())
        }
        // An SELinux relabelling option.
        label @ ("z" | "Z") => {
            within(if bind { "bind" } else { "volume" }, "selinux", label.into())
        }
        // Docker ignores these in the short syntax. Keeping them would change the spec and restart
        // the tasks.
        "cached" | "delegated" | "consistent" => {}
        other => within(IGNORED_OPTIONS, other, Value::Null),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Value, String> {
        to_long_syntax(&Node::new("v", &text.into())).map_err(|error| error.to_string())
    }

    #[test]
    fn short_mounts_are_read() {
        for (short, long) in [
            ("/data", "type: volume, target: /data"),
            ("db:/data:ro", "type: volume, source: db, target: /data, read_only: true"),
            (
                "./conf:/etc/conf:rshared",
                "type: bind, source: ./conf, target: /etc/conf, bind: {propagation: rshared}",
            ),
            (
                "./a:/b:rshared,z",
                "type: bind, source: ./a, target: /b, bind: {propagation: rshared, selinux: z}",
            ),
            ("db:/data:nocopy", "type: volume, source: db, target: /data, volume: {nocopy: true}"),
            ("db:/data:z", "type: volume, source: db, target: /data, volume: {selinux: z}"),
            ("./src:/src:cached,ro", "type: bind, source: ./src, target: /src, read_only: true"),
            ("a:/b:xx", "type: volume, source: a, target: /b, x-ignored-options: {xx: null}"),
        ] {
            assert_eq!(read(short), Ok(crate::parse_yaml(&format!("{{{long}}}")).unwrap()));
        }
        assert_eq!(read("a:/b:c:d"), Err("v invalid spec: a:/b:c:d: too many colons".into()));
    }
}
