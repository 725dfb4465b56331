#!/bin/sh
# Runs `make test-all` and everything that is too slow for it. A failed part does not stop the others. usage: test_long.sh [PART]...
#
# PACKAGES names a directory with finished packages to test, and SWARM_BIN_DIR one with finished programs to pack.
# SWARM_UPGRADE_FROM names a directory with the programs to upgrade from.
# PASSED_PARTS names a file that collects the parts that have passed. They do not run again.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib/build.sh
all_parts="test settings seeds endurance compose traefik chaos data databases examples tutorial backups upgrades acme engines sso containerd wireguard packages guests selinux arm64"
packed_programs=${SWARM_BIN_DIR:-}
upgraded_programs=${SWARM_UPGRADE_FROM:-}
life_seeds=${SWARM_LIFE_SEEDS:-}
engine_seeds=${SWARM_ENGINE_SEEDS:-0..8}
# Each commit gets other random operations. A second run repeats them, so it cannot hide a failure behind another seed.
seed=$(git log --max-count 1 --format=%ct)
# The options of a partial run must not weaken this one.
unset ONLY AFTER_TEST ALLOW_SKIPS MAKEFLAGS SWARM_BIN_DIR SWARM_ENGINE_SEEDS SWARM_LIFE_SEEDS SWARM_UPGRADE_FROM SWARM_UPGRADE_TO

run_test() {
	CHECK=yes sh scripts/test.sh test-all
}

run_settings() {
	sh scripts/setup.sh web demo test && sh scripts/web.sh && download_for_checks || return
	run_checks SWARM_ALL_CASES=yes "" --sizes test-long
}

run_seeds() {
	for seeds in 0..1000 6000000..6000100 7000000..7000012 8000000..8000036 9000000..9000012 10000000..10000036; do
		search_seeds "$seeds" || return
	done
}

# The power cuts need root.
run_endurance() {
	sh scripts/setup.sh unit test && build_optimized && program=$(build_test manager it) || return
	for filter in big_state:: restarts::managers_have; do
		SWARM_BIN_DIR=$optimized sh scripts/isolated.sh "$program" --ignored --nocapture "$filter" || return
	done
}

run_compose() {
	prefix=$target/tools/compose-5.5.1-docker-29.5.2-traefik-3.7
	[ -x "$prefix/bin/docker-compose" ] ||
		micromamba create -q -y -p "$prefix" -c conda-forge docker-compose=5.5.1 docker-cli=29.5.2 traefik=3.7 || return
	sh scripts/fetch.sh newest-docker || return
	if [ -z "$life_seeds" ]; then
		SWARM_COMPOSE_TOOLS=$prefix/bin run_ignored_tests crates/compose differential &&
			run_checks "SWARM_COMPOSE_TOOLS=$prefix/bin" "compose application:" || return
	fi
	compare_lives "${life_seeds:-0..16}"
}

