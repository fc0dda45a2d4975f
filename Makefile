# The commands of this repository. Each installs what it needs; `make help` lists them.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
export CARGO_TARGET_DIR ?= $(HOME)/.cache/lakeport-target
VENV ?= $(HOME)/.cache/lakeport-venv
BALANCERS := $(HOME)/.cache/lakeport-balancers
CLIENTS ?= $(HOME)/.cache/lakeport-clients
# The tests and the scripts that start servers import `harness` from here.
export PYTHONPATH := $(CURDIR)/tests
BIN := $(CARGO_TARGET_DIR)/release/lakeport
# A compiler cache, since compiling RocksDB takes 51 CPU-minutes.
export CC := ccache cc
export CXX := ccache c++
export CCACHE_COMPILERCHECK := content
# RocksDB: `conda` links conda-forge's build of the same version, and `source` compiles it into the binary.
CONDA := $(firstword $(shell command -v micromamba mamba conda))
ROCKSDB ?= $(if $(CONDA),conda,source)
ROCKSDB_PREFIX := $(HOME)/.cache/lakeport-rocksdb
ifeq ($(ROCKSDB),conda)
export ROCKSDB_LIB_DIR := $(ROCKSDB_PREFIX)/link
else ifeq ($(ROCKSDB),source)
unexport ROCKSDB_LIB_DIR
# RocksDB chooses its CRC32C at compile time, and without this computes it in software.
export CXXFLAGS_x86_64_unknown_linux_gnu := -msse4.2
else
$(error ROCKSDB must be conda or source)
endif
PACKAGES := ccache clang g++ iproute2 libclang-dev jq openssl python3 rclone xz-utils
say = @printf '\n\033[1m== %s\033[0m\n' "$(1)"

.PHONY: help test-build release-check demo-check one-drive releases model-tests advisories dist test-packages test-chart test-image test-aarch64 check-aarch64 sharing-matrix soak fuzz mutants mutants-build bars bench-checks upgrade last-release s3-tests setup venv balancers slapd clients build dev docs demo cluster test check unit test-changed interop interop-spark spark-iceberg spark-pyiceberg spark-sharing spark-end-to-end spark-streams spark4 spark-delta spark-variant spark-views spark-venv flink kafka go-sharing opentofu trino-iceberg rest-kit pyiceberg-tests kill faults bench bench-tools chaos day sim model

help: ## List the commands
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed 's/:.*## /\t/' | expand -t 14

setup: ## Install what building and testing need
	@deploy/setup.sh $(PACKAGES)
	@$(if $(filter conda,$(ROCKSDB)),deploy/rocksdb.sh "$(ROCKSDB_PREFIX)" "$(CONDA)")
	@python3 deploy/source_times.py . "$(CARGO_TARGET_DIR)"

venv: ## Make the Python environment with the foreign clients
	@deploy/venv.sh "$(VENV)" tests/requirements.txt
	@"$(VENV)/bin/python" tests/conformance/pyiceberg/run.py --fetch

balancers: ## Fetch Debian's HAProxy and nginx without installing them
	@deploy/balancers.sh "$(BALANCERS)"

slapd: ## Fetch Debian's OpenLDAP server without installing it
	@deploy/slapd.sh "$(HOME)/.cache/lakeport-slapd"

clients: slapd ## Install mc, MinIO, Vault, an OpenID Connect provider, Prometheus and Chromium for the tests
	@deploy/setup.sh chromium curl
	@deploy/clients.sh "$(CLIENTS)"

build: setup ## Build the release binary; ROCKSDB=source compiles RocksDB even where conda is present
	$(call say,building lakeport (the first build takes long; later ones do not))
	@cargo build --release --locked --bin lakeport

demo: build venv ## Start a store, write a Delta table, share it, read it back with real clients
	@"$(VENV)/bin/python" deploy/demo/demo.py --binary "$(BIN)"

