"""The store knows the source, lag and error of each mirrored table, and whether its mirror's process is still there."""

import json
import re
from contextlib import closing

import pyarrow as pa
import pytest
from harness.cluster import Cluster
from harness.gauges import metric
from harness.mirrors import ERROR, DeltaMirror, Reports, allow, listed, states, user_with
from harness.receiver import Receiver
from harness.rest_front import serve
from harness.rule_owner import Owner
from harness.sites import add_standby, catalog, replication, wait_current
from harness.store import Store, wait_for
from model.server import Credentials
from pyiceberg.catalog.sql import SqlCatalog
from sharing.management.test_table_states import commands, derived, events, paste, recorded, seen_by, share_status

ROWS = pa.table({"id": [1, 2]})
table = Reports.table


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with closing(Store(tmp_path_factory.mktemp("mirrors"), n_drives=1)) as started:
        yield started.start()


@pytest.fixture
def owner(store):
    return Owner(store, ROWS)


def iceberg(owner, progress="current", **fields):
    return table(owner.iceberg().location().split("/", 3)[3], progress, format="iceberg", **fields)


def problems(node):
    return [reason for reason in node.health()["reasons"] if "mirrored table" in reason]


def series(node, bucket):
    return [line for line in node.get("/_lakeport/metrics")[1].splitlines() if f'table="{bucket}/' in line]


@pytest.mark.ci
def test_a_mirror_that_exits_is_seen_everywhere_until_the_cut_over(own_store):
    store = own_store(n_drives=1)
    mirror = DeltaMirror(store)
    with mirror.following() as process:
        mirror.wait("current")
        shown = store.cli_json("table", "info", f"{mirror.path}/t")[0]["mirror"]
        assert (shown["source"], shown["state"], shown["lagSeconds"]) == (f"{store.endpoint}/{mirror.source}/t", "current", 0)
        store.cli("share", "create", mirror.path, "s", f"t:delta:{mirror.name}:t")
        process.terminate()
        process.wait()
    assert "Mirror state: gone" in store.cli("table", "info", f"{mirror.path}/t").stdout
    wait_for(lambda: problems(store) and recorded(mirror) == {"t": ("stale", "MirrorGone")}, "health and the share follow unasked")
    assert metric(store, 'lakeport_mirrored_tables{state="gone"}') == 1 and store.health()["cluster_ok"]
    assert "no process follows 1 mirrored table" in store.cli("admin", "info", "it").stdout
    assert mirror.name not in str(problems(store)), "health needs no credentials"
    store.cli(*mirror.command, "--finish")
    assert store.cli_json("table", "info", f"{mirror.path}/t")[0]["mirror"] is None
    wait_for(lambda: not problems(store) and not recorded(mirror) and not series(store, mirror.name), "monitoring has ended")
    assert "/mirrors/" not in store.cli("admin", "audit", "search", "it", "--json").stdout, "heartbeats are no admin changes"


def test_a_failing_source_shows_and_clears(store):
    mirror = DeltaMirror(store)
    with mirror.following():
        mirror.wait("current")
        mirror.break_source()
        mirror.wait("failing")
        shown = listed(store, mirror.path, "--stale")["t"]
        assert shown["error"]["code"] == "AccessDenied" and shown["lagSeconds"] >= 14
        assert f"Mirror error: {shown['error']['message']}" in store.cli("table", "info", f"{mirror.path}/t").stdout
        wait_for(lambda: 'state="failing",error="AccessDenied"} 1' in str(series(store, mirror.name)), "the metrics have the error")
        assert f"{mirror.source}-secret" not in json.dumps(shown)
        mirror.repair_source()
        mirror.wait("current")
        assert "error" not in listed(store, mirror.path)["t"]


def test_a_single_run_is_never_gone_and_a_local_commit_ends_its_monitoring(store):
    mirror = DeltaMirror(store)
    store.cli(*mirror.command)
    killed = Reports(store, mirror.name, follow=False)
    killed.send(table("first-copy", "copying", copied=False), intervalMs=1_000)
    assert states(store, mirror.path) == {"t": "idle", "first-copy": "copying"}
    wait_for(lambda: states(store, mirror.path) == {"t": "idle"}, "a killed run that has copied nothing is forgotten")
    mirror.append(mirror.name)
    wait_for(lambda: not states(store, mirror.path), "writers have switched")


