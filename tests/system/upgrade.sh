#!/bin/sh
# Runs the scenario `upgrade` with two different builds. usage: upgrade.sh [REV | --check]
#
# With REV it upgrades from that revision to this tree. Without REV it upgrades from this tree to a copy that is patched like a next
# release: higher versions, new fields, new session messages and a label behind the version gate. target/upgrade keeps that other build.
# With REV, host_upgrade.sh follows. --check only tests that the patches still apply.
#
# SWARM_UPGRADE_FROM names a directory with finished programs to start from, such as usr/bin of a release's archive.
# SWARM_UPGRADE_TO names the simulated release of an earlier run. SWARM_BIN_DIR names a finished build of this tree.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib/build.sh
# The build is too large for a /tmp in memory.
scratch=$(mktemp -d -p /var/tmp)
trap 'rm -rf "$scratch"' EXIT
trap 'exit 130' HUP INT TERM

# usage: edit FILE PATTERN REPLACEMENT. Fails unless exactly one line matches.
edit() {
	if [ "$(grep -c "$2" "$scratch/$1")" != 1 ]; then
		echo "upgrade: expected one line with '$2' in $1: update this script" >&2
		exit 1
	fi
	sed -i "s/$2/$3/" "$scratch/$1"
}

# serde writes the tag of a struct as an additional field and does not require it, so no struct literal has to change.
add_field() {
	edit "$1" "^pub struct $2 {" '#[serde(tag = "next_field")] &'
}

patch_next_release() {
	git ls-files -z --cached --others --exclude-standard | tar -cf - --null --ignore-failed-read -T - | tar -xf - -C "$scratch"
	messages=crates/protocol/src/session/mod.rs
	minor=$(sed -n 's/^version = "[0-9]*\.\([0-9]*\)\..*/\1/p' Cargo.toml)
	edit Cargo.toml '^\(version = "[0-9]*\)\..*' "\\1.$((minor + 1)).0\""
	edit $messages '^pub const PROTOCOL_VERSION: u32 =' '& 1 +'
	add_field $messages Hello
	add_field $messages NodeConfig
	add_field $messages AssignedTask
	add_field crates/protocol/src/control.rs ManagerStatus
	add_field crates/protocol/src/raft.rs MemberStatus
	add_field manager/core/state/src/objects/service.rs Service
	add_field manager/core/state/src/objects/task.rs Task
	edit crates/types/src/extensions/mod.rs '^const LABELS: .*' \
		'& Label { name: "swarm.next", since: Release::CURRENT, expected: "any text", parse: |_, _| Some(()) },'

	# Each side sends its new message at the start of every session.
	edit $messages '^pub enum FromAgent {' '& Next { value: u64 },'
	edit $messages '^pub enum FromManager {' '& Next { value: u64 },'
	edit agent/host/src/session/machine.rs 'vec!\[Effect::Accepted([a-z_()]*),' '& Effect::Send(FromAgent::Next { value: 1 }),'
	edit agent/host/src/session/machine.rs '^ *FromManager::Assign(.*) =>' 'FromManager::Next { .. } => vec![], &'
	edit manager/dispatcher/src/session/mod.rs '^ *let mut outbox = Outbox::new' 'let _ = self.send(\&FromManager::Next { value: 1 }).await; &'
	edit manager/dispatcher/src/session/mod.rs '^ *FromAgent::Heartbeat |' '& FromAgent::Next { .. } |'
}

# The other build has its own target directory, with copies of the compiled dependencies. The POSIX format keeps exact timestamps.
build_other() {
	mkdir "$scratch/target"
	(cd "$target" && tar -cf - --format=posix --exclude='debug/build/swarm*' debug/build) | tar -xf - -C "$scratch/target"
	# The commit may have no tests/features, so the whole workspace and one small test select the features.
	(cd "$scratch" && CARGO_INCREMENTAL=0 cargo build --profile test --workspace --target-dir target --test stack --bin xtask --bin 'swarm*')
	rm -rf "$target/upgrade"
	find "$scratch/target/debug" -maxdepth 1 -name 'swarm*' -executable -exec install -D -t "$target/upgrade" {} +
}

if [ "${1:-}" = --check ]; then
	patch_next_release
	exit
fi
[ "${SWARM_BIN_DIR:-}" ] || build_programs
programs=${SWARM_BIN_DIR:-$target/debug}
if [ "${1:-}" ]; then
	sh scripts/setup.sh systemd
	sh examples/images.sh --make postgres
	if [ ! "${SWARM_UPGRADE_FROM:-}" ]; then
		git archive "$1" | tar -xf - -C "$scratch"
		build_other
	fi
	export SWARM_UPGRADE_FROM="${SWARM_UPGRADE_FROM:-$target/upgrade}"
else
	if [ ! "${SWARM_UPGRADE_TO:-}" ]; then
		patch_next_release
		build_other
	fi
	export SWARM_UPGRADE_TO="${SWARM_UPGRADE_TO:-$target/upgrade}" SWARM_UPGRADE_LABEL=swarm.next
fi
sh scripts/isolated.sh "$programs/cluster-tests" upgrade:
[ ! "${1:-}" ] || sh tests/system/host_upgrade.sh "$SWARM_UPGRADE_FROM" "$programs"
