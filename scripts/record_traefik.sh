#!/bin/sh
# Sends the requests of agent/proxy/tests/proxy/traefik/requests.txt to a real Traefik, and writes its responses into that file.
#
# It installs Traefik from conda-forge, so it needs micromamba.
set -eu
cd "$(dirname "$0")/.."
version=3.7.1
prefix=$PWD/target/traefik-$version
[ -x "$prefix/bin/traefik" ] || micromamba create -q -y -p "$prefix" -c conda-forge "traefik=$version"
PATH=$prefix/bin:$PATH cargo test -p swarm-proxy --test proxy -- --ignored record_the_responses_of_traefik
