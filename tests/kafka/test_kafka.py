"""Events reach a real Kafka, as its own consumer reads them."""

import json
import subprocess
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from broker import PASSWORD, Broker, Tool, make_certificates
from harness.cluster import Cluster
from harness.kafka_target import ARN, add_target, sizes_by_key, state, subscribe, wait_delivered, wait_error, write
from harness.programs import PROGRAMS
from harness.sites import add_standby, replication, wait_current
from harness.store import Store, free_port, wait_for
from minio_server import Minio

KEYS = [f"day=1/a b+é{n}.csv" for n in range(40)]
CA = "--tls-ca @ca.crt"
USER = "--sasl-username lake --sasl-password-file @password"
WRONG_USER = "--sasl-username lake --sasl-password-file @wrong"


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    make_certificates(home := tmp_path_factory.mktemp("kafka"))
    (home / "password").write_text(f"{PASSWORD}\n")
    (home / "wrong").write_text(f"{PASSWORD}8\n")
    with closing(Broker(home, 1, f"127.0.0.1:{free_port()}")) as started:
        started.start()
        yield started


@pytest.fixture(scope="module")
def tool(broker):
    with closing(Tool(broker)) as started:
        yield started


@pytest.fixture
def topic(tool):
    tool("create", name := uuid.uuid4().hex, 7, 1)
    return name


@pytest.fixture
def store(tmp_path, broker, topic):
    with closing(Store(tmp_path, n_drives=1, args=["--index-groups", "2"])) as store:
        store.start().s3().create_bucket(Bucket="bucket")
        yield store


def connect(store, broker, topic, listener="PLAIN", options=""):
    """Returns the target's error. `@` in the options stands for the broker's folder."""
    added = add_target(store, broker.addresses[listener], topic, *options.replace("@", f"{broker.home}/").split())
    subscribe(store.s3())
    return added.get("error", "")


def flat(value, path=""):
    if not isinstance(value, dict | list):
        return {path: value}
    items = value.items() if isinstance(value, dict) else enumerate(value)
    return {inner: leaf for name, item in items for inner, leaf in flat(item, f"{path}/{name}").items()}


@pytest.mark.needs("minio", "mc")
def test_keys_partitions_and_values_are_those_of_minio(store, broker, tool, topic, tmp_path):
    def messages(server, credentials, topic):
        env = {"HOME": str(tmp_path), "MC_HOST_it": server.endpoint.replace("//", f"//{credentials}@")}
        subprocess.run([PROGRAMS / "mc", "event", "add", "it/bucket", ARN, "--event", "put,delete"], env=env, check=True)
        assert ARN in subprocess.check_output([PROGRAMS / "mc", "event", "ls", "it/bucket"], env=env, text=True)
        s3 = server.s3()
        for key in KEYS:
            s3.put_object(Bucket="bucket", Key=key, Body=b"1", ContentType="text/csv", Metadata={"tenant-id": "7"})
            s3.delete_object(Bucket="bucket", Key=key)
        wait_for(lambda: len(tool("read", topic)) >= 2 * len(KEYS), "all arrive")
        return {(partition, key, json.loads(value)["EventName"]): flat(json.loads(value)) for partition, key, value in tool("read", topic)}

    tool("create", "minio", 7, 1)
    settings = {"ENABLE": "on", "BROKERS": broker.address, "TOPIC": "minio", "VERSION": "2.8.0"}
    with closing(Minio(tmp_path / "minio", env={f"MINIO_NOTIFY_KAFKA_{name}_stream": value for name, value in settings.items()})) as minio:
        minio.wait_ready()
        minio.s3().create_bucket(Bucket="bucket")
        expected = messages(minio, "minio-root:minio-root-secret", "minio")
    assert add_target(store, broker.address, topic)["arn"] == ARN
    found = messages(store, f"{store.user}:{store.password}", topic)
    assert found.keys() == expected.keys() and len({partition for partition, *_ in found}) == 7
    own = "Time", "egion", "principalId", "request-id", "-id-2", "sequencer", "userAgent", "configurationId"
    for message, fields in expected.items():
        for path, value in fields.items():
            if "/x-minio-" not in path and not path.endswith("/content-length"):
                assert found[message][path] == value or path.endswith(own), path


@pytest.mark.parametrize(("listener", "options"), [
    ("TLS", CA),
    ("MTLS", f"{CA} --tls-cert @client.crt --tls-key @client.key"),
    ("SASL", USER),
    *(("BOTH", f"{CA} {USER} --sasl-mechanism {name}") for name in ("plain", "scram-sha-256", "SCRAM-SHA-512")),
])
def test_tls_and_sasl_work_and_their_secrets_stay_sealed(store, broker, tool, topic, listener, options):
    store.env["LAKEPORT_LOG"] = "info,lakeport_replication=trace,rskafka=trace"
    store.restart()
    assert not connect(store, broker, topic, listener, options)
    write(store.s3(), KEYS[:5], 1)
    wait_delivered(store)
    assert sizes_by_key(tool.records(topic)) == dict.fromkeys(KEYS[:5], [1])
    (store.home / "status").write_text(json.dumps(state(store)))
    store.terminate()
    key = (broker.home / "client.key").read_text().splitlines()[10]
    assert subprocess.run(["grep", "-rlF", "-e", PASSWORD, "-e", key, store.home]).returncode == 1


