# Try and build:
#   make demo               run a Job on a temporary cluster
#   make demo-cluster       kill the leader of three servers under a Job and a CronJob; KEEP=1 keeps them, DOCKER=0 avoids Docker
#   make build              build the release executable, without link-time optimization
#   make dist               build the tarball, the .deb and SHA256SUMS into dist/
#   make site               build the manual as a website with search, into dist/site
#   make images             build the image of deploy/docker-compose.yml
#
# Develop:
#   make test               run the unit tests and the short end-to-end tests; RESUME=1 skips those that have passed
#   make test-long          run the other end-to-end tests, on an optimized build; takes RESUME
#   make test ONLY="WORDS"  run the tests of both whose names contain one of the words
#   make test SIZE=long     run the long forms in tests/sizes.txt, such as 30 minutes of random faults; takes ONLY
#   make test-failover      run only the tests of leader changes, partitions and outages
#   make verify             check formatting, lints, structure and the manual's links; changes nothing
#   make fix                fix what the formatter and the linter can
#   make audit              check the licences, sources and advisories of the dependencies
#   make docs               regenerate the CLI, metrics and gRPC references
#   make console            rebuild the web console in crates/control_plane/console/dist; needs Node
#   make screenshots        save every view of the console, with sample data, to dist/screenshots
#   make durations          divide the tests between test and test-long by their last times
#   make peers              install the real clients and servers that tests use
#
# Simulate:
#   make sim                run new seeds of every range and of the decision simulator: MINUTES=10 TWICE=0; FROM=n runs those from n on
#   make sim SEED=n         replay one seed of the simulation, and shrink it if it fails
#   make sim-decisions      run only new seeds of the decision simulator: MINUTES=10; takes FROM or SEED
#   make sim-planted        check that the simulation finds the bugs in tests/planted
#
# Test on other systems and releases:
#   make test-fresh         run make demo, make test and make test-long in a minimal Debian: DEBIAN=13 or 12, ACCOUNT=root or user
#   make test-cgroup2       run the tests that depend on cgroups in an emulated Debian with cgroup v2
#   make test-compose       run the Compose cluster in an emulated Debian with cgroup v2
#   make test-nfs           test NFS volumes in an emulated Debian
#   make test-install       run a Job from the tarball, from the .deb in an emulated Debian, and from cargo install
#   make test-clients       build the wheels, and run sweeps from installed clients; WHEEL=FILE tests that wheel
#   make test-upgrade       run a rolling upgrade from the last release, and an upgrade with a stop from an older one
#
# Test with other products:
#   make test-ecosystem     test Spark, Airflow, Helm and other tools
#   make test-interactive   test Jupyter, sshd and rsync through job forward while a server is killed; needs root
#   make test-notebook      run scikit-learn, Optuna and a language model from a Jupyter kernel; WHEEL=FILE tests that wheel
#   make test-keycloak      test sign-in, refresh and revocation against Keycloak
#   make test-alerts        test the alerting rules with Prometheus, on a cluster with faults; needs root
#   make test-s3            test the log archive against SeaweedFS
#   make test-rbac          compare RBAC with kube-apiserver on 5,000 random requests
#   make test-pod-security  compare Pod Security with kube-apiserver on 5,000 random Pods
#
# Test interruptions:
#   make test-interruptions run every shape of work through every interruption; CELLS="gang/*" selects some; needs root
#   make test-training      preempt a PyTorch training, crash its node and run it past its limit; needs root and micromamba
#
# Measure:
#   make bench              measure Jobs, CronJobs, the store against etcd, and containers against Docker
#   make bench-queues       measure backlogs, reservations, and real processes against Slurm and HyperQueue; part of make bench
#   make bench-failover     measure the pause in task starts when the leader fails; part of make bench
#   make bench-week         simulate a week of a shared GPU cluster; part of make bench
#   make bench-release      compare this build's CPU time per task and memory with the last release's; RELEASED=COMMIT names another
#   make bench-age          run 5,000,000 tasks and 500,000 Jobs on one server, and delete nothing; FLAGS sets other sizes
#   make bench-nodes        measure the cost of 2,000 nodes, and kill servers under them; FLAGS sets other sizes
#   make bench-kubernetes   measure Jobs against tuned Kubernetes; needs micromamba
#   make bench-python       measure the Python executor's Jobs and warm workers against Dask, Ray, HyperQueue and a process pool; takes FLAGS

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