def test_an_iceberg_table_is_monitored_through_a_rename_until_writers_switch(store, own_store, tmp_path):
    old = own_store(n_drives=1)
    old.s3().create_bucket(Bucket="pilot")
    source = SqlCatalog("old", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse="s3://pilot", **{
        "s3.endpoint": old.endpoint, "s3.access-key-id": old.user, "s3.secret-access-key": old.password, "s3.region": "us-east-1"})
    source.create_namespace("n")
    source.create_table("n.t", ROWS.schema).append(ROWS)
    store.cli("alias", "set", "old", old.endpoint, old.user, old.password)
    store.cli("table", "warehouse", "create", "it/pilot")
    front = serve(source, "token")
    try:
        store.cli("table", "mirror", "old", "it/pilot", f"--source-uri=http://127.0.0.1:{front.server_port}/api", "--source-token=token")
    finally:
        front.shutdown()
    store.cli("table", "rename", "it/pilot/n/t", "renamed")
    (shown,) = listed(store, "it/pilot/n/renamed").values()
    assert (shown["name"], shown["format"], shown["state"]) == ("pilot/n/renamed", "iceberg", "idle")
    assert store.cli_json("table", "info", "it/pilot/n/renamed")[0]["mirror"]["source"] == shown["source"]
    assert f"Mirror of: {shown['source']}" in store.cli("table", "info", "it/pilot/n/renamed").stdout
    # A sweep that forgets this one has looked at the renamed table too.
    Reports(store, "pilot").send(table("zz-dropped"))
    wait_for(lambda: list(states(store, "it/pilot")) == [shown["folder"]], "a sweep has passed")
    catalog(store, "pilot").load_table("n.renamed").append(ROWS)
    wait_for(lambda: not states(store, "it/pilot"), "writers have switched")


def test_shares_are_stale_with_a_remedy_that_works_and_recipients_learn_no_cause(store, owner):
    with closing(Receiver()) as receiver:
        store.cli("admin", "webhook", "add", "it", "states", receiver.url, "--shares")
        reader, mirror = owner.share().recipient(), Reports(store, owner.name)
        mirror.send(table("d", "failed"), iceberg(owner, "copying", lagMs=200_000))
        assert (derived(owner), sorted(states(store, owner.path).values())) == ({}, ["copying", "retrying"])
        mirror.send(table("d", "stopped", lagMs=7_200_000), iceberg(owner, "copying", lagMs=400_000))
        expected = {"d": ("stale", "MirrorStopped"), "i": ("stale", "MirrorLagging")}
        wait_for(lambda: recorded(owner) == expected and events(receiver, owner, "d"), "the job records it")
        assert derived(owner) == expected and seen_by(reader) == {"d": "stale", "i": "stale"} and reader.pandas("d")
        details = store.cli("share", "info", owner.path).stdout
        assert "(source https://old.example/d, lag 2 hours" in details and ERROR["message"] in details
        doctor = store.cli("share", "doctor", owner.path, check=False).stdout
        assert "an error has stopped its mirror" in doctor and f"lakeport table mirrors {owner.path}/d" in doctor
        told = [share_status(reader), reader.ask("d", "status").json(), receiver.records, store.cli_json("share", "list", "it")]
        assert not re.search("old.example|refuses", str(told))
        paste(store, *commands(owner))
        mirror.send(iceberg(owner))
        assert (derived(owner), list(states(store, owner.path).values())) == ({}, ["current"])
        wait_for(lambda: len(events(receiver, owner, "d")) == 2, "the table is open again")
        store.cli("admin", "webhook", "remove", "it", "states", "--yes")


