#!/bin/sh
# Sets the version, dates the changelog, builds the packages with their checksums, runs `make test-long` on them, and commits and tags the
# result. It pushes nothing. usage: release.sh VERSION
#
# The work happens in a temporary worktree, so a failure leaves no commit, no tag and no package.
set -eu
cd "$(dirname "$0")/.."
version=${1:-}
tag=v$version
out=target/releases/$version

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

mkdir -p target/releases
work=$(mktemp -d "$PWD/target/releases/work.XXXXXX")
commit=
clean_up() {
	trap '' HUP INT TERM
	# The release is complete when the branch has its commit.
	if [ "$(git rev-parse HEAD)" != "$commit" ]; then
		git update-ref -d "refs/tags/$tag"
		rm -rf "$out"
	fi
	rm -rf "$work"
	git worktree prune
	# The compiled tests have the path of the worktree, so Cargo must build them again.
	git ls-files -z '*.rs' | xargs -0 touch --no-create
}
trap clean_up EXIT
trap 'exit 130' HUP INT TERM

# The worktree reuses the compiled dependencies and the tools of `make packages`. Its own sources are newer than any earlier build.
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
git worktree add --quiet --detach "$work"
(
	cd "$work"
	sed -i "s/^version = \".*\"/version = \"$version\"/" Cargo.toml
	sed -i "s/^  version: .*/  version: $version/" docs/reference/openapi.yaml
	sed -i "s/^$heading\$/## $version ($(date -u +%F))/" CHANGELOG.md
	cargo update --quiet --workspace
	git commit --quiet --all --message "release: set the version to $version"
	# A release never packs binaries that were built elsewhere.
	env -u SWARM_BIN_DIR make packages ARCH=all
	MINUTES='' PACKAGES=target/packages sh scripts/test_long.sh
	cd target/packages
	sha256sum -- *.deb *.rpm *.tar.gz >SHA256SUMS
)
commit=$(git -C "$work" rev-parse HEAD)
mv "$work/target/packages" "$out"
git tag --annotate --message "Swarm $version" "$tag" "$commit"
git merge --quiet --ff-only "$commit"
echo "release: $tag is tested and tagged. Its files are in $out. For a draft of the release, run: git push --follow-tags"