cluster: build venv balancers ## Run four nodes with HAProxy in front, to kill and start them (as root, or with CLUSTER=--loopback)
	@deploy/setup.sh iproute2
	@"$(VENV)/bin/python" deploy/cluster/cluster.py --binary "$(BIN)" $(CLUSTER)

check: setup ## Formatting, house rules, lints, stale generated code
	$(call say,formatting)
	@cargo fmt --all --check
	@cargo fmt --manifest-path benches/Cargo.toml --all --check
	$(call say,house rules)
	@cargo xtask tidy
	@cargo xtask proto --check
	$(call say,licences and sources of dependencies)
	@deploy/deny.sh
	$(call say,lints)
	@deploy/lint-python.sh
	@$(call FAST,clippy) --workspace --all-targets -- -D warnings
	@cargo clippy --release --locked --manifest-path benches/Cargo.toml --all-targets -- -D warnings

# Tests use the release build's dependencies, and our crates unoptimised (.cargo/fast.toml). What is built that way goes
# to a folder of its own, so it never replaces the release binary.
FAST_DIR := $(CARGO_TARGET_DIR)/fast
FAST_BIN := $(FAST_DIR)/release/lakeport
FAST = CARGO_BUILD_BUILD_DIR="$(CARGO_TARGET_DIR)" CARGO_TARGET_DIR="$(FAST_DIR)" cargo $(1) --release --locked --config .cargo/fast.toml
# Cargo resolves the features of dependencies over the selected packages. Selecting both binaries too keeps them as
# they are in `make build`, so nothing is compiled twice.
BINARIES := --package lakeport --package lakeport-xtask
ALL_TARGETS := --workspace --lib --bins --tests
ifeq ($(CRATE),)
UNIT_TARGETS := $(ALL_TARGETS)
else ifeq ($(CRATE),lakeport)
UNIT_TARGETS := $(BINARIES) --bin lakeport
else
UNIT_TARGETS := $(BINARIES) --package lakeport-$(CRATE) --lib $(if $(wildcard $(foreach in,crates/*/$(CRATE) tools/$(CRATE),$(in)/tests/*.rs $(in)/tests/*/main.rs)),--test '*')
endif
UNIT := $(call FAST,test) $(UNIT_TARGETS)
# Rust tests can't skip themselves, so the one that mounts a file system is filtered out where that is not permitted.
UNIT_SKIP = $(shell unshare --mount true 2>/dev/null || { echo "skipped: a_full_file_system (needs permission to mount)" >&2; echo --skip a_full_file_system; })

unit: setup ## Rust tests of all crates, or of one: make unit CRATE=sharing FILTER=refresh
	$(call say,Rust tests)
	@$(UNIT) -- --quiet $(UNIT_SKIP) $(FILTER)

BASE ?= HEAD
test-changed: setup ## Rust tests of the crates changed since BASE (HEAD), and of those that depend on them
	$(call say,Rust tests of changed crates)
	@packages=$$(python3 deploy/changed_crates.py "$(BASE)"); \
	  if [ -z "$$packages" ]; then echo "no crate changed since $(BASE)"; \
	  else $(call FAST,test) $(BINARIES) $$packages --lib --bins --tests -- --quiet $(UNIT_SKIP); fi

dev: setup ## Build an unoptimised binary quickly, and print its path
	@$(call FAST,build) --bin lakeport
	@echo "$(FAST_BIN)"

PYTHON = LAKEPORT_BIN="$(BIN)" LAKEPORT_CLIENTS="$(CLIENTS)" PYTHONDONTWRITEBYTECODE=1 AWS_EC2_METADATA_DISABLED=true "$(VENV)/bin/python"
PYTEST = $(PYTHON) -m pytest -q -rsfE -p no:cacheprovider --timeout=600
SUITES := tests/clients
# With a single drive, only what passes through the drives: the rest is the same for any number of them.
ONE_DRIVE := sharing/protocol/test_quickstart.py s3/test_boto3.py s3/test_deltalake.py cli/test_cli.py::test_life_of_a_share catalog/test_pyiceberg.py::test_write_and_read \
  $(addprefix sharing/protocol/test_sharing.py::test_,pandas wire deletion_vectors_and_column_mapping revocation_ends_everything)

