"""The operator keeps a standby and event targets, disturbs replication, and fails over. Clients then follow the new primary."""

import time
from typing import Any

from harness.fake_kafka import TOPIC, FakeKafka
from harness.receiver import Receiver

from ..data import KMS_KEYS, SSE_S3
from ..invariants.standby import check_listings, check_reads
from ..invariants.storage import listing
from ..server import Server, checked, eventually
from ..violations import Violated
from ..world import Standby, World
from .keys import new_session
from .operator import keys_in_use
from .registry import action

# What each site calls the other.
NAME = "other"
REPLICA = f"/replication/replicas/{NAME}"
# The least `change_log.limit`, and two rounds of the job that enforces it.
LOG_LIMIT, TRIMMED_WITHIN_S = 100, 2


def standby_of(world: World) -> Standby:
    world.require(world.standby)
    assert world.standby
    return world.standby


def status(server: Server) -> Any:
    return checked(server.admin("GET", "/replication")).json()


def start(server: Server) -> None:
    if not server.try_start():
        raise RuntimeError("the other site refuses to start")


def attach(world: World, server: Server, discards_changes: bool = False) -> None:
    """Within a step."""
    address = {"endpoint": server.endpoint, "accessKey": server.user, "secretKey": server.password}
    checked(world.server.admin("PUT", REPLICA, {"address": address, "discardChanges": discards_changes}))
    world.standby = Standby(server)


@action(30, is_basic=True)
def add_standby(world: World) -> None:
    world.require(not world.standby)
    with world.step("add a standby"):
        home = world.sites[0].home / f"site{len(world.sites) + 1}"
        home.mkdir()
        server = Server(home, world.server.preload)
        world.cleanup.callback(server.close)
        world.sites.append(server)
        start(server)
        attach(world, server)


def set_paused(world: World, is_paused: bool) -> None:
    """Within a step."""
    checked(world.server.admin("PATCH", REPLICA, {"paused": is_paused}))
    standby_of(world).is_paused = is_paused


def catch_up(world: World) -> None:
    """Within a step. Ends a pause or an outage, and waits until the standby has everything."""
    standby = standby_of(world)
    if not standby.server.is_running:
        start(standby.server)
    if standby.is_paused:
        set_paused(world, False)
    if not eventually(lambda: status(world.server)["replicas"][0]["state"] == "current"):
        world.report("standby-behind", str(status(world.server)))
        raise Violated


def compare(world: World) -> None:
    """Within a step."""
    catch_up(world)
    page: dict[str, Any] = {"next": None}
    while "next" in page:
        page = checked(world.server.admin("POST", f"{REPLICA}/verify", {"data": True, "cursor": page["next"]})).json()
        world.counts["versions verified on the standby"] += page["versions"]
        for difference in page["differences"]:
            world.report("standby-differs", difference)
    check_listings(world, standby_of(world).server)


@action(2, is_basic=True)
def verify(world: World) -> None:
    standby = standby_of(world)
    with world.step("let the standby catch up, verify it, and read its shares"):
        compare(world)
        check_reads(world, standby.server)


@action(2, is_basic=True)
def toggle_pause(world: World) -> None:
    standby = standby_of(world)
    with world.step(f"{'resume' if standby.is_paused else 'pause'} replication"):
        set_paused(world, not standby.is_paused)


@action(1, is_basic=True)
def resync(world: World) -> None:
    world.require(world.standby)
    with world.step("resync the standby"):
        checked(world.server.admin("PATCH", REPLICA, {"resync": True}))


