# Every recipe is one line; the logic is in scripts/ and in crates/dev/xtask.
.PHONY: help setup build test unit sim bench chaos fuzz demo demo-down man check fix

help: ## List the targets
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' $(MAKEFILE_LIST) | expand -t 12

setup: ## Install missing Debian packages (needs root or sudo)
	@sh scripts/setup.sh

build: ## Build the web UI, and the binaries into target/debug
	@sh scripts/web.sh && cargo build --workspace --locked

test: setup ## Set up, build and run all tests, including cluster tests; ONLY=drain filters, REPEAT=20 repeats
	@ONLY="$(ONLY)" REPEAT="$(REPEAT)" sh scripts/test.sh

unit: ## Run the tests that need neither root nor daemons; ONLY and REPEAT as above
	@ONLY="$(ONLY)" REPEAT="$(REPEAT)" sh scripts/test.sh unit

sim: ## Run the simulation: SEED=7 for one seed, SEEDS=0..1000 for many
	@cargo run --quiet --locked --package swarm-simulation -- $(if $(SEEDS),--seeds $(SEEDS),--seed $(or $(SEED),0))

bench: setup ## Compare with Docker Swarm, Nomad and etcd; ROW=writes runs one benchmark, ROW=list lists them
	@sh scripts/bench.sh $(ROW)

chaos: setup ## Inject random faults into a cluster under write load and check that nothing is lost; MINUTES=15 MANAGERS=5 SEED=…
	@sh scripts/chaos.sh "$(MINUTES)" "$(SEED)" "$(MANAGERS)"

fuzz: ## Fuzz the parsers of untrusted input; TARGET=dns runs one, MINUTES=5 each; needs cargo-fuzz
	@sh scripts/fuzz.sh "$(TARGET)" "$(MINUTES)"

demo: setup ## Start three managers and an example on this machine, and print a login link for the web UI
	@sh examples/demo/up.sh

demo-down: ## Remove everything that `make demo` started
	@sh examples/demo/down.sh

man: ## Write manual pages to target/man and completions to target/completions
	@sh scripts/man.sh

.PHONY: packages test-packages release
packages: setup ## Write a .deb, an .rpm and a .tar.gz to target/packages
	@sh scripts/packages.sh

test-packages: $(if $(PACKAGES),setup,packages) ## Test the packages on Debian 11 to 13 under systemd, beside firewalld and ufw, and with `swarm host`; PACKAGES=DIR tests finished ones; needs root, debootstrap, dpkg-dev and systemd-container
	@sh tests/system/systemd.sh && sh tests/system/firewalls.sh && sh tests/system/hosts.sh

release: ## Set VERSION=1.2.3, date the changelog, write packages and checksums to target/releases, commit and tag
	@sh scripts/release.sh "$(VERSION)"

.PHONY: reference
reference: ## Write docs/reference/commands.md from the flags
	@cargo run --quiet --locked --package swarm-cli -- reference >docs/reference/commands.md

check: ## Check format, types, lints, dependencies, import cycles, names and rustdoc; needs cargo-deny
	@sh scripts/web.sh check && cargo fmt --all --check && cargo clippy --workspace --all-targets --locked -- -D warnings && cargo run --quiet --package xtask && cargo deny --locked check bans licenses && RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --locked

fix: ## Format and apply clippy's fixes
	@sh scripts/web.sh fix && cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged && cargo fmt --all