export RAFTSMAN_CACHE  ?= $(HOME)/.cache/raftsman
export ROCKSDB_LIB_DIR ?= $(RAFTSMAN_CACHE)/rocksdb-dev
export ROCKSDB_STATIC  ?= 1
export RAFTSMAN_PEERS  ?= $(RAFTSMAN_CACHE)/peers
# Debian has a static jemalloc, which needs.sh installs. Elsewhere the crate compiles its own.
ifneq ($(shell command -v apt-get),)
export JEMALLOC_OVERRIDE = $(shell cc -print-file-name=libjemalloc_pic.a 2>/dev/null)
endif
# Incremental compilation makes the first build of our crates a quarter slower. It only helps later ones.
export CARGO_INCREMENTAL ?= 0
# Tests of random input draw the same cases here each time, so that the outcome depends on the code alone.
export PROPTEST_RNG_SEED ?= 1
export CARGO_TARGET_DIR ?= $(RAFTSMAN_CACHE)/target
# Debian 13 and Fedora keep /tmp in memory, where a Pod's files count against its memory limit.
ifeq ($(shell stat --file-system --format=%T /tmp 2>/dev/null),tmpfs)
export TMPDIR ?= /var/tmp
endif
export TIMEFORMAT := took %0lR, and %0lU of user CPU time
TARGET := $(CARGO_TARGET_DIR)
# Unlike `cargo test`, it fails if a filter matches no test.
CARGO_TEST := scripts/cargo_test.sh
LAST_RELEASE := 45838e60
OLDER_RELEASE := 589df17d
# Releases link our own build of RocksDB, which runs on older systems than conda-forge's.
RELEASE := ROCKSDB_LIB_DIR="$(RAFTSMAN_CACHE)/rocksdb"
WITH_LTO := $(TARGET)/dist/raftsman

.PHONY: help site console screenshots demo demo-cluster build build-lto dist test test-long test-failover sim sim-decisions sim-planted durations python bench-python test-clients test-install test-upgrade test-interruptions test-training test-cgroup2 test-nfs test-ecosystem test-interactive test-notebook test-keycloak test-rbac test-pod-security test-s3 test-alerts docs verify verify-rust verify-others audit fix bench bench-failover bench-queues bench-week bench-age bench-nodes bench-release bench-kubernetes peers images rocksdb invalidate needs test-fresh test-compose

help:
	@sed '/^$$/Q' Makefile | cut -c3-

# One check for all goals, before anything is compiled. It is a target of its own because JEMALLOC_OVERRIDE is computed once for a recipe.
needs:
	@scripts/needs.sh build $(filter demo demo-cluster dist verify images,$(MAKECMDGOALS)) $(if $(filter test test-long test-failover,$(MAKECMDGOALS)),runner)

# Checkouts share the default target directory, and Cargo compares only modification times. It would run another's build.
invalidate: needs
	@if [ "$(TARGET)" = "$(RAFTSMAN_CACHE)/target" ] && ! grep -qsxF "$(CURDIR)" "$(TARGET).checkout"; then \
	  if [ -f "$(TARGET)/checkout-times.json" ]; then scripts/checkout_times.py "$(TARGET)"; else find crates tests -name '*.rs' -exec touch {} +; fi; \
	  mkdir -p "$(RAFTSMAN_CACHE)"; echo "$(CURDIR)" >"$(TARGET).checkout"; fi

rocksdb: invalidate
	@scripts/rocksdb.sh --prebuilt

python:
	@scripts/needs.sh python

build: CARGO_PROFILE = release
build-lto: CARGO_PROFILE = dist
build build-lto: invalidate
	@$(RELEASE) scripts/rocksdb.sh
	$(RELEASE) cargo build --profile $(CARGO_PROFILE) --locked --package raftsman
	@scripts/strip.sh "$(TARGET)/$(CARGO_PROFILE)/raftsman"
	@echo "built $(TARGET)/$(CARGO_PROFILE)/raftsman"

dist: needs
	@scripts/dist.sh --check dist
	@scripts/site.sh check
	@$(MAKE) --no-print-directory build-lto
	scripts/dist.sh "$(WITH_LTO)" dist

site:
	@scripts/needs.sh site
	@scripts/site.sh build dist/site
	@echo "open file://$(CURDIR)/dist/site/index.html"

# --workspace gives it the features of the tests' build, which scripts/run_tests.py checks.
demo: rocksdb
	cargo build --locked --workspace --bin raftsman
	@scripts/demo.sh "$(TARGET)/debug/raftsman"

demo-cluster: rocksdb
	@scripts/grpcurl.sh >/dev/null
	cargo build --locked --workspace --bin raftsman
	@scripts/demo_cluster.sh "$(TARGET)/debug/raftsman"

test test-long: rocksdb
	@scripts/run_tests.py $@ $(if $(RESUME:0=),--resume) $(addprefix --only=,$(ONLY)) $(addprefix --size=,$(SIZE))

test-fresh:
	tests/fresh/run.sh $(or $(DEBIAN),13) $(or $(ACCOUNT),root)

