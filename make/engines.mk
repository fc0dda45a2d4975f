# The suites with query engines and other programs that are large to install.

##@ Spark

# Spark 3.5, Spark 4.1 and Flink 2.1 do not run on Java 25, so they get Debian's Java 17, or the JDK that JAVA17=… names.
DEBIAN_JAVA17 = /usr/lib/jvm/java-17-openjdk-$(shell dpkg --print-architecture)
JAVA17 ?= $(DEBIAN_JAVA17)
spark-% sharing-matrix writers-matrix flink test-reference bench-restricted: export JAVA_HOME = $(JAVA17)
java17:
	@$(if $(filter $(DEBIAN_JAVA17),$(JAVA17)),deploy/setup.sh openjdk-17-jdk-headless)

SPARK_VENV ?= $(HOME)/.cache/lakeport-venv-spark
# Spark's workers need the driver's Python, and would otherwise run python3.
spark-% sharing-matrix flink: export PYSPARK_PYTHON = $(SPARK_VENV)/bin/python
writers-matrix: export PYSPARK_PYTHON = $(VENV)/bin/python
interop-spark: spark-iceberg spark-pyiceberg spark-sharing spark-end-to-end spark-streams ## Apache Spark against the release binary: the next five (fetches 700 MB)

spark-iceberg: build spark-venv ## Spark writes Iceberg tables, and others read them (2 minutes)
	@"$(SPARK_VENV)/bin/python" tests/clients/spark_iceberg.py --binary "$(BIN)" $(SPARK_ICEBERG)

spark-pyiceberg: build spark-venv ## PyIceberg's own tests in which Spark has a part (10 minutes)
	@"$(SPARK_VENV)/bin/python" tests/conformance/pyiceberg/run.py --binary "$(BIN)" --spark $(PYICEBERG)

spark-sharing: build spark-venv ## Spark reads shares with the Delta Sharing connector
	@"$(SPARK_VENV)/bin/python" tests/clients/spark_reads.py --binary "$(BIN)" $(if $(SPARK_JARS),--jars "$(SPARK_JARS)") $(SPARK)

spark-end-to-end: build spark-venv clients ## Spark reads migrated Hive tables during compaction and URL refresh; SPARK_JARS=… names local connector jars
	@LAKEPORT_BIN="$(BIN)" LAKEPORT_SPARK_JARS="$(SPARK_JARS)" "$(SPARK_VENV)/bin/python" -m pytest -q -p no:cacheprovider $(SUITES)/sharing/protocol/test_end_to_end.py $(SUITES)/sharing/protocol/test_spark_queries.py $(SUITES)/sharing/protocol/test_databricks_check.py $(SUITES)/sharing/management/test_spark_recipients.py $(SUITES)/sharing/restrictions/test_column_lists_spark.py

spark-portal: build venv spark-venv ## The portal's code for Spark, as a browser shows it; SPARK_JARS=… names local connector jars
	@LAKEPORT_SPARK_JARS="$(SPARK_JARS)" $(PYTEST) $(SUITES)/console/test_portal_spark.py

spark-streams: build spark-venv ## Spark's streams stop inside a version and resume after each kind of event, on one node and on four
	@LAKEPORT_BIN="$(BIN)" LAKEPORT_SPARK_JARS="$(SPARK_JARS)" PYTHONDONTWRITEBYTECODE=1 "$(SPARK_VENV)/bin/python" -m model --spark --seeds $(or $(SEEDS),1) --nodes 1,4 $(MODEL)

spark-views: build spark-venv ## Shared views have the rows that Spark reads from them; SPARK_VIEWS_JARS=… names local connector and Iceberg jars
	@LAKEPORT_BIN="$(BIN)" LAKEPORT_SPARK_JARS="$(SPARK_VIEWS_JARS)" "$(SPARK_VENV)/bin/python" -m pytest -q -p no:cacheprovider $(SUITES)/sharing/restrictions/test_views_spark.py

spark-defaults: build spark-venv ## Spark reads deletes, column mapping and INT96 through shares without options, and resumes streams after an upgrade; takes SPARK_VIEWS_JARS
	@for suite in $(SUITES)/sharing/formats/test_default_shares_spark.py tests/faults/test_upgrade_streams.py; do \
	  LAKEPORT_BIN="$(BIN)" LAKEPORT_SPARK_JARS="$(SPARK_VIEWS_JARS)" "$(SPARK_VENV)/bin/python" -m pytest -q -p no:cacheprovider $$suite || exit; done

