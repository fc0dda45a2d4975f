"""Kafka targets, against a fake broker. `make kafka` tests them with a real one."""

from contextlib import closing

import pytest
from botocore.exceptions import ClientError
from harness.fake_kafka import TOPIC, FakeKafka
from harness.kafka_target import ARN, add_target, sizes_by_key, state, subscribe, wait_delivered, wait_error, write
from harness.receiver import Receiver
from harness.store import wait_for

KEYS = [f"k{n}" for n in range(30)]


@pytest.fixture
def broker():
    with closing(FakeKafka()) as server:
        yield server


@pytest.fixture
def store(own_store, broker):
    store = own_store(n_drives=1, args=["--index-groups", "2"])
    assert "error" not in add_target(store, broker.address, TOPIC)
    store.s3().create_bucket(Bucket="bucket")
    subscribe(store.s3())
    return store


def refusal(store, *words):
    done = store.cli("admin", "webhook", *map(str, words), check=False)
    assert done.returncode, words
    return done.stderr


@pytest.mark.ci
def test_a_backlog_arrives_in_batches_and_only_an_oversized_record_waits(store, broker):
    # The address rule refuses it, although it would reach this very broker.
    s3, broker.advertised_host, broker.batch_bytes_max = store.s3(), "0.0.0.0", 3_500
    assert "advertised broker 0.0.0.0" in add_target(store, broker.address, TOPIC)["error"]
    wait_error(store, "not allowed")
    s3.put_object(Bucket="bucket", Key="large", Metadata={"note": '"' * 1_900})
    write(s3, [*KEYS, "large"], 1, 2)
    assert not broker.records
    broker.advertised_host = "127.0.0.1"
    add_target(store, broker.address, TOPIC)
    wait_for(lambda: sizes_by_key(broker.records) == dict.fromkeys(KEYS, [1, 2]), "the other keys arrive")
    wait_for(lambda: [one["key"] for one in state(store)["failing"] if "too large" in one["error"]] == ["bucket/large"], "one key fails")
    store.cli("admin", "webhook", "skip", "it/stream", "bucket/large")
    wait_delivered(store)
    assert sizes_by_key(broker.records)["large"] == [1, 2] and max(broker.batch_sizes) > 1


def test_a_hung_broker_holds_up_neither_writes_nor_a_webhook(store, broker):
    # Whatever waited for the broker would outlast this test.
    add_target(store, broker.address, TOPIC, "--timeout", "15m")
    broker.hangs = True
    with closing(Receiver()) as receiver:
        store.cli("admin", "webhook", "add", "it/jobs", receiver.url)
        subscribe(store.s3(), ARN, "arn:minio:sqs::jobs:webhook")
        write(store.s3(), KEYS, 1, 2)
        wait_for(lambda: sizes_by_key(receiver.records) == dict.fromkeys(KEYS, [1, 2]), "the webhook has all")
    add_target(store, broker.address, TOPIC, "--timeout", "2s")
    wait_error(store, "timed out after 2s")
    store.restart()
    broker.hangs, broker.responses_to_lose = False, 2
    wait_delivered(store)
    assert sizes_by_key(broker.records) == dict.fromkeys(KEYS, [1, 2]) and len(broker.records) > 2 * len(KEYS)


def test_a_throttled_batch_is_not_repeated_at_once(store, broker):
    broker.throttle_ms = 1
    write(store.s3(), ["k"], 1)
    wait_error(store, "quota")
    broker.throttle_ms = 0
    wait_delivered(store)
    assert 2 <= len(broker.records) < 10


def test_a_hung_bootstrap_broker_is_passed_over(store, broker):
    with closing(FakeKafka()) as hung:
        hung.hangs = True
        assert "error" not in add_target(store, f"{hung.address},{broker.address}", TOPIC, "--timeout", "15m", "--format", "s3")
        write(store.s3(), KEYS, 1)
        wait_delivered(store)
    assert sizes_by_key(broker.records) == dict.fromkeys(KEYS, [1])


def test_wrong_options_and_the_other_kind_of_target_are_refused(store, broker, tmp_path):
    (text := tmp_path / "text").write_text("hunter2")
    (empty := tmp_path / "empty").touch()
    (bundle := tmp_path / "bundle").write_text("x" * 20_000)
    for options, message in [
        (["--brokers", "localhost"], "HOST:PORT"),
        (["--brokers", f"u:hunter2@{broker.address}"], "HOST:PORT"),
        (["--brokers", broker.address.replace("127.0.0.1", "0.0.0.0")], "not allowed"),
        (["--tls-ca", text], "not valid PEM"),
        (["--tls-ca", bundle], "--ca-file"),
        (["--tls-cert", text, "--tls-key", text], "unencrypted PEM"),
        (["--sasl-username", "u", "--sasl-password-file", empty], "not empty"),
    ]:
        error = refusal(store, "add-kafka", "it/new", "--brokers", broker.address, "--topic", TOPIC, *options)
        assert message in error and "hunter2" not in error
    url = f"{store.endpoint}/none"
    store.cli("admin", "webhook", "add", "it/jobs", url)
    assert "name of a Kafka target" in refusal(store, "add", "it/stream", url)
    assert "name of a webhook" in refusal(store, "add-kafka", "it/jobs", "--brokers", broker.address, "--topic", TOPIC)
    for arn, message in ("jobs:kafka", "No Kafka target"), ("new:kafka", "add-kafka"), ("stream:webhook", "No webhook"):
        with pytest.raises(ClientError, match=message):
            subscribe(store.s3(), f"arn:minio:sqs::{arn}")
    assert "mc event remove" in refusal(store, "remove", "it/stream")