@action(1.5, is_basic=True)
def overflow(world: World) -> None:
    """Replication stays paused, so a comparison of listings has to find the changes of the next steps too."""
    world.require(world.standby)
    server, bucket = world.server, f"filler{world.now}"
    with world.step("pause replication, and overflow the change log"):
        set_paused(world, True)
        checked(server.admin("PUT", "/config/change_log.limit", {"value": str(LOG_LIMIT)}))
        checked(server.signed("PUT", f"/{bucket}"))
        for n in range(LOG_LIMIT * 3 // 2):
            checked(server.signed("PUT", f"/{bucket}/{n % 5}", bytes(n)))
        time.sleep(TRIMMED_WITHIN_S)
        checked(server.admin("PUT", "/config/change_log.limit", {"value": "10000000"}))


@action(2, is_basic=True)
def restart_standby(world: World) -> None:
    """It may stay down for some steps."""
    server, how, stays_down = standby_of(world).server, world.pick(["kill", "kill", "terminate"]), world.chance(0.5)
    if not server.is_running:
        with world.step("start the standby"):
            start(server)
        return
    with world.step(f"{how} the standby{'' if stays_down else ', and start it'}"):
        getattr(server, how)()
        if not stays_down:
            start(server)


def follow(world: World, primary: Server) -> None:
    """Within a step. The new primary is not restarted, which would hide what it has cached as a standby."""
    world.connect(primary)
    world.counts["failovers"] += 1
    for bucket in world.buckets:
        for name in listing(primary, bucket):
            if (bucket, name) not in world.objects and ".lakeport" not in name:
                world.report("standby-differs", f"{bucket}/{name} was deleted, and is back on the new primary")
    # Each site has its own sealing key, so temporary credentials end.
    for key in world.keys:
        key.credentials[1:] = [new_session(primary, key.credentials[0])] if key.is_enabled else []
    # And its own master keys. Those that data or settings need must be there; the operator creates the others.
    needed = {world.origins[marker].encryption for stored in world.objects.values() for marker in stored.markers} & {SSE_S3}
    needed |= {stored.kms_key for stored in world.objects.values()} | {table.own_key for table in world.live()}
    needed |= {name for bucket in world.buckets.values() for name in (bucket.default_encryption, bucket.required_key)}
    for name in sorted({*keys_in_use(world), *(name for name in KMS_KEYS if name in world.encryptions)}):
        if (name if name in KMS_KEYS else SSE_S3) not in needed and (response := primary.admin("PUT", f"/kms/keys/{name}")).status != 409:
            checked(response)


@action(2, is_basic=True)
def switchover(world: World) -> None:
    standby, former = standby_of(world), world.server
    with world.step("switch over to the standby"):
        # Otherwise the command itself has to wait for what is on its way.
        if standby.is_paused or not standby.server.is_running:
            catch_up(world)
        checked(former.admin("POST", f"{REPLICA}/switchover", {"endpoint": former.endpoint, "name": NAME}))
        world.standby = Standby(former)
        follow(world, standby.server)


@action(1.5, is_basic=True)
def promote(world: World) -> None:
    standby, former = standby_of(world), world.server
    with world.step("let the standby catch up, kill the primary, and promote the standby"):
        catch_up(world)
        former.kill()
        checked(standby.server.admin("POST", "/replication/promote", {}))
        world.standby = None
        follow(world, standby.server)
    if world.chance(0.5):
        with world.step("start the former primary, and make it the standby once it is fenced"):
            start(former)
            if not eventually(lambda: status(former)["role"] == "fenced"):
                world.report("standby-writable", f"the former primary is not fenced: {status(former)}")
            attach(world, former, discards_changes=True)


@action(6, is_basic=True)
def add_webhook(world: World) -> None:
    """Subscribes it and a Kafka target to all buckets; later, to those that were created again."""
    world.require(buckets := [bucket for bucket in world.buckets.values() if not bucket.sends_events])
    with world.step(f"send the events of {', '.join(bucket.name for bucket in buckets)} to a webhook"):
        if not world.webhook:
            world.webhook = Receiver()
            world.cleanup.callback(world.webhook.close)
        if not world.kafka:
            world.kafka = FakeKafka()
            world.cleanup.callback(world.kafka.close)
            put_kafka_target(world, world.kafka, "minio")
        added = checked(world.server.admin("PUT", "/webhooks/model", {"url": world.webhook.url, "tables": True, "shares": True})).json()
        events = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:LifecycleExpiration:*"]
        rules = [{"QueueArn": target["arn"], "Events": events} for target in added["webhooks"]]
        for bucket in buckets:
            world.s3.put_bucket_notification_configuration(Bucket=bucket.name, NotificationConfiguration={"QueueConfigurations": rules})
            bucket.sends_events = True


def put_kafka_target(world: World, broker: FakeKafka, record_format: str) -> None:
    spec = {"kafka": {"brokers": [broker.address], "topic": TOPIC}, "tables": True, "shares": True, "format": record_format}
    checked(world.server.admin("PUT", "/webhooks/stream", spec))


@action(1.5, is_basic=True)
def disturb_kafka(world: World) -> None:
    world.require(world.kafka)
    assert world.kafka
    record_format = world.pick(["s3", "minio"])
    with world.step(f"set the Kafka target's format to {record_format}, and lose the broker's next response"):
        put_kafka_target(world, world.kafka, record_format)
        world.kafka.responses_to_lose = 1