# A test is selected if its path contains one of these.
FAILOVER_TESTS := failover fails_over cut_off outage control_plane:: partitions:: store_kills:: store::members:: \
  a_new_leader leader_is_killed leader_change without_a_quorum files::servers:: docker::containers

test-failover: rocksdb
	@scripts/run_tests.py end-to-end $(addprefix --only=,$(FAILOVER_TESTS))

SIMULATORS = $(TARGET)/$(PROFILE:dev=debug)

# A replay reuses the build of `make test`. Only many seeds repay the optimized build.
sim: PROFILE = $(if $(SEED),dev,sim)
sim: rocksdb
	cargo build --locked --workspace --profile $(PROFILE) --bin raftsman --bin sim-kernel --bin sim-seeds $(if $(SEED)$(FROM),,--bin sim-decisions)
ifdef SEED
	"$(SIMULATORS)/sim-seeds" replay $(SEED) $(if $(TWICE:0=),--twice) $(FLAGS)
else ifdef FROM
	"$(SIMULATORS)/sim-seeds" run --from $(FROM) --minutes $(or $(MINUTES),10) --twice $(or $(TWICE),0) $(FLAGS)
else
	@scripts/new_seeds.sh "$(SIMULATORS)" $(or $(MINUTES),10) "$(OFFSET)" --twice $(or $(TWICE),0) $(FLAGS)
endif

sim-decisions: PROFILE = sim
sim-decisions: rocksdb
	cargo build --locked --workspace --profile $(PROFILE) --bin sim-decisions
	"$(SIMULATORS)/sim-decisions" \
	  $(if $(SEED),replay $(SEED),run --from $(or $(FROM),$$(shuf -n 1 -i 1000000-999999999)) --minutes $(or $(MINUTES),10)) $(FLAGS)

sim-planted: rocksdb
	tests/planted/run.sh

durations:
	@scripts/run_tests.py durations

test-install: dist
	tests/install/run.sh dist

test-clients: rocksdb python
	@scripts/needs.sh clients
	cargo build --locked --workspace --bins
	tests/clients/run.sh $(CARGO_TEST) --workspace --test suites -- projects::installed

test-interruptions: rocksdb python
	@scripts/needs.sh test
	cargo build --locked --workspace --bins
	set -f; "$(RAFTSMAN_CACHE)/python/bin/python" -B tests/interruptions/table.py --binary "$(TARGET)/debug/raftsman" --jobs 3 $(CELLS)

test-training: rocksdb
	@scripts/needs.sh test
	cargo build --locked --workspace --bins
	python3 -B tests/interruptions/training.py --binary "$(TARGET)/debug/raftsman" --python "$$(tests/interruptions/torch.sh)"

test-upgrade: rocksdb peers python
	@scripts/needs.sh test
	scripts/released.sh $(LAST_RELEASE)
	scripts/released.sh $(OLDER_RELEASE)
	cargo build --locked --workspace --bins
	RAFTSMAN_RELEASED="$(RAFTSMAN_CACHE)/released/$(LAST_RELEASE)" RAFTSMAN_OLDER="$(RAFTSMAN_CACHE)/released/$(OLDER_RELEASE)" \
	  $(CARGO_TEST) --workspace --features tests/real-tools --test suites -- --nocapture \
	  are_upgraded old_and_new_members from_an_older_release cut_off::its without_a_checkpoint

audit:
	scripts/audit.sh

console:
	scripts/console.sh build

screenshots: rocksdb
	@scripts/needs.sh browser
	@scripts/console.sh install
	cargo build --locked --workspace --bins
	RAFTSMAN="$(abspath $(TARGET))/debug/raftsman" scripts/console.sh run screenshots.ts "$(CURDIR)/dist/screenshots"

test-cgroup2: rocksdb peers
	cargo build --locked --workspace --bins
	tests/vm/run.sh "$(TARGET)/debug" $(FILTER)

test-compose: rocksdb peers
	cargo build --locked --workspace --bins
	tests/vm/compose.sh "$(TARGET)/debug"

test-nfs: rocksdb peers
	cargo build --locked --workspace --bins
	tests/vm/nfs.sh "$(TARGET)/debug"

test-ecosystem: rocksdb peers
	cargo build --locked --workspace --bins
	tests/ecosystem/run.sh "$(TARGET)/debug"

test-interactive: rocksdb peers
	@scripts/needs.sh interactive
	cargo build --locked --workspace --bins
	JUPYTER_PREFIX="$$(tests/ecosystem/install.sh jupyter)" \
		$(CARGO_TEST) --workspace --features tests/real-tools --test suites -- interactive::real_tools

test-notebook: $(if $(RAFTSMAN_BIN),,rocksdb)
	@scripts/needs.sh programs system-python system-venv unshare containers
	$(if $(RAFTSMAN_BIN),,cargo build --locked --workspace --bins)
	tests/notebook/run.sh "$(or $(RAFTSMAN_BIN),$(TARGET)/debug)/raftsman" $(FLAGS)

