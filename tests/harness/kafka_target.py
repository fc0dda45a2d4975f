"""The Kafka target `stream` of a store, for the events of the bucket `bucket`."""

from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import unquote_plus

from harness.store import Store, wait_for

ARN = "arn:minio:sqs::stream:kafka"


def add_target(store: Store, brokers: str, topic: str, *options: object) -> Any:
    return store.cli_json("admin", "webhook", "add-kafka", "it/stream", "--brokers", brokers, "--topic", topic, *map(str, options))[0]


def state(store: Store) -> Any:
    """Empty while a cluster elects a leader."""
    return next(iter(store.cli_json("admin", "webhook", "info", "it/stream", check=False)), {})


def wait_error(store: Store, text: str) -> None:
    wait_for(lambda: text in state(store).get("error", ""), f"the status says: {text}")


def wait_delivered(store: Store) -> None:
    try:
        wait_for(lambda: state(store).get("backlog") == 0, "all events are delivered", 120)
    except AssertionError as error:
        raise AssertionError(f"{error}: {state(store) | {'failing': None}}") from None


def subscribe(s3: Any, *arns: str) -> None:
    rules = [{"QueueArn": arn, "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]} for arn in arns or [ARN]]
    s3.put_bucket_notification_configuration(Bucket="bucket", NotificationConfiguration={"QueueConfigurations": rules})


def write(s3: Any, keys: list[str], *sizes: int) -> None:
    """Overwrites each key with objects of these sizes, in this order."""
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: [s3.put_object(Bucket="bucket", Key=key, Body=bytes(size)) for size in sizes], keys))


def sizes_by_key(records: Iterable[Any]) -> dict[str, list[int | None]]:
    """What a consumer acts on that ignores repeats by their sequencers. It would miss an event that is out of order."""
    last, found = dict[str, str](), dict[str, list[int | None]]()
    for one in (record["s3"]["object"] for record in records if "s3" in record):
        if one["sequencer"] > last.get(key := unquote_plus(one["key"]), ""):
            last[key] = one["sequencer"]
            found.setdefault(key, []).append(one.get("size"))
    return found
