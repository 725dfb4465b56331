//! Parses env files like the docker CLI: no quoting, no interpolation, and `#` starts a comment
//! only at the start of a line.

use crate::Lookup;

/// Returns the `KEY=VALUE` entries in order. A bare key takes its value from `lookup`. `path`
/// appears only in error messages. They quote no line, because it may hold a password.
pub fn variables(path: &str, bytes: &[u8], lookup: Lookup<'_>) -> Result<Vec<String>, String> {
    let text = swarm_text::decode(bytes).map_err(|_| describe_invalid_line(path, bytes))?;

    let mut variables = Vec::new();
    for (line, number) in text.split('\n').zip(1_usize..) {
        let line = line.strip_suffix('\r').unwrap_or(line);
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let name = line.split('=').next().unwrap_or_default();
        if name.is_empty() {
            return Err(format!(
                "poorly formatted environment: no variable name on line {number} of {path}"
            ));
        }
        if name.contains([' ', '\t']) {
            return Err(format!(
                "poorly formatted environment: the variable on line {number} of {path} contains \
                 whitespaces"
            ));
        }

        // A bare key without a value is dropped. Passed as `--env`, it would unset the image's
        // value instead.
        if line.contains('=') {
            variables.push(line.to_owned());
        } else if let Some(value) = lookup(name) {
            variables.push(format!("{name}={value}"));
        }
    }

    Ok(variables)
}

/// Names the first line that is not UTF-8.
fn describe_invalid_line(path: &str, bytes: &[u8]) -> String {
    let mut lines = bytes.split(|byte| *byte == b'\n').zip(1_usize..);
    let (_, number) = lines.find(|(line, _)| str::from_utf8(line).is_err()).unwrap_or_default();

    format!("env file {path} contains invalid utf8 bytes at line {number}")
}
