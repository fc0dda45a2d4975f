# The benchmarks of docs/reference/performance.md.

##@ Benchmarks

# What the benchmarks may be told: `make bench-s3 BENCH="--quick"`, `make bench BENCH="--work /mnt/disk"`.
BENCH ?=
BENCH_NGINX := $(HOME)/.cache/lakeport-bench/nginx
BENCH_PEERS := $(HOME)/.cache/lakeport-bench/peers
BENCH_PARTS := erasure s3 minio encryption tpch one-drive metadata million sharing selective filtered wan paging fairness audit cluster saturation ranges replication transport catalog full-node targets patterns older disks
bench: bench-tools ## All benchmarks, with results in benches/results (about 100 minutes; docs/reference/performance.md)
	@PATH="$$PATH:$(BENCH_NGINX)/usr/sbin:$(BENCH_PEERS)/bin" "$(VENV)/bin/python" benches/bench.py --binary "$(BIN)" --tools "$(CARGO_TARGET_DIR)/release" $(BENCH)

# One part, such as `make bench-s3`.
$(BENCH_PARTS:%=bench-%): bench-%: bench-tools
	@PATH="$$PATH:$(BENCH_NGINX)/usr/sbin:$(BENCH_PEERS)/bin" "$(VENV)/bin/python" benches/bench.py $* --binary "$(BIN)" --tools "$(CARGO_TARGET_DIR)/release" $(BENCH)

# These need no load generator.
BESIDE_LAST_RELEASE = --binary "$(BIN)" --tools "$(CARGO_TARGET_DIR)/release" \
  --old-binary "$(or $(LAKEPORT_OLD_BIN),$(HOME)/.cache/lakeport-releases/$(LAST_RELEASE)/lakeport)"
bench-commits: build venv last-release ## CPU time of small commits, beside the last release's binary (3 minutes)
	@"$(VENV)/bin/python" benches/bench.py commits $(BESIDE_LAST_RELEASE) $(BENCH)

bench-listing: build venv last-release ## Spark's listing of a million clean files, beside the last release's binary
	@"$(VENV)/bin/python" benches/bench.py older --sections spark-listing $(BESIDE_LAST_RELEASE) $(BENCH)

# With cgroup v2 the harness needs a cgroup of its own, below which it limits the memory of each node.
OWN_CGROUP = $(if $(and $(wildcard /sys/fs/cgroup/cgroup.controllers),$(wildcard /run/systemd/system)),systemd-run --quiet --scope -p Delegate=yes)
bench-isolation: build venv balancers last-release ## Hostile files and greedy recipients on four nodes under a memory limit; fails if a target is missed (as root)
	@AWS_EC2_METADATA_DISABLED=true $(OWN_CGROUP) "$(VENV)/bin/python" benches/bench.py isolation $(BESIDE_LAST_RELEASE) $(BENCH)

bench-breadth: build venv balancers ## CPU time of sharing requests, the balancer and imports beside their baselines; fails if a target is missed (as root)
	@deploy/setup.sh curl iproute2
	@AWS_EC2_METADATA_DISABLED=true unshare --net sh -c 'ip link set lo up && exec "$$@"' - \
	  "$(VENV)/bin/python" benches/bench.py breadth --binary "$(BIN)" --tools "$(CARGO_TARGET_DIR)/release" $(BENCH)

bench-transfer: build venv clients ## `table mirror` and `cp` from a MinIO that is 40 ms away, beside rclone; fails if a target is missed (as root; 4 minutes)
	@deploy/setup.sh iproute2 rclone
	@PATH="$$PATH:$(CLIENTS)/bin" AWS_EC2_METADATA_DISABLED=true \
	  "$(VENV)/bin/python" benches/bench.py transfer --binary "$(BIN)" --tools "$(CARGO_TARGET_DIR)/release" $(BENCH)

bench-tools: build venv
	$(call say,building the load generator and the micro-benchmarks)
	@cargo build --release --locked --manifest-path benches/Cargo.toml
	@cargo build --release --locked $(BINARIES) -p lakeport-cluster --example commits -p lakeport-kv-rocksdb --example writes -p lakeport-rpc --example streams -p lakeport-drive --example sparse_segments
	@benches/get-nginx.sh "$(BENCH_NGINX)" || echo "no nginx here: GET is measured without one beside"
	@deploy/setup.sh curl iproute2 xfsprogs
	@benches/get-peers.sh "$(BENCH_PEERS)" || echo "MinIO, SeaweedFS and Garage could not be installed: comparisons with missing ones are skipped"

bars bench-checks: PYTHONPATH := $(PYTHONPATH):$(CURDIR)/benches
bars: bench-tools balancers ## What clients feel when nodes and drives fail (as root; an hour, or TRIALS=5 to try it)
	@deploy/setup.sh iproute2 e2fsprogs iptables
	@failed=; for part in kill failover revoked slow heal vanish; do \
	  LAKEPORT_BIN="$(BIN)" "$(VENV)/bin/python" chaos/measure.py $$part $(if $(TRIALS),--trials $(TRIALS)) --tools "$(CARGO_TARGET_DIR)/release" || failed="$$failed $$part"; \
	done; test -z "$$failed" || { echo "failed:$$failed" >&2; exit 1; }

bench-checks: build venv ## How verify, heal and scrub grow with nodes and throttled drives (as root; 3 minutes)
	@deploy/setup.sh iproute2 e2fsprogs
	@LAKEPORT_BIN="$(BIN)" "$(VENV)/bin/python" chaos/check_rates.py $(SHAPES)

bench-restricted: build venv balancers clients spark4 ## Copies and network bytes of restricted tables on the reference deployment; SPARK4_JARS=… names the jars (as root)
	@LAKEPORT_BIN="$(BIN)" LAKEPORT_CLIENTS="$(CLIENTS)" LAKEPORT_SPARK_JARS="$(SPARK4_JARS)" SPARK_HOME="$(SPARK4)/pyspark" PYTHONPATH="$(SPARK4):$$PYTHONPATH" "$(VENV)/bin/python" benches/restricted/measure.py