# The same environment, with Spark 4 first on Python's path.
SPARK4 ?= $(HOME)/.cache/lakeport-pyspark-4.1.4
SPARK4_PYTEST = LAKEPORT_BIN="$(BIN)" LAKEPORT_SPARK_JARS="$(SPARK4_JARS)" SPARK_HOME="$(SPARK4)/pyspark" PYTHONPATH="$(SPARK4):$$PYTHONPATH" "$(SPARK_VENV)/bin/python" -m pytest -q -p no:cacheprovider
spark4: spark-venv
	@test -d "$(SPARK4)/pyspark" || "$(SPARK_VENV)/bin/python" -m pip install -q --target "$(SPARK4)" pyspark==4.1.4

# The sharing suites on Spark 4.1. Make does not pass `--old-file` on, and a binary that BIN=… names needs no build.
ON_SPARK4 = SPARK_HOME="$(SPARK4)/pyspark" $(MAKE) $(if $(findstring command,$(origin BIN)),--old-file=build) $(@:spark4-%=spark-%) PYTHONPATH="$(SPARK4):$$PYTHONPATH" SPARK_JARS="$(SPARK4_JARS)" SPARK_VIEWS_JARS="$(SPARK4_JARS)"
spark4-sharing: spark4 ## `spark-sharing` on Spark 4.1; SPARK4_JARS=… names local jars
	@$(ON_SPARK4)
spark4-end-to-end: spark4 ## `spark-end-to-end` on Spark 4.1; SPARK4_JARS=… names local jars
	@$(ON_SPARK4)
spark4-portal: spark4 ## `spark-portal` on Spark 4.1; SPARK4_JARS=… names local jars
	@$(ON_SPARK4)
spark4-streams: spark4 ## `spark-streams` on Spark 4.1; SPARK4_JARS=… names local jars
	@$(ON_SPARK4)
spark4-views: spark4 ## `spark-views` on Spark 4.1; SPARK4_JARS=… names local jars
	@$(ON_SPARK4)
spark4-defaults: spark4 ## `spark-defaults` on Spark 4.1; SPARK4_JARS=… names local jars
	@$(ON_SPARK4)

spark-delta: build spark4 ## Spark 4 writes Delta tables with newer features, and checks their maintenance; SPARK4_JARS=… names local jars
	@$(SPARK4_PYTEST) $(SUITES)/maintenance/test_delta_features_spark.py

spark-erasure: build spark4 ## Spark 4 reads and streams erased tables; SPARK4_JARS=… names the Delta, Iceberg and sharing jars
	@$(SPARK4_PYTEST) $(SUITES)/protection/test_table_erasure_spark.py

spark-commits: build spark4 ## Spark 4 races a writer, resumes a change feed, and streams across the gaps of a mirror; SPARK4_JARS=… names the Delta, Iceberg, S3A and sharing jars
	@$(SPARK4_PYTEST) $(SUITES)/sharing/streams/test_delta_commits_spark.py $(SUITES)/sharing/streams/test_breaks_spark.py $(SUITES)/migration/test_mirror_delta_spark.py

UNITY_JARS ?= $(HOME)/.cache/lakeport-unity-jars
spark-unity: build spark4 ## Spark 4 uses Unity's connector and the Iceberg catalog with only grants (as root); SPARK4_JARS=… names the Unity, Delta, S3A and Iceberg jars
	@export SPARK_HOME="$(SPARK4)/pyspark" PYTHONPATH="$(SPARK4):$$PYTHONPATH"; \
	  jars="$(SPARK4_JARS)"; [ -n "$$jars" ] || jars=$$("$(SPARK_VENV)/bin/python" -m writers.jars "$(UNITY_JARS)" --unity) || exit; \
	  LAKEPORT_BIN="$(BIN)" LAKEPORT_SPARK_JARS="$$jars" \
	  "$(SPARK_VENV)/bin/python" -m pytest -q -p no:cacheprovider $(SUITES)/catalog/test_unity_spark.py

spark-variant: build spark4 ## Spark 4 reads shared variant and geometry columns; SPARK4_JARS=… names local jars
	@$(SPARK4_PYTEST) $(SUITES)/sharing/formats/test_variant_spark.py