# CI compiles our crates once, as the Rust tests need them, and runs the client tests against that binary too.
test: check test-build venv balancers clients ## Everything CI runs
	$(call say,Rust tests and real clients)
	@$(MAKE) --no-print-directory --output-sync=target --keep-going --jobs=$(CI_JOBS) BIN="$(FAST_BIN)" $(CI_SUITES)

test-build: setup
	$(call say,building the tests and their binary)
	@$(call FAST,build) $(ALL_TARGETS)

# Each starts its own servers, so several run at once. The longest come first, so that all workers end together.
CI_SUITES := ci-rust ci-faults ci-clients ci-tables ci-releases ci-model ci-demo ci-tools
# One per CPU, up to 6. With more than that, servers miss their deadlines for drives and peers.
CI_JOBS ?= $(shell n=$$(nproc); echo $$((n > 6 ? 6 : n)))
CI_TABLES := $(addprefix $(SUITES)/,sharing catalog maintenance imports)
.PHONY: $(CI_SUITES)
# The Rust tests use every CPU, so they yield to the servers of the fault tests, which mostly wait.
ci-rust:
	@nice -n 5 env $(call FAST,test) $(ALL_TARGETS) --no-fail-fast -- --quiet $(UNIT_SKIP)
ci-tables:
	@$(PYTEST) --ci $(CI_TABLES)
ci-clients:
	@$(PYTEST) --ci $(SUITES) $(CI_TABLES:%=--ignore=%)
ci-faults:
	@$(PYTEST) --ci tests/faults
ci-model:
	@$(PYTEST) --ci tests/model
	@$(PYTHON) -m model --seeds 3,4
ci-releases:
	@$(PYTEST) tests/compat
	@$(PYTHON) deploy/reference.py --check
ci-demo:
	@$(DEMOS)
ci-tools:
	@$(PYTEST) chaos tests/test_release_check.py deploy/test_source_times.py deploy/test_build_commit.py

release-check: ## Every suite, against the release binary; resumes, and writes docs/test-results.md. PARTS="faults spark" runs some
	@env -u MAKEFLAGS python3 tests/release_check.py $(PARTS) $(if $(AGAIN),--again) $(if $(BINARY),--binary "$(BINARY)")

# The demo as a new user sees it, and a share read through HAProxy while one of four nodes is killed.
DEMOS = "$(VENV)/bin/python" deploy/demo/demo.py --binary "$(BIN)" --exit && \
  "$(VENV)/bin/python" deploy/cluster/cluster.py --binary "$(BIN)" --exit --loopback
demo-check: build venv balancers
	@$(DEMOS)

interop: build venv balancers clients ## Tests with unmodified clients: all, or a folder of tests/clients, as in SUBJECT=sharing
	@$(PYTEST) $(if $(SUBJECT),$(SUBJECT:%=$(SUITES)/%),$(SUITES))

one-drive: build venv
	@LAKEPORT_DRIVES=1 $(PYTEST) $(ONE_DRIVE:%=$(SUITES)/%)

releases: build venv ## The release binary opens the store of each earlier release, and has its interface
	@$(PYTEST) tests/compat

model-tests: build venv slapd
	@$(PYTEST) tests/model

advisories: ## Look up our dependencies in the RustSec database (needs the internet)
	@deploy/deny.sh advisories

docs: dev venv ## Generate the reference pages for the command line, the settings and the admin API
	@$(PYTHON) deploy/reference.py
docs: BIN = $(FAST_BIN)

