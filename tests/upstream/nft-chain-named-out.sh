#!/bin/sh
# nft 0.9.8 (Debian 11) rejects a chain named `out` or `in`, and with it the whole rule set. nft 1.0.6 (Debian 12) accepts both names. The
# older parser treats the words as keywords everywhere. `output` works in both.
#
# Observed with 0.9.8: "Error: syntax error, unexpected out, expecting string". Needs root for a network namespace.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1)
mkdir -p lists/partial
printf "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror %s main\n" bullseye bookworm >sources.list
apt() {
	apt-get -qq -o APT::Sandbox::User="$(id -un)" -o Dir::Etc::SourceList="$dir/sources.list" -o Dir::Etc::SourceParts=- \
		-o Dir::State::Lists="$dir/lists" -o Dir::Cache="$dir" -o Acquire::Languages=none "$@"
}
apt update

for version in 0.9.8-3.1+deb11u2 1.0.6-2+deb12u2; do
	apt download "nftables=$version" "libnftables1=$version" libnftnl11/bookworm libjansson4/bookworm libedit2/bookworm
	for package in ./*.deb; do dpkg-deb --extract "$package" "$version" && rm "$package"; done
	for name in out in output; do
		result=$(LD_LIBRARY_PATH=$(echo "$version"/usr/lib/*-linux-gnu) unshare --net "$version/usr/sbin/nft" \
			"add table ip t; add chain ip t $name" 2>&1 | head -n 1)
		echo "${version%%-*} $name: ${result:-accepted}"
	done
done >observed
diff - observed <<'END'
0.9.8 out: Error: syntax error, unexpected out, expecting string
0.9.8 in: Error: syntax error, unexpected in, expecting string
0.9.8 output: accepted
1.0.6 out: accepted
1.0.6 in: accepted
1.0.6 output: accepted
END
cat observed