def test_only_writers_report_and_only_readers_see(store, owner):
    files, root = f"arn:aws:s3:::{owner.name}/d/*", Reports(store, owner.name)
    writer = Reports(store, owner.name, user=user_with(store, "writer", (["s3:GetObject", "s3:PutObject"], [files])))
    reader = Reports(store, owner.name, user=user_with(store, "reader", (["s3:GetObject"], [files])))
    root.send(iceberg(owner))
    receipt = writer.send(table("d"), iceberg(owner, "stopped"), table("", "stopped"))
    assert [one["folder"] for one in receipt["refused"]] == [iceberg(owner)["folder"], ""]
    assert reader.refusal(table("d", "stopped")) == (403, "AccessDenied")
    assert store.cli("table", "mirrors", f"reader/{owner.name}/d", "--end", check=False).returncode == 4
    assert reader.send(run=writer.heartbeat["run"], exiting=True) == {"epoch": 0}, "nobody speaks for another's process"
    assert set(states(store, owner.path).values()) == {"current"} and states(store, "reader") == {"d": "current"}
    assert Reports(store, "no-such-bucket", user=reader.user).refusal(table("d")) == (403, "AccessDenied")

    url = f"{store.endpoint}/_delta-sharing/v1/shares/{owner.name}/schemas/s/tables/d/temporary-table-credentials"
    store.cli("share", "create", owner.path, "s", f"d:delta:{owner.name}:d", "--history", "on", "--directory-access", "on", "--yes")
    given = root.api.client.pool.request("POST", url, body="{}", headers={"Authorization": f"Bearer {owner.recipient().token}"})
    keys = given.json()["credentials"]["awsTempCredentials"]
    vended = Credentials(keys["accessKeyId"], keys["secretAccessKey"], keys["sessionToken"])
    assert b"old.example" not in root.api.client.admin("POST", "/tables/mirrored", {}, credentials=vended).data

    allow(store, "writer", (["s3:GetObject"], [files]))
    report = writer.body(table("d"))
    wait_for(lambda: writer.api.send("POST", writer.path, report, user=writer.user).status == 403, "the key has lost its right")
    assert listed(store, owner.path)["d"]["error"]["code"] == "AccessDenied", "its heartbeats must not keep the table current"


def test_a_follower_is_asked_for_the_tables_that_it_has_lost(store, owner):
    follower = Reports(store, owner.name)
    assert follower.send() == {"epoch": 0}
    first = follower.send(table("d"))["epoch"]
    assert follower.send(table("d"))["epoch"] == follower.send()["epoch"] == first > 0
    Reports(store, owner.name, follow=False).send(table("d"), exiting=True)
    second = follower.send(table("d"))["epoch"]
    assert "of 1 mirrored table" in store.cli("table", "mirrors", owner.path, "--end").stdout
    assert len({first, second, follower.send()["epoch"]}) == 3


def test_monitoring_ends_with_a_table_or_its_bucket(store, owner):
    mirror = Reports(store, owner.name)
    mirror.send(table("d"), iceberg(owner), table("never-copied", "failed", copied=False))
    store.cli("table", "remove", f"{owner.path}/n/i", "--purge", "--yes")
    store.cli("rm", "-r", "--force", f"{owner.path}/d/")
    wait_for(lambda: list(states(store, owner.path)) == ["never-copied"], "dropped tables are forgotten")
    mirror.send(table("d", "stopped"))
    assert list(states(store, owner.path)) == ["never-copied"]
    store.s3().create_bucket(Bucket="again")
    Reports(store, "again").send(table("t", "stopped", copied=False))
    store.s3().delete_bucket(Bucket="again")
    store.s3().create_bucket(Bucket="again")
    assert not states(store, "it/again")


def test_bad_reports_are_refused_and_texts_stay_text(store, owner):
    mirror = Reports(store, owner.name)
    for bad in table("d", "soon"), table("d", format=""), table("x" * 2_000), table("a\0b"):
        assert mirror.refusal(bad) == (400, "InvalidArgument")
    assert mirror.refusal(*[table("d")] * 501) == mirror.refusal(run="") == (400, "InvalidArgument")
    assert Reports(store, "no-such-bucket").refusal(table("d")) == Reports(store, "_audit-log").refusal(table("d")) == (404, "NoSuchBucket")
    odd = '"}\n\x1b[2J\\' + "é" * 5_000
    mirror.send(table("d", "stopped", source=odd, lagMs=2**64 - 1, error=dict.fromkeys(ERROR, odd)), host=odd, intervalMs=2**64 - 1)
    shown = listed(store, owner.path)["d"]
    assert odd.startswith(shown["error"]["message"]) and len(shown["source"].encode()) == 1_000
    for command in ("info", f"{owner.path}/d"), ("mirrors", owner.path):
        assert '"}\\n\\u{1b}[2J' in store.cli("table", *command).stdout
    wait_for(lambda: len(series(store, owner.name)) == 2, "the table has its series")
    assert all(line.split()[-1].isdigit() for line in series(store, owner.name))
    store.cli("table", "mirrors", owner.path, "--end")