dist: ## A stripped tarball, a Debian package and an RPM, with checksums, in dist/ (compiles RocksDB)
	@$(MAKE) --no-print-directory build ROCKSDB=source
	@deploy/setup.sh binutils dpkg-dev rpm
	@rm -rf dist && deploy/package/build.sh "$(BIN)" dist

PACKAGES_VENV ?= $(HOME)/.cache/lakeport-venv-packages
test-packages: dist last-release ## Install the packages in a namespace; run the notebooks, the Ansible role and, with Helm or conda, the chart (as root)
	@deploy/setup.sh curl iproute2 man-db
	@deploy/venv.sh "$(PACKAGES_VENV)" tests/packages/requirements.txt
	@$(if $(CONDA),test -x "$(CLIENTS)/helm/bin/helm" || "$(CONDA)" create -q -y -p "$(CLIENTS)/helm" --override-channels -c conda-forge kubernetes-helm=4.2.0)
	@PATH="$$PATH:$(CLIENTS)/helm/bin" LAKEPORT_BIN="$(BIN)" PYTHONDONTWRITEBYTECODE=1 "$(PACKAGES_VENV)/bin/python" -m pytest -q -rsfE -p no:cacheprovider tests/packages

test-chart: venv ## Install and upgrade the Helm chart on a Kubernetes control plane without kubelets (micromamba)
	@test -x "$(CLIENTS)/kubernetes/bin/helm" || micromamba create -q -y -p "$(CLIENTS)/kubernetes" --override-channels -c conda-forge \
	  kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 kubernetes-helm=4.2.0
	@PATH="$(CLIENTS)/kubernetes/bin:$$PATH" $(PYTEST) tests/deployment/test_chart.py

test-image: $(if $(IMAGE_BIN),,build) venv ## Build the image with the release binary, or IMAGE_BIN=…, and run it (as root; micromamba)
	@deploy/setup.sh binutils debootstrap golang-github-containers-common iproute2 netavark
	@test -x "$(CLIENTS)/buildah/bin/buildah" || micromamba create -q -y -p "$(CLIENTS)/buildah" --override-channels -c conda-forge buildah=1.43.0
	@PATH="$$PATH:$(CLIENTS)/buildah/bin" $(PYTEST) --timeout=1800 tests/deployment/test_image.py
test-image: BIN := $(or $(abspath $(IMAGE_BIN)),$(BIN))

# ROCKSDB_LIB_DIR skips RocksDB's C++, which a type check does not need.
AARCH64 := CC_aarch64_unknown_linux_gnu="ccache aarch64-linux-gnu-gcc" CXX_aarch64_unknown_linux_gnu="ccache aarch64-linux-gnu-g++" \
  CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc ROCKSDB_LIB_DIR=/usr/lib \
  CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER="qemu-aarch64 -L /usr/aarch64-linux-gnu" cargo
AARCH64_FLAGS := --release --locked --target aarch64-unknown-linux-gnu --config 'profile.release.package."*".opt-level=0'
test-aarch64: setup ## Run the erasure coding tests for aarch64 under QEMU (needs rustup)
	@deploy/setup.sh g++-aarch64-linux-gnu qemu-user
	@rustup target add aarch64-unknown-linux-gnu
	@$(AARCH64) test $(AARCH64_FLAGS) --package lakeport-erasure --lib --tests

check-aarch64: test-aarch64 ## The same, and type-check the whole binary for aarch64
	@$(AARCH64) check $(AARCH64_FLAGS) --bin lakeport

LAST_RELEASE := $(file < tests/compat/last-release)
RELEASE ?= $(LAST_RELEASE)
last-release: ## Build the last release, or RELEASE=COMMIT, from git history, for the upgrade tests (as long as a first build)
	@if [ "$(RELEASE)" = "$(LAST_RELEASE)" ] && [ -n "$(LAKEPORT_OLD_BIN)" ]; then echo "$(LAKEPORT_OLD_BIN)"; \
	  else deploy/build-release.sh "$(RELEASE)" "$(HOME)/.cache/lakeport-releases"; fi

