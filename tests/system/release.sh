#!/bin/sh
# Tests what `make release` keeps and repeats, in a small repository whose slow steps only log their names.
set -eu
cd "$(dirname "$0")/../.."
scratch=$(mktemp -d)
worktree=target/releases/work
trap 'rm -rf "$scratch"' EXIT
trap 'exit 130' HUP INT TERM
unset CARGO_TARGET_DIR MAKEFLAGS
export STEP_LOG="$scratch/steps" GIT_CONFIG_GLOBAL=/dev/null
mkdir "$scratch/repository"
cp --parents Makefile .gitignore scripts/release.sh scripts/test_long.sh scripts/lib/*.sh "$scratch/repository"
cd "$scratch/repository"

mkdir -p src docs/reference tests/golden/1.0
touch src/lib.rs docs/reference/openapi.yaml tests/golden/1.0/file scripts/setup.sh
printf '[package]\nname = "small"\nversion = "1.0.0-dev"\nedition = "2024"\n[workspace]\n' >Cargo.toml
echo '## 1.0.0 (unreleased)' >CHANGELOG.md
sed -i 's/^all_parts=.*/all_parts="a b c"/' scripts/test_long.sh
cat >>scripts/lib/build.sh <<'END'
keep_root() { :; }
run_a() { echo a >>"$STEP_LOG"; }
run_b() { echo b >>"$STEP_LOG" && eval "$PART_B"; }
run_c() { echo c >>"$STEP_LOG"; }
END
cat >scripts/packages.sh <<'END'
[ "$PROFILE" = dist ] || exit 1
echo pack >>"$STEP_LOG"
mkdir -p target/packages
for format in deb rpm tar.gz; do git rev-parse HEAD >target/packages/swarm.$format; done
[ "$PART_B" != unreached ]
END
cargo generate-lockfile --quiet --offline
git init --quiet
git config user.name Test
git config user.email test@example.com
git add .
git commit --quiet --message start

fail() {
	cat "$scratch/output" >&2
	echo "FAILED: $title: $1" >&2
	exit 1
}

# usage: release TITLE COMMAND_OF_PART_B EXPECTED_STEPS
release() {
	title=$1
	: >"$STEP_LOG"
	status=0
	PART_B=$2 setsid --wait sh scripts/release.sh 1.0.0 >"$scratch/output" 2>&1 || status=$?
	[ "$(xargs <"$STEP_LOG")" = "$3" ] || fail "it ran '$(xargs <"$STEP_LOG")' instead of '$3'"
	return "$status"
}

expect_no_release() {
	! release "$@" || fail "it succeeded"
	[ ! "$(git tag && git log --grep ^release: && git status --porcelain)" ] || fail "the repository has changed"
	[ ! -e target/releases/1.0.0 ] || fail "it left packages"
}

expect_no_release "a failed build" unreached pack
expect_no_release "an interruption" 'kill -TERM 0' "pack a b"
touch "$scratch/resumed"
expect_no_release "a killed run" 'kill -KILL 0' b
expect_no_release "a failed part" false "b c"
[ ! "$(find "$worktree" -type f -newer "$scratch/resumed")" ] || fail "Cargo would build again"
expect_no_release "a second release at the same time" "PART_B=true sh '$PWD/scripts/release.sh' 1.0.0" b
git commit --quiet --allow-empty --message fix
touch "$worktree/src/main.rs"
expect_no_release "another commit" false "pack a b c"
[ ! "$(find "$worktree/src" -type f -newer "$scratch/resumed")" ] || fail "a source is stray, or Cargo would build it again"
echo damage >"$worktree/.git"
expect_no_release "a damaged worktree" false "pack a b c"
echo damage >>target/releases/progress/packages/swarm.deb
expect_no_release "a damaged package" false "pack a b c"
expect_no_release "an edit in the worktree" 'echo >>src/lib.rs' b
git -C "$worktree" checkout --quiet .
expect_no_release "a commit during the tests" "git -C '$PWD' commit --quiet --allow-empty --message late" "pack a b c"
git reset --quiet HEAD^
release "the tested commit" true "" || fail "it failed"
[ "$(git describe)" = v1.0.0 ] || fail "the branch lacks the tag"
[ "$(cat target/releases/1.0.0/swarm.deb)" = "$(git rev-parse HEAD)" ] || fail "the package is of another commit"
[ "$(ls target/releases)" = 1.0.0 ] || fail "it left its worktree"
