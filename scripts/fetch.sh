#!/bin/sh
# Downloads the programs that tests run beside ours into target/tools/NAME. It installs nothing and needs no root. usage: fetch.sh NAME...
#
# Each function `fetch_NAME` fills the current directory. A change of this script fetches the tools again.
set -eu
cd "$(dirname "$0")/.."
repository=$PWD
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
clients=$repository/tests/cluster/compatibility/clients
provider=$repository/tests/cluster/web/oidc-provider
. scripts/lib/debian.sh

# Docker 20.10 is the oldest supported engine and client, and the reference of the conformance checks.
fetch_oldest_docker() {
	unpack bookworm docker.io
	install_programs client docker
	install_programs engine dockerd docker-proxy
}

fetch_newest_docker() {
	# The checks select the containerd store with `--feature`, which the Docker 26 of Debian 13 lacks.
	unpack_newest "docker.io docker-cli docker-compose containerd" \
		"sbin/dockerd --feature=containerd-snapshotter --version && bin/containerd --version && bin/docker --version"
	install_programs client docker docker-compose
	install_programs engine dockerd docker-proxy containerd containerd-shim-runc-v2
}

# The Pebble of Debian 12 lacks ARI.
fetch_newest_pebble() {
	unpack_newest pebble "bin/pebble -h 2>/dev/null"
	install_programs . pebble
}

# Debian 12 lacks it.
fetch_ntfy() {
	unpack_newest ntfy "bin/ntfy --help"
	install_programs . ntfy
}

# The restic of Debian 12 has one exit code for all errors, and is too old for the benchmark.
fetch_restic() {
	unpack_newest restic "bin/restic version"
	install_programs . restic
}

# An S3 server. These are the packages that its S3 needs; `moto[server]` would add those of all other services of AWS.
fetch_moto() {
	/usr/bin/python3 -m venv .
	bin/python -m pip install --quiet --disable-pip-version-check --no-compile --no-deps \
		blinker==1.9.0 boto3==1.45.11 botocore==1.45.11 certifi==2026.10.19.post1 cffi==2.1.1 charset-normalizer==3.5.3 click==8.5.1 \
		cryptography==51.0.1 Flask==3.1.3 flask-cors==6.1.0 idna==3.22 itsdangerous==2.2.0 Jinja2==3.1.6 jmespath==1.1.0 \
		MarkupSafe==3.0.4 moto==5.2.5 py-partiql-parser==0.6.3 pycparser==3.12 python-dateutil==4.0.0 PyYAML==6.0.5 requests==2.34.2 \
		responses==0.26.3 s3transfer==0.19.5 tzdata==2026.6 urllib3==2.8.1 Werkzeug==3.1.9 xmltodict==1.1.1
	# This compiles only the modules that the server imports.
	bin/python -c 'import moto.server; moto.server.create_backend_app("s3")'
}

fetch_sshd() {
	unpack_with_libraries openssh-server sudo
	tar -c -f sshd.tar -C scratch --owner 0 --group 0 usr
}

# Installing these packages would start their services. The programs need this directory in LD_LIBRARY_PATH.
fetch_balancers() {
	unpack_with_libraries keepalived haproxy
	install_programs . keepalived haproxy
	find scratch/usr/lib -maxdepth 2 -name 'lib*.so.*' -exec mv -t . {} +
	# keepalived does not start without this file, and also looks for it beside itself.
	find scratch -name keepalived.config-opts -exec mv -t . {} +
}

# docker-py, and Ansible with `community.docker`, which the package `ansible` has among a hundred other collections.
fetch_python_clients() {
	/usr/bin/python3 -m venv .
	export PIP_QUIET=1 PIP_DISABLE_PIP_VERSION_CHECK=1
	bin/python -m pip install docker==7.1.0 ansible-core==2.18.6 Jinja2==3.1.6 requests==2.32.3 urllib3==2.4.0
	bin/python -m pip download --no-deps --dest scratch ansible==11.6.0
	busybox unzip -oq scratch/*.whl 'ansible_collections/community/docker/*' 'ansible_collections/community/library_inventory*'
}

fetch_dockerode() {
	cp "$clients"/package*.json .
	npm ci --omit optional --ignore-scripts --no-audit --no-fund --loglevel error
}

fetch_oidc_provider() {
	cp "$provider"/package*.json .
	npm ci --ignore-scripts --no-audit --no-fund --loglevel error
}

# usage: unpack RELEASE PACKAGE... Unpacks the packages into scratch/, without their dependencies.
unpack() {
	select_release "$1" || return
	shift
	rm -rf scratch && mkdir scratch && (cd scratch && release_apt download "$@") || return
	for package in scratch/*.deb; do dpkg-deb --extract "$package" scratch || return; done
}

# usage: unpack_with_libraries PACKAGE... Also unpacks the dependencies that the machine lacks. They must fit the installed packages, so
# they come from the machine's own sources.
unpack_with_libraries() {
	mkdir -p scratch/archives/partial scratch/lists/partial scratch/usr/lib
	ln -s usr/lib scratch/lib
	own_apt() { apt-get -qq -o "Dir::Cache=$PWD/scratch" -o "APT::Sandbox::User=$(id -un)" -o Debug::NoLocking=1 "$@"; }
	set -- install --download-only --reinstall --no-install-recommends "$@"
	# The machine's package lists may be missing or outdated.
	if ! own_apt "$@"; then
		own_apt -o "Dir::State::lists=$PWD/scratch/lists" update
		own_apt -o "Dir::State::lists=$PWD/scratch/lists" "$@"
	fi
	for package in scratch/archives/*.deb; do
		dpkg-deb --fsys-tarfile "$package" | tar -x -C scratch --preserve-permissions --keep-directory-symlink --exclude ./usr/share
	done
}

# usage: unpack_newest PACKAGES PROBE. Takes the newest release that has the packages, and whose programs run with the machine's libraries.
unpack_newest() {
	for release in sid testing stable; do
		# shellcheck disable=SC2086 # One argument for each package.
		unpack $release $1 && (cd scratch/usr && sh -c "$2" >/dev/null) && return
		echo "fetch: Debian $release has no usable $1" >&2
	done
	return 1
}

# usage: install_programs DIRECTORY NAME... Debian has moved programs between these directories.
install_programs() {
	destination=$1
	shift
	mkdir -p "$destination"
	for program; do mv "$(find scratch/usr -type f -name "$program" -perm -u+x ! -path '*/share/*' -print -quit)" "$destination"; done
}

mkdir -p "$target/tools"
exec 9>"$target/tools/lock"
flock 9
recipe=$(cat scripts/fetch.sh /etc/os-release "$clients/package-lock.json" "$provider/package-lock.json" | sha256sum)
status=0
for name; do
	function=fetch_$(echo "$name" | tr - _)
	command -v "$function" >/dev/null || {
		echo "fetch: there is no tool $name" >&2
		exit 2
	}
	directory=$target/tools/$name
	! grep -qsxF "$recipe" "$directory/complete" || continue
	echo "fetch: downloading $name into $directory"
	# A subshell in a condition would ignore `set -e`.
	set +e
	(
		set -e
		rm -rf "$directory"
		mkdir "$directory"
		cd "$directory"
		"$function"
		rm -rf scratch
		echo "$recipe" >complete
	)
	set -e
	grep -qsxF "$recipe" "$directory/complete" || {
		echo "fetch: could not download $name" >&2
		status=1
	}
done
exit "$status"