def test_many_tables_give_pages_and_few_series(own_store):
    store = own_store(n_drives=1)
    store.s3().create_bucket(Bucket="many")
    mirror = Reports(store, "many")
    for start in range(0, 20_000, 500):
        mirror.send(*(table(f"t{n:05}", "stopped" if n == 19_999 else "copying", copied=False) for n in range(start, start + 500)))
    (refused,) = mirror.send(table("t00000", "copying", copied=False), table("one-more", "copying", copied=False))["refused"]
    assert refused["folder"] == "one-more" and "at most 20000 tables" in refused["reason"]
    assert len(listed(store)) == 20_000 and list(listed(store, "it", "--stale")) == ["t19999"]
    wait_for(lambda: metric(store, "lakeport_mirrored_tables") == 20_000, "the node has read them all")
    assert len(series(store, "many")) == 100 and "many/t19999" in str(series(store, "many"))


def test_a_restart_keeps_the_records_and_a_killed_process_is_gone(own_store):
    store = own_store(n_drives=1)
    mirror = DeltaMirror(store)
    with mirror.following():
        mirror.wait("current")
        store.kill()
        store.start()
        assert states(store)["t"] != "gone"
        mirror.wait("current")
    mirror.wait("gone")
    store.restart()
    assert states(store) == {"t": "gone"}
    (command,) = re.findall(r"`(lakeport .+ --end)`", store.cli("table", "mirrors", "it").stdout)
    with mirror.following():
        mirror.wait("current")
    paste(store, command)
    assert not states(store)


def test_every_node_knows_a_mirror_and_a_new_leader_finds_it_gone(tmp_path):
    with closing(Cluster(tmp_path, n_drives=1)) as cluster:
        first = cluster.start().nodes[0]
        owner = Owner(first, ROWS).share()
        mirrors = [Reports(node, owner.name) for node in cluster.nodes]
        epochs = {one.send(table("d"), run="one", intervalMs=1_000)["epoch"] for one in mirrors}
        assert len(epochs) == 1 and all(states(node) == {"d": "current"} for node in cluster.nodes)
        (control,) = (group for group in first.cli_json("admin", "cluster", "groups", "it") if group["group"] == "control")
        leader = next(node for node in cluster.nodes if node.number() == control["leader"])
        mirrors[0].send(run="one", intervalMs=1_000)
        leader.kill()
        for node in cluster.living():
            wait_for(lambda node=node: problems(node), "every node's health has it", 120)
        survivor = cluster.living()[0]
        wait_for(lambda: recorded(owner, survivor) == {"d": ("stale", "MirrorGone")}, "the share follows")
        mirrors[cluster.nodes.index(survivor)].send(run="one")
        wait_for(lambda: not recorded(owner, survivor) and not any(map(problems, cluster.living())), "a heartbeat clears it")


def test_a_former_primary_forgets_its_mirrors(own_store):
    primary, standby = own_store(n_drives=1), own_store(n_drives=1)
    owner = Owner(primary, ROWS).share()
    Reports(primary, owner.name).send(table("d"), exiting=True)
    add_standby(primary, standby)
    wait_for(lambda: recorded(owner) == {"d": ("stale", "MirrorGone")}, "the share follows")
    wait_current(primary)
    assert Reports(standby, owner.name).refusal(table("d")) == (403, "ReadOnlyStandby")
    replication(primary, "switchover", "other", "--yes")
    Reports(standby, owner.name).send(table("d"))
    assert (states(primary), states(standby)) == ({}, {"d": "current"})
    wait_for(lambda: not problems(primary) and not recorded(owner, standby), "neither site has a fault")
