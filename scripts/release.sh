#!/bin/sh
# Sets the version, dates the changelog, builds the packages with their checksums, runs `make test-long` on them, and commits and tags the
# result. It pushes nothing. usage: release.sh VERSION
#
# The work happens in a worktree, so a failure leaves no commit, no tag and no package. The next run for the same commit keeps the packages,
# and skips the parts that have passed.
set -eu
cd "$(dirname "$0")/.."
version=${1:-}
tag=v$version
out=target/releases/$version
work=$PWD/target/releases/work
progress=$PWD/target/releases/progress

fail() {
	echo "release: $1" >&2
	exit 1
}

printf '%s\n' "$version" | grep -Eqx '[0-9]+\.[0-9]+\.[0-9]+' || fail "name a version, as in: make release VERSION=1.2.3"
changes=$(git status --porcelain)
[ ! "$changes" ] || fail "the tree has uncommitted changes; commit or remove them"
! git show-ref --quiet --verify "refs/tags/$tag" || fail "the tag $tag exists"
[ ! -e "$out" ] || fail "$out exists; remove it"
heading="## $version (unreleased)"
[ "$(grep -m 1 '^## ' CHANGELOG.md)" = "$heading" ] || fail "the first section of CHANGELOG.md must be '$heading'"
[ -d "tests/golden/${version%.*}" ] || fail "the release has no golden files; run: sh scripts/golden.sh ${version%.*}"
# Both trees share the dependencies and the tools in one target directory. Only the version keeps their own builds apart.
! grep -qxF "version = \"$version\"" Cargo.toml || fail "Cargo.toml already has the version; set it to $version-dev"
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
base=$(git rev-parse HEAD)
commit=

# The progress holds only while this output stays the same.
describe_sources() {
	echo "$base" && git -C "$work" rev-parse HEAD && git -C "$work" status --porcelain --untracked-files=no
}

# Unchanged files keep their times, so Cargo compiles only what the new commit has changed.
reset_worktree() {
	[ -f "$work/.git" ] && git -C "$work" checkout --quiet --force --detach "$base" && git -C "$work" clean --quiet --force -d
}

start_over() (
	rm -rf "$progress"
	if ! reset_worktree; then
		rm -rf "$work"
		git worktree add --quiet --force --force --detach "$work" "$base"
	fi
	cd "$work"
	sed -i "s/^version = \".*\"/version = \"$version\"/" Cargo.toml
	sed -i "s/^  version: .*/  version: $version/" docs/reference/openapi.yaml
	sed -i "s/^$heading\$/## $version ($(date -u +%F))/" CHANGELOG.md
	cargo update --quiet --workspace
	git commit --quiet --all --message "release: set the version to $version"
	mkdir "$progress"
	describe_sources >"$progress/sources"
)

has_same_sources() {
	[ -e "$work/.git" ] && describe_sources | cmp -s - "$progress/sources"
}

has_packages() {
	env --chdir "$progress/packages" sha256sum --check --status SHA256SUMS 2>/dev/null
}

# New packages inherit no verdict.
build_packages() (
	rm -rf "$progress/passed" "$progress/packages"
	# A release never packs binaries that were built elsewhere.
	env --chdir "$work" -u SWARM_BIN_DIR make packages ARCH=all PROFILE=dist
	cd "$work/target/packages"
	sha256sum -- *.deb *.rpm *.tar.gz >SHA256SUMS
	mv "$PWD" "$progress/packages"
)

clean_up() {
	trap '' HUP INT TERM
	# The release is complete when the branch has its commit.
	if [ "$(git rev-parse HEAD)" = "$commit" ]; then
		# The compiled tests have the path of the worktree, so Cargo must build them again.
		git ls-files -z '*.rs' | xargs -0 touch --no-create
		rm -rf "$progress" "$work"
		git worktree prune
	else
		git update-ref -d "refs/tags/$tag"
		rm -rf "$out"
		has_same_sources || rm -rf "$progress"
		echo "release: nothing is released; to continue, run: make release VERSION=$version" >&2
	fi
}

mkdir -p target/releases
exec 9<target/releases
flock --nonblock 9 || fail "another release is running"
trap clean_up EXIT
trap 'exit 130' HUP INT TERM
# A process that outlives its step must not keep the lock.
{
	has_same_sources || start_over
	has_packages || build_packages
	MINUTES='' PACKAGES=$progress/packages PASSED_PARTS=$progress/passed sh "$work/scripts/test_long.sh"
} 9<&-
{ has_same_sources && has_packages; } || fail "the worktree or the packages have changed during the tests"
commit=$(git -C "$work" rev-parse HEAD)
cp -R "$progress/packages" "$out"
git tag --annotate --message "Swarm $version" "$tag" "$commit"
git merge --quiet --ff-only "$commit"
echo "release: $tag is tested and tagged. Its files are in $out. For a draft of the release, run: git push --follow-tags"