def test_errors_name_their_cause(store, broker, tool, topic):
    cases = [
        ("TLS", "--tls", "--tls-ca"),
        ("TLS", "", "TLS and SASL options"),
        ("PLAIN", CA, "TLS and SASL options"),
        ("SASL", "", "TLS and SASL options"),
        # The broker may close the connection before its alert is read.
        ("MTLS", CA, "tls"),
        ("MTLS", f"{CA} --tls-cert @stranger.crt --tls-key @stranger.key", "tls"),
        ("PLAIN", USER, "does not use SASL"),
        ("SASL", f"{USER} --sasl-mechanism scram-sha-256", "does not offer"),
        ("SASL", WRONG_USER, "authentication failed"),
        ("BOTH", f"{CA} {WRONG_USER} --sasl-mechanism scram-sha-512", "authentication failed"),
    ]
    errors = [(options, wanted, connect(store, broker, topic, listener, options)) for listener, options, wanted in cases]
    assert not [(options, error) for options, wanted, error in errors if wanted.lower() not in error.lower()], str(errors)
    wait_error(store, "authentication failed")
    other_name = broker.addresses["TLS"].replace("127.0.0.1", "localhost")
    assert "not valid for name" in add_target(store, other_name, topic, "--tls-ca", broker.home / "ca.crt")["error"]


def test_events_wait_for_their_topic_and_the_permission_to_write(store, broker, tool):
    assert "does not exist" in connect(store, broker, "later", "SASL", USER)
    write(store.s3(), KEYS, 1, 2)
    tool("allow", "later", "somebody")
    tool("create", "later", 3, 1)
    wait_error(store, "grant Write")
    tool("allow", "later", "lake")
    wait_delivered(store)
    assert sizes_by_key(tool.records("later")) == dict.fromkeys(KEYS, [1, 2])
    wait_for(lambda: "error" not in state(store), "the error is gone")


def test_an_oversized_record_waits_alone(store, broker, tool, topic):
    tool("set", topic, "max.message.bytes", 2_500)
    connect(store, broker, topic)
    store.s3().put_object(Bucket="bucket", Key="large", Body=b"1", Metadata={"note": "x" * 1_900})
    write(store.s3(), KEYS, 1, 2)
    wait_error(store, "max.message.bytes")
    wait_for(lambda: sizes_by_key(tool.records(topic)) == dict.fromkeys(KEYS, [1, 2]), "the others arrive")
    tool("set", topic, "max.message.bytes", 10_000)
    wait_delivered(store)
    assert sizes_by_key(tool.records(topic))["large"] == [1]


def test_a_backlog_drains_under_a_quota(store, broker, tool, topic):
    keys = [f"k{n}" for n in range(1_500)]
    tool("quota", "limited", 100_000)
    connect(store, broker, topic, "SASL", WRONG_USER)
    write(store.s3(), keys, 1, 2)
    connect(store, broker, topic, "SASL", USER.replace("lake", "limited"))
    wait_delivered(store)
    records = tool.records(topic)
    assert sizes_by_key(records) == dict.fromkeys(keys, [1, 2]) and len(records) < 4 * len(keys)


def test_four_nodes_lose_the_broker_then_their_leader_then_the_site(broker, tool, topic, tmp_path):
    (tmp_path / "standby").mkdir()
    with closing(Cluster(tmp_path, n_drives=1)) as cluster, closing(Store(tmp_path / "standby", n_drives=1)) as standby:
        node = cluster.start().nodes[0]
        add_standby(node, standby.start())
        node.s3().create_bucket(Bucket="bucket")
        assert not connect(node, broker, topic, "BOTH", f"{CA} {USER} --sasl-mechanism scram-sha-512 --tables")
        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(write, one.s3(), KEYS[n::4], *range(1, 11)) for n, one in enumerate(cluster.nodes)]
            wait_for(lambda: tool("read", topic), "delivery is under way")
            broker.close()
        try:
            for writer in writers:
                writer.result()
            write(node.s3(), KEYS, 11)
            wait_error(node, "Connection refused")
            leader = next(row["leader"] for row in node.cli_json("admin", "cluster", "groups", "it") if row["group"] == "control")
            next(one for one in cluster.nodes if one.number() == leader).kill()
        finally:
            broker.start()
        wait_delivered(node := cluster.living()[0])
        write(node.s3(), KEYS, 12)
        wait_delivered(node)
        wait_current(node)
        cluster.close()
        replication(standby, "promote", "--yes")
        write(standby.s3(), KEYS, 13)
        (tmp_path / "t.csv").write_text("id\n1\n")
        standby.s3().create_bucket(Bucket="tables")
        standby.cli("table", "import", str(tmp_path / "t.csv"), "s3://tables/t")
        wait_delivered(standby)
    assert sizes_by_key(tool.records(topic)) == dict.fromkeys(KEYS, list(range(1, 14)))
    assert "s3://tables/t" in {key for _, key, _ in tool("read", topic)}


def test_delivery_follows_leaders_and_waits_for_enough_replicas(store, broker, tool):
    with closing(Broker(broker.home, 2, broker.controller)) as second:
        second.start()
        connect(store, second, "on-demand")
        write(store.s3(), ["first"], 1)
        wait_delivered(store)
        assert sizes_by_key(tool.records("on-demand")) == {"first": [1]}
        tool("create", "replicated", 4, 2)
        tool("set", "replicated", "min.insync.replicas", 2)
        add_target(store, f"{second.address},{broker.address}", "replicated")
        store.restart()
        write(store.s3(), KEYS, 1)
        wait_delivered(store)
    write(store.s3(), KEYS, 2, 3)
    wait_error(store, "min.insync.replicas")
    tool("set", "replicated", "min.insync.replicas", 1)
    wait_delivered(store)
    assert sizes_by_key(tool.records("replicated")) == dict.fromkeys(KEYS, [1, 2, 3])