UPGRADE_TESTS := test_upgrade.py test_snapshots.py
upgrade: build venv $(if $(OLD),,last-release) ## Upgrades under load and rollbacks, from the last release or from the binary OLD=…
	@$(if $(OLD),LAKEPORT_OLD_BIN="$(abspath $(OLD))") LAKEPORT_FAULTS=long $(PYTEST) $(UPGRADE_TESTS:%=tests/faults/%)

SPARK_VENV ?= $(HOME)/.cache/lakeport-venv-spark
interop-spark: spark-iceberg spark-pyiceberg spark-sharing spark-end-to-end spark-streams ## Apache Spark against the release binary: the next five (Java 17; fetches 700 MB)

spark-iceberg: build spark-venv ## Spark writes Iceberg tables, and others read them (2 minutes)
	@"$(SPARK_VENV)/bin/python" tests/clients/spark_iceberg.py --binary "$(BIN)" $(SPARK_ICEBERG)

spark-pyiceberg: build spark-venv ## PyIceberg's own tests in which Spark has a part (10 minutes)
	@"$(SPARK_VENV)/bin/python" tests/conformance/pyiceberg/run.py --binary "$(BIN)" --spark $(PYICEBERG)

spark-sharing: build spark-venv ## Spark reads shares with the Delta Sharing connector
	@"$(SPARK_VENV)/bin/python" tests/clients/spark_reads.py --binary "$(BIN)" $(if $(SPARK_JARS),--jars "$(SPARK_JARS)") $(SPARK)

spark-end-to-end: build spark-venv clients ## Spark reads migrated Hive tables during compaction and URL refresh; SPARK_JARS=… names local connector jars
	@LAKEPORT_BIN="$(BIN)" LAKEPORT_SPARK_JARS="$(SPARK_JARS)" "$(SPARK_VENV)/bin/python" -m pytest -q -p no:cacheprovider $(SUITES)/sharing/protocol/test_end_to_end.py $(SUITES)/sharing/protocol/test_spark_queries.py $(SUITES)/sharing/management/test_spark_recipients.py $(SUITES)/sharing/restrictions/test_column_lists_spark.py

spark-streams: build spark-venv ## Spark's streams stop inside a version and resume after each kind of event, on one node and on four
	@LAKEPORT_BIN="$(BIN)" LAKEPORT_SPARK_JARS="$(SPARK_JARS)" PYTHONDONTWRITEBYTECODE=1 "$(SPARK_VENV)/bin/python" -m model --spark --seeds $(or $(SEEDS),1) --nodes 1,4 $(MODEL)

spark-views: build spark-venv ## Shared views have the rows that Spark reads from them; SPARK_VIEWS_JARS=… names local connector and Iceberg jars
	@LAKEPORT_BIN="$(BIN)" LAKEPORT_SPARK_JARS="$(SPARK_VIEWS_JARS)" "$(SPARK_VENV)/bin/python" -m pytest -q -p no:cacheprovider $(SUITES)/sharing/restrictions/test_views_spark.py

# The same environment, with Spark 4 first on Python's path.
SPARK4 ?= $(HOME)/.cache/lakeport-pyspark-4.1.2
SPARK4_PYTEST = LAKEPORT_BIN="$(BIN)" LAKEPORT_SPARK_JARS="$(SPARK4_JARS)" SPARK_HOME="$(SPARK4)/pyspark" PYTHONPATH="$(SPARK4):$$PYTHONPATH" "$(SPARK_VENV)/bin/python" -m pytest -q -p no:cacheprovider
spark4: spark-venv
	@test -d "$(SPARK4)/pyspark" || "$(SPARK_VENV)/bin/python" -m pip install -q --target "$(SPARK4)" pyspark==4.1.2

