# Every recipe is one line; the logic is in scripts/ and in tests/xtask.
.PHONY: help setup build unit smoke test test-all test-long sim bench chaos fuzz demo demo-down web-dev man check advisories fix

help: ## List the targets
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' $(MAKEFILE_LIST) | expand -t 16

setup: ## Install the Debian packages for `make test-all`; every other target also installs what it needs
	@sh scripts/setup.sh web unit hosts demo test

build: ## Build the web UI, and the binaries into target/debug
	@sh scripts/setup.sh web && sh scripts/web.sh && cargo build --workspace --locked

unit: ## Run the tests that need neither root nor Docker; ONLY=manager/core/planner or ONLY=drain selects, REPEAT=20 repeats
	@sh scripts/test.sh unit

smoke: ## Run only the promises of the README, on one cluster
	@ONLY=smoke: sh scripts/test.sh test

test: ## Run most tests of the programs, and the promises of the README on real engines; ONLY and REPEAT as above
	@sh scripts/test.sh test

test-all: ## Also run the other tests, the checks on hosts, the web UI and the simulation; JOBS=2 limits the clusters, ALLOW_SKIPS=yes allows skips
	@sh scripts/test.sh test-all

test-long: ## Run `make test-all`, 1,000 seeds, chaos, upgrades and the tests of the packages; PART=chaos runs one part
	@sh scripts/test_long.sh $(PART)

sim: ## Run the simulation: SEED=7 for one seed, SEEDS=0..1000 for many, with an optimized build
	@sh scripts/setup.sh && . scripts/lib/build.sh && $(if $(SEEDS),search_seeds $(SEEDS),replay_seed $(or $(SEED),0))

bench: ## Compare with Docker Swarm, Nomad and etcd; ROW=writes runs one benchmark, ROW=list lists them
	@sh scripts/bench.sh $(ROW)

chaos: ## Inject random faults into a cluster, and then into an application; PART=application MINUTES=20 MANAGERS=5 SEED=…
	@sh scripts/chaos.sh "$(MINUTES)" "$(SEED)" "$(MANAGERS)" "$(PART)"

fuzz: ## Fuzz the parsers of untrusted input; TARGET=dns runs one, MINUTES=5 each; needs cargo-fuzz
	@sh scripts/setup.sh fuzz && sh scripts/fuzz.sh "$(TARGET)" "$(MINUTES)"

demo: ## Start three managers and an example on this machine, and print a login link for the web UI
	@sh scripts/setup.sh web hosts demo && sh examples/demo/up.sh

demo-down: ## Remove everything that `make demo` started
	@sh examples/demo/down.sh

web-dev: ## Serve the sources of the web UI with hot reload, for the cluster of `make demo`
	@sh scripts/setup.sh web && sh scripts/web.sh dev

man: ## Write manual pages to target/man and completions to target/completions
	@sh scripts/setup.sh && sh scripts/man.sh

.PHONY: packages test-packages release
packages: ## Write a .deb, an .rpm and a .tar.gz to target/packages; ARCH=arm64, amd64, macos or all cross-builds, PROFILE=dist builds as for a release
	@sh scripts/packages.sh $(ARCH)

test-packages: ## Test the packages on Debian 11 to 13 under systemd, beside firewalld and ufw, and with `swarm host`; PACKAGES=DIR tests finished ones
	@sh scripts/test_long.sh packages

release: ## Set VERSION=1.2.3, date the changelog, write packages and checksums to target/releases, run `make test-long`, commit and tag
	@sh scripts/release.sh "$(VERSION)"

.PHONY: reference
reference: ## Write docs/reference/commands.md from the flags, and openapi.yaml and the paths of the CLI from the endpoints
	@SWARM_WRITE_REFERENCE=yes ONLY=the_generated_files_are_current sh scripts/test.sh unit && . scripts/lib/build.sh && build --bins --package swarm-cli && "$$target/debug/swarm" reference >docs/reference/commands.md

check: ## Check format, types, lints, dependencies, import cycles, stored formats and rustdoc
	@sh scripts/check.sh

advisories: ## Compare the locked dependencies with the advisories of RustSec and npm; needs the network
	@sh scripts/advisories.sh

fix: ## Format and apply clippy's fixes
	@sh scripts/setup.sh web && sh scripts/web.sh fix && cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged && cargo fmt --all