# Four projects at a time share their hosts. usage: compare_lives FIRST..END
compare_lives() (
	export SWARM_COMPOSE_TOOLS="$prefix/bin"
	first=${1%..*}
	end=${1#*..}
	[ "$first" -lt "$end" ] || {
		echo "test-long: SWARM_LIFE_SEEDS must be FIRST..END" >&2
		return 2
	}
	result=0
	while [ "$first" -lt "$end" ]; do
		next=$((first + 4 < end ? first + 4 : end))
		run_checks "SWARM_LIFE_SEEDS=$first..$next" "compose life:" || result=1
		first=$next
	done
	return "$result"
)

run_traefik() {
	prefix=$target/tools/traefik-3.7.1-oauth2-proxy-7.15.1
	[ -x "$prefix/bin/traefik" ] || micromamba create -q -y -p "$prefix" -c conda-forge traefik=3.7.1 oauth2-proxy=7.15.1 || return
	PATH=$prefix/bin:$PATH run_ignored_tests agent/proxy proxy traefik::generated traefik::login
}

run_chaos() {
	sh scripts/chaos.sh "${MINUTES:-}" "$seed"
}

run_data() (
	export SWARM_DATA_SEED="${SWARM_DATA_SEED:-$seed}" SWARM_UNLABELLED_DATA=yes
	run_checks "SWARM_DATA_STEPS=${SWARM_DATA_STEPS:-50}" "data: PostgreSQL"
)

# The timeouts of the databases are short, so one cluster runs at a time.
run_databases() {
	sh scripts/fetch.sh oldest-docker sshd moto && sh examples/images.sh --make etcd patroni redis galera wordpress || return
	run_checks SWARM_DATABASES=yes "databases, ${SWARM_DATABASES:-}" --jobs 1
}

run_examples() {
	sh examples/images.sh --make tomcat etcd galera wordpress || return
	for example in tomcat galera-wordpress; do run_checks SWARM_LONG_EXAMPLES=yes "example $example:" || return; done
}

run_tutorial() {
	sh scripts/fetch.sh newest-docker sshd moto ntfy && sh examples/images.sh --make etcd patroni || return
	run_checks SWARM_TUTORIAL=yes tutorial:
}

# Unlike the S3 server of `make test-all`, these check signatures. Garage ignores the conditions of a write, rclone
# responds to a range with 200, and the bucket of MinIO has Object Lock.
run_backups() {
	prefix=$target/tools/garage-2.2.0-minio-2025.01-rclone-1.73
	[ -x "$prefix/bin/minio" ] || micromamba create -q -y -p "$prefix" -c conda-forge garage=2.2.0 minio-server=2025.01 rclone=1.73 || return
	sh scripts/fetch.sh oldest-docker newest-docker restic || return
	for seeds in ${SWARM_ROUND_TRIP_SEEDS:-0..4 4..8 8..12}; do run_checks "SWARM_ROUND_TRIP_SEEDS=$seeds" "round trip:" || return; done
	for server in garage minio; do
		for scenario in "disaster:" "of a backup:"; do run_checks "SWARM_S3_SERVER=$prefix/bin/$server" "$scenario" || return; done
	done
	for server in garage minio rclone; do
		run_checks "SWARM_S3_SERVER=$prefix/bin/$server" "with one bucket:" || return
	done
}

# During `make release`, HEAD is the new release. Tags may be missing in a clone.
run_upgrades() {
	release=$(git log --max-count 1 --format=%H --grep '^release: set the version' HEAD^ | grep .) || {
		echo "test-long: the history has no release; run \`git fetch --unshallow\`" >&2
		return 1
	}
	if [ "$upgraded_programs" ]; then
		SWARM_UPGRADE_FROM=$upgraded_programs sh tests/system/upgrade.sh "$release" || return
	else
		# Clusters also run the commits that follow a release, up to the last one with its minor version.
		minor=$(git show "$release:Cargo.toml" | sed -n 's/^version = "\([0-9]*\.[0-9]*\)\..*/\1/p')
		raised=$(git log --max-count 1 --format=%H -G "^version = \"$minor\\." -- Cargo.toml)
		sh tests/system/upgrade.sh "$release" || return
		git show "$raised:Cargo.toml" | grep -q "^version = \"$minor\\." || sh tests/system/upgrade.sh "$raised^" || return
	fi
	sh tests/system/upgrade.sh
}

# A renewal by ARI takes about three minutes.
run_acme() {
	sh scripts/fetch.sh newest-pebble && run_checks "SWARM_NEWER_PEBBLE=$target/tools/newest-pebble/pebble" "ACME renewal:"
}

run_engines() (
	prefix=$target/tools/podman-5.8.2
	[ -x "$prefix/bin/podman" ] || micromamba create -q -y -p "$prefix" -c conda-forge podman=5.8.2 || return
	export SWARM_PODMAN_DIR="$prefix/bin"
	sh scripts/fetch.sh oldest-docker newest-docker && run_checks "SWARM_ENGINE_SEEDS=$engine_seeds" "other engines:"
)

run_sso() {
	prefix=$target/tools/gitea-1.25.5
	[ -x "$prefix/bin/gitea" ] || micromamba create -q -y -p "$prefix" -c conda-forge gitea=1.25.5 || return
	sh scripts/setup.sh web && sh scripts/web.sh && sh scripts/fetch.sh newest-docker || return
	run_checks "SWARM_GITEA=$prefix/bin/gitea" "single sign-on:"
}

run_containerd() {
	sh scripts/fetch.sh newest-docker && run_checks SWARM_ISOLATION_ON_NEWER_ENGINE=yes "access: the nodes isolate a restricted stack"
}

run_wireguard() {
	sh tests/system/wireguard.sh
}

run_packages() {
	sh scripts/setup.sh systemd && ensure_packages || return
	result=0
	for script in systemd firewalls hosts; do step "packages: $script" as_root sh "tests/system/$script.sh" || result=1; done
	return "$result"
}

# On an emulated CPU, the managers of a test build are too slow to keep their leader.
run_guests() {
	sh scripts/setup.sh systemd emulator && sh scripts/fetch.sh newest-docker && ensure_packages || return
	result=0
	for script in forwarding guests; do step "guests: $script" sh "tests/system/$script.sh" || result=1; done
	return "$result"
}

run_selinux() {
	sh scripts/setup.sh systemd emulator && ensure_packages && sh tests/system/selinux.sh
}

run_arm64() {
	sh scripts/setup.sh arm64 && { [ "${PACKAGES:-}" ] || sh scripts/packages.sh arm64; } && rm -rf "$target/arm64" &&
		dpkg-deb --extract "${PACKAGES:-target/packages}"/swarm_*_arm64.deb "$target/arm64" &&
		run_checks "SWARM_ARM64_DIR=$target/arm64/usr/bin" arm64:
}

ensure_packages() {
	[ "${PACKAGES:-}" ] || SWARM_BIN_DIR=$packed_programs sh scripts/packages.sh
}

# usage: run_checks VARIABLE=VALUE FILTER [FLAG]...
run_checks() {
	setting=$1
	shift
	sh scripts/setup.sh demo test && build_optimized && env "$setting" sh scripts/isolated.sh "$optimized/cluster-tests" "$@"
}

for part; do
	case " $all_parts " in *" $part "*) continue ;; esac
	echo "test-long: there is no part $part; there are: $all_parts" >&2
	exit 2
done
sh scripts/setup.sh hosts
keep_root
trap print_steps EXIT
trap 'exit 130' HUP INT TERM
status=0
parts=${*:-$all_parts}
passed=${PASSED_PARTS:-/dev/null}
for part in $parts; do
	if grep -qsxF "$part" "$passed"; then
		echo "==> $part has passed before" >&2
	elif step "$part" "run_$part"; then
		echo "$part" >>"$passed"
	else
		status=1
	fi
done
[ "$status" -eq 0 ] || echo "test-long: to repeat a failed part, run: make test-long PART=NAME" >&2
exit "$status"