test-keycloak: rocksdb peers
	cargo build --locked --workspace --bins
	tests/keycloak/run.sh "$(TARGET)/debug"

test-alerts: rocksdb
	cargo build --locked --workspace --bins
	tests/alerts/run.sh "$(TARGET)/debug"

test-rbac: rocksdb
	scripts/peers.sh etcd kube-apiserver
	mkdir -p "$(TARGET)"
	python3 crates/control_plane/apiserver/tests/oracle/rbac.py 5000 >"$(TARGET)/rbac.jsonl"
	RAFTSMAN_RECORDED_RBAC="$(abspath $(TARGET))/rbac.jsonl" $(CARGO_TEST) --workspace --test suite -- --nocapture oracle::rbac

test-pod-security: rocksdb
	scripts/peers.sh etcd kube-apiserver
	mkdir -p "$(TARGET)"
	python3 crates/control_plane/apiserver/tests/oracle/pod_security.py 5000 >"$(TARGET)/pod-security.jsonl"
	RAFTSMAN_RECORDED_POD_SECURITY="$(abspath $(TARGET))/pod-security.jsonl" \
		$(CARGO_TEST) --workspace --test suite -- --nocapture oracle::pod_security

test-s3: rocksdb peers
	@scripts/needs.sh test
	cargo build --locked --workspace --bins
	RAFTSMAN_WEED="$$(scripts/seaweedfs.sh)" $(CARGO_TEST) --workspace --test suites -- logs::bucket

docs: rocksdb peers
	cargo build --locked --workspace --bins
	RAFTSMAN_UPDATE_DOCS=1 $(CARGO_TEST) --workspace --test suites -- reference::
	RAFTSMAN_UPDATE_DOCS=1 $(CARGO_TEST) --workspace --lib -- console::typescript

verify: rocksdb
	@$(MAKE) --no-print-directory --jobs=2 --output-sync=line verify-rust verify-others

# At a low priority, these use the core that is idle while clippy checks one large crate.
verify-others:
	time nice scripts/lint.sh
	time nice scripts/site.sh check
	time nice scripts/console.sh verify
	time nice cargo fmt --all --check

# --all-targets leaves out the suites and the scenarios, even if they are named beside it. Cargo must not inherit the two jobs.
verify-rust: export MAKEFLAGS =
verify-rust: export MFLAGS =
verify-rust:
	time cargo clippy --locked --workspace --all-targets -- -D warnings
	time cargo clippy --locked --workspace --features tests/real-tools --test suites --test scenarios -- -D warnings
	time tests/clients/alone.sh
	time cargo test --locked --package tidy --lib

fix: rocksdb
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo clippy --workspace --test suites --test scenarios --fix --allow-dirty --allow-staged
	cargo fmt --all

bench-queues: build-lto
	@scripts/needs.sh test
	scripts/bench_queue.sh "$(WITH_LTO)"
	scripts/bench_processes.sh "$(WITH_LTO)"

bench-failover: build-lto
	@scripts/needs.sh failover
	scripts/bench_failover.sh "$(WITH_LTO)"

bench-week: rocksdb
	RAFTSMAN_WEEK_HOURS=168 $(CARGO_TEST) --release -p scheduler --lib -- --nocapture a_week_of_a_research_cluster

bench-age bench-nodes: bench-%: build-lto
	"$(WITH_LTO)" bench $* --agent-dir /dev/shm $(FLAGS)

bench-release: build-lto
	@scripts/needs.sh programs python3 ip unshare containers
	$(RELEASE) scripts/bench_release.sh "$(WITH_LTO)" $(or $(RELEASED),$(LAST_RELEASE)) $(FLAGS)

bench-python: build-lto
	scripts/bench_python.sh "$(WITH_LTO)" $(FLAGS)

bench-kubernetes: build-lto
	scripts/bench_kubernetes.sh "$(WITH_LTO)"

bench: build-lto peers bench-failover bench-queues bench-week
	scripts/bench.sh "$(WITH_LTO)"
	SERVERS=3 scripts/bench.sh "$(WITH_LTO)"
	scripts/bench_fairness.sh "$(WITH_LTO)"
	scripts/bench_dns.sh "$(WITH_LTO)"
	scripts/bench_files.sh "$(WITH_LTO)"
	scripts/bench_checkpoints.sh "$(WITH_LTO)"
	scripts/bench_logs.sh "$(WITH_LTO)"
	"$(WITH_LTO)" bench authorization
	$(RELEASE) cargo bench --locked --profile dist --workspace --bench store --bench containers --bench cron

peers:
	@scripts/peers.sh

images: build
	scripts/images.sh "$(TARGET)/release/raftsman"
