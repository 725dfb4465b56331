#!/bin/sh
# serde_norway 0.9.42 and yaml_serde 0.10.7 resolve the alias of a redefined anchor to the next anchored value, even one with another name
# that follows the alias. YAML 1.2 asks for the latest definition before the alias.
#
# Observed: `[&e a, &e b, *e, &other c]` gives a, b, c, c instead of a, b, b, c. Needs cargo.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cargo init -q --name anchors --vcs none
cargo add -q serde_norway@=0.9.42 yaml_serde@=0.10.7
cat >src/main.rs <<'END'
fn main() {
    let text = "[&e a, &e b, *e, &other c]";
    println!("serde_norway: {}", serde_norway::from_str::<Vec<String>>(text).unwrap().join(" "));
    println!("yaml_serde: {}", yaml_serde::from_str::<Vec<String>>(text).unwrap().join(" "));
}
END
cargo run -q --target-dir target >observed
diff - observed <<'END'
serde_norway: a b c c
yaml_serde: a b c c
END
cat observed