sharing-matrix: build venv spark-venv balancers ## Table features by sharing clients, behind HAProxy; SPARK_JARS=… names local connector jars
	@LAKEPORT_FAULTS=long LAKEPORT_BIN="$(BIN)" LAKEPORT_CLIENTS="$(CLIENTS)" LAKEPORT_SPARK_JARS="$(SPARK_JARS)" "$(SPARK_VENV)/bin/python" -m pytest -q -p no:cacheprovider tests/faults/test_sharing_matrix.py

# The network namespace keeps DuckDB and ClickHouse from fetching extensions or credentials.
WRITERS_JARS ?= $(HOME)/.cache/lakeport-writers-jars
writers-matrix: build venv spark4 ## Five engines commit while responses are lost and nodes die: SEED=1, CELLS="duckdb and kill" (as root; fetches 1.3 GB)
	@deploy/setup.sh iproute2
	@export SPARK_HOME="$(SPARK4)/pyspark" PYTHONPATH="$(SPARK4):$$PYTHONPATH" LAKEPORT_SEED="$(SEED)"; \
	  jars=$$($(PYTHON) -m writers.jars "$(WRITERS_JARS)"); \
	  LAKEPORT_SPARK_JARS="$$jars" unshare --net sh -c 'ip link set lo up && $(PYTEST) tests/writers -k "$(CELLS)"'

spark-venv: java17
	@deploy/venv.sh "$(SPARK_VENV)" tests/requirements-spark.txt

##@ Other engines and conformance suites

flink: build spark-venv ## Flink upserts during maintenance, and Spark streams the share: CHECKPOINTS=1000 FORMAT_VERSION=2 (Maven)
	@LAKEPORT_BIN="$(BIN)" PYTHONDONTWRITEBYTECODE=1 "$(SPARK_VENV)/bin/python" tests/flink/checkpoints.py --jars "$(SPARK_JARS)" \
	  $(if $(CHECKPOINTS),--checkpoints $(CHECKPOINTS)) $(if $(FORMAT_VERSION),--format-version $(FORMAT_VERSION)) $(FLINK)

kafka: build venv clients ## Events reach a real Kafka, through restarts and a failover, and match MinIO's (Java 25 and Maven)
	@$(PYTEST) tests/kafka

go-sharing: build venv ## The Go sharing connector reads a share (Go 1.27)
	@mkdir -p "$(CLIENTS)/go" "$(CLIENTS)/bin" && cp tests/clients/go/* "$(CLIENTS)/go"
	@cd "$(CLIENTS)/go" && go build -mod=mod -o ../bin/go-sharing .
	@$(PYTEST) $(SUITES)/sharing/protocol/test_go_sharing.py

TOFU_PREFIX ?= $(CLIENTS)/opentofu
opentofu: build venv ## OpenTofu with the AWS provider manages buckets and objects (micromamba; fetches 350 MB)
	@test -x "$(TOFU_PREFIX)/bin/tofu" || micromamba create -y -p "$(TOFU_PREFIX)" -c conda-forge opentofu=1.11.5 terraform-provider-aws=6.46.0
	@TOFU_PREFIX="$(TOFU_PREFIX)" $(PYTEST) tests/opentofu

trino-iceberg: build venv ## Trino writes Iceberg tables and reads a share (Java 25 and Maven; fetches 500 MB; 3 minutes)
	@"$(VENV)/bin/python" tests/clients/trino_iceberg.py --binary "$(BIN)" $(TRINO)

rest-kit: build venv ## Apache Iceberg's REST Compatibility Kit against the release binary (Java 25 and Maven)
	@$(PYTHON) tests/conformance/rest-kit/run_kit.py --binary "$(BIN)"

pyiceberg-tests: build venv ## PyIceberg's own integration tests against the release binary, those without Spark
	@"$(VENV)/bin/python" tests/conformance/pyiceberg/run.py --binary "$(BIN)" $(PYICEBERG)

S3_TESTS_VENV ?= $(HOME)/.cache/lakeport-s3-tests-venv
s3-tests: build ## ceph/s3-tests against the release binary; S3_TESTS_DIR=… names your checkout (8 minutes)
	@test -n "$(S3_TESTS_DIR)" || { echo "make s3-tests S3_TESTS_DIR=… : a checkout of ceph/s3-tests" >&2; exit 2; }
	@deploy/venv.sh "$(S3_TESTS_VENV)" tests/conformance/s3-tests/requirements.txt
	@"$(S3_TESTS_VENV)/bin/python" tests/conformance/s3-tests/run.py --binary "$(BIN)" --tests "$(S3_TESTS_DIR)"