spark-delta: build spark4 ## Spark 4 writes Delta tables with newer features, and checks their maintenance; SPARK4_JARS=… names local jars
	@$(SPARK4_PYTEST) $(SUITES)/maintenance/test_delta_features_spark.py

spark-variant: build spark4 ## Spark 4 reads shared variant and geometry columns; SPARK4_JARS=… names local jars
	@$(SPARK4_PYTEST) $(SUITES)/sharing/formats/test_variant_spark.py

sharing-matrix: build venv spark-venv balancers ## Table features by sharing clients, behind HAProxy; SPARK_JARS=… names local connector jars
	@LAKEPORT_FAULTS=long LAKEPORT_BIN="$(BIN)" LAKEPORT_CLIENTS="$(CLIENTS)" LAKEPORT_SPARK_JARS="$(SPARK_JARS)" "$(SPARK_VENV)/bin/python" -m pytest -q -p no:cacheprovider tests/faults/test_sharing_matrix.py

flink: build spark-venv ## Flink upserts during maintenance, and Spark streams the share: CHECKPOINTS=1000 FORMAT_VERSION=2 (Java 17 and Maven)
	@LAKEPORT_BIN="$(BIN)" PYTHONDONTWRITEBYTECODE=1 "$(SPARK_VENV)/bin/python" tests/flink/checkpoints.py --jars "$(SPARK_JARS)" \
	  $(if $(CHECKPOINTS),--checkpoints $(CHECKPOINTS)) $(if $(FORMAT_VERSION),--format-version $(FORMAT_VERSION)) $(FLINK)

kafka: build venv clients ## Events reach a real Kafka, through restarts and a failover, and match MinIO's (Java 17 and Maven)
	@$(PYTEST) tests/kafka

spark-venv:
	@deploy/venv.sh "$(SPARK_VENV)" tests/requirements-spark.txt

go-sharing: build venv ## The Go sharing connector reads a share (Go 1.23)
	@mkdir -p "$(CLIENTS)/go" "$(CLIENTS)/bin" && cp tests/clients/go/* "$(CLIENTS)/go"
	@cd "$(CLIENTS)/go" && go build -mod=mod -o ../bin/go-sharing .
	@$(PYTEST) $(SUITES)/sharing/protocol/test_go_sharing.py

TOFU_PREFIX ?= $(CLIENTS)/opentofu
opentofu: build venv ## OpenTofu with the AWS provider manages buckets and objects (micromamba; fetches 350 MB)
	@test -x "$(TOFU_PREFIX)/bin/tofu" || micromamba create -y -p "$(TOFU_PREFIX)" -c conda-forge opentofu=1.11.5 terraform-provider-aws=6.46.0
	@TOFU_PREFIX="$(TOFU_PREFIX)" $(PYTEST) tests/opentofu
trino-iceberg: build venv ## Trino writes Iceberg tables and reads a share (Java 25 and Maven; fetches 500 MB; 3 minutes)
	@"$(VENV)/bin/python" tests/clients/trino_iceberg.py --binary "$(BIN)" $(TRINO)

rest-kit: build venv ## Apache Iceberg's REST Compatibility Kit against the release binary (Java 17 and Maven)
	@$(PYTHON) tests/conformance/rest-kit/run_kit.py --binary "$(BIN)"

pyiceberg-tests: build venv ## PyIceberg's own integration tests against the release binary, those without Spark
	@"$(VENV)/bin/python" tests/conformance/pyiceberg/run.py --binary "$(BIN)" $(PYICEBERG)

S3_TESTS_VENV ?= $(HOME)/.cache/lakeport-s3-tests-venv
s3-tests: build ## ceph/s3-tests against the release binary; S3_TESTS_DIR=… names your checkout (8 minutes)
	@test -n "$(S3_TESTS_DIR)" || { echo "make s3-tests S3_TESTS_DIR=… : a checkout of ceph/s3-tests" >&2; exit 2; }
	@deploy/venv.sh "$(S3_TESTS_VENV)" tests/conformance/s3-tests/requirements.txt
	@"$(S3_TESTS_VENV)/bin/python" tests/conformance/s3-tests/run.py --binary "$(BIN)" --tests "$(S3_TESTS_DIR)"

# What `make chaos` does: for how long, which faults by which seed, and how long clients rest (docs/testing.md).
PAUSE ?= 0
SECONDS ?= 60
SEED ?= 1
SCENARIO ?= mixed
chaos: build venv $(if $(filter day,$(SCENARIO)),balancers last-release) ## A topology, a load, and faults chosen by SEED for SECONDS (as root; docs/testing.md)
	@deploy/setup.sh iproute2 e2fsprogs iptables
	@LAKEPORT_BIN="$(BIN)" "$(VENV)/bin/python" chaos/run.py --seconds "$(SECONDS)" --seed "$(SEED)" --scenario "$(SCENARIO)" $(if $(ENCRYPT),--encrypt) $(if $(TOPOLOGY),--topology "$(TOPOLOGY)") --pause "$(PAUSE)"

day: ## The production day: 24 seeds, four hours in all; resumes (as root)
	@$(MAKE) --no-print-directory release-check PARTS=day

soak: build venv ## The mixed load without faults for 30 minutes: memory and descriptors must stay flat
	@LAKEPORT_BIN="$(BIN)" "$(VENV)/bin/python" chaos/soak.py --pause "$(PAUSE)" $(if $(TOPOLOGY),--topology "$(TOPOLOGY)")

# In a folder of its own, so that a binary with deliberate bugs never replaces another.
MUTANTS_DIR := $(CARGO_TARGET_DIR)/mutants
mutants-build: FAST_DIR := $(MUTANTS_DIR)
mutants-build: setup
	@$(call FAST,build) --bin lakeport --features lakeport/mutants

mutants: $(if $(MUTANTS_BIN),,mutants-build) venv balancers ## Deliberate bugs that the chaos checks must find: all, or MUTANTS="StaleReads …" (as root; over an hour)
	@deploy/setup.sh iproute2 e2fsprogs iptables
	@LAKEPORT_BIN="$(or $(MUTANTS_BIN),$(MUTANTS_DIR)/release/lakeport)" "$(VENV)/bin/python" chaos/mutants.py $(MUTANTS)

bars bench-checks: PYTHONPATH := $(PYTHONPATH):$(CURDIR)/benches
bars: bench-tools balancers ## What clients feel when nodes and drives fail (as root; an hour, or TRIALS=5 to try it)
	@deploy/setup.sh iproute2 e2fsprogs iptables
	@failed=; for part in kill failover revoked slow heal vanish; do \
	  LAKEPORT_BIN="$(BIN)" "$(VENV)/bin/python" chaos/measure.py $$part $(if $(TRIALS),--trials $(TRIALS)) --tools "$(CARGO_TARGET_DIR)/release" || failed="$$failed $$part"; \
	done; test -z "$$failed" || { echo "failed:$$failed" >&2; exit 1; }

bench-checks: build venv ## How verify, heal and scrub grow with nodes and throttled drives (as root; 3 minutes)
	@deploy/setup.sh iproute2 e2fsprogs
	@LAKEPORT_BIN="$(BIN)" "$(VENV)/bin/python" chaos/check_rates.py $(SHAPES)

# `make sim SEED=7` runs one seed, `make sim SEEDS=1..1000` many (docs/testing.md).
sim: setup ## The cluster core on one thread, under faults chosen by SEED, or by SEEDS=1..1000
	@cargo build --release --locked $(BINARIES) --package lakeport-sim --bin lakeport-sim
	@"$(CARGO_TARGET_DIR)/release/lakeport-sim" $(if $(SEEDS),--seeds $(SEEDS),--seed $(SEED)) $(SIM)

model: build venv slapd ## Random sequences of actions, checked against a model of what is protected: SEEDS=1..500; MODEL=--streams for streams
	@$(PYTHON) -m model --seeds $(or $(SEEDS),1..20) $(MODEL)

TARGETS ?= avro extent footer hints jwt sigv4
FUZZ_DIR ?= $(HOME)/.cache/lakeport-fuzz
fuzz: setup ## Fuzz the parsers that we wrote, each of TARGETS for SECONDS (docs/testing.md)
	@RUSTC_WORKSPACE_WRAPPER="$(CURDIR)/tools/fuzz/instrument.sh" $(call FAST,build) $(BINARIES) --package lakeport-fuzz --features lakeport-fuzz/libfuzzer --bin lakeport-fuzz
	@for target in $(TARGETS); do \
	  corpus="$(FUZZ_DIR)/$$target"; mkdir -p "$$corpus"; echo "== $$target"; \
	  LAKEPORT_FUZZ_TARGET=$$target LAKEPORT_FUZZ_CORPUS="$$corpus" "$(FAST_DIR)/release/lakeport-fuzz" "$$corpus" \
	    -max_total_time=$(SECONDS) -timeout=10 -rss_limit_mb=2048 -verbosity=0 -print_funcs=0 -print_final_stats=1 -artifact_prefix="$$corpus-"; \
	done

KILLS ?= 100
kill: build venv ## SIGKILL during a mixed load, KILLS times (100): looks for what was lost
	@"$(VENV)/bin/python" tests/clients/kill_nine.py --binary "$(BIN)" --kills "$(KILLS)"

faults: build venv balancers clients ## The long form of all fault tests, or of some: FAULTS="test_growth.py test_recover.py"
	@LAKEPORT_FAULTS=long $(PYTHON) -m pytest -q -rsfE -p no:cacheprovider --durations=0 --durations-min=10 \
	  $(if $(FAULTS),$(FAULTS:%='tests/faults/%'),tests/faults)

# What the benchmarks may be told: `make bench-s3 BENCH="--quick"`, `make bench BENCH="--work /mnt/disk"`.
BENCH ?=
BENCH_NGINX := $(HOME)/.cache/lakeport-bench/nginx
BENCH_PEERS := $(HOME)/.cache/lakeport-bench/peers
BENCH_PARTS := erasure s3 minio encryption tpch one-drive metadata million sharing selective filtered wan paging fairness audit cluster saturation ranges replication transport catalog full-node targets patterns older
bench: bench-tools ## All benchmarks, with results in benches/results (about 100 minutes; docs/reference/performance.md)
	@PATH="$$PATH:$(BENCH_NGINX)/usr/sbin:$(BENCH_PEERS)/bin" "$(VENV)/bin/python" benches/bench.py --binary "$(BIN)" --tools "$(CARGO_TARGET_DIR)/release" $(BENCH)

# One part, such as `make bench-s3`.
$(BENCH_PARTS:%=bench-%): bench-%: bench-tools
	@PATH="$$PATH:$(BENCH_NGINX)/usr/sbin:$(BENCH_PEERS)/bin" "$(VENV)/bin/python" benches/bench.py $* --binary "$(BIN)" --tools "$(CARGO_TARGET_DIR)/release" $(BENCH)

bench-tools: build venv
	$(call say,building the load generator and the micro-benchmarks)
	@cargo build --release --locked --manifest-path benches/Cargo.toml
	@cargo build --release --locked $(BINARIES) -p lakeport-cluster --example commits -p lakeport-kv-rocksdb --example writes -p lakeport-rpc --example streams -p lakeport-drive --example sparse_segments
	@benches/get-nginx.sh "$(BENCH_NGINX)" || echo "no nginx here: GET is measured without one beside"
	@deploy/setup.sh curl iproute2
	@benches/get-peers.sh "$(BENCH_PEERS)" || echo "MinIO, SeaweedFS and Garage could not be installed: comparisons with missing ones are skipped"
