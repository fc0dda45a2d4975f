"""Each alert goes from its fault, through the commands of its runbook, to silence, in a real Prometheus."""

import contextlib
import http.client
import os
import re
import secrets
import shlex
import shutil
import socket
import subprocess
import time
from urllib.parse import urlsplit

import pyarrow as pa
import pytest
import requests
import yaml
from botocore.exceptions import ClientError
from deltalake import write_deltalake
from harness import prometheus
from harness.balancer import Authority
from harness.gauges import metric
from harness.mirrors import DeltaMirror
from harness.movable_clock import MovableClock
from harness.programs import PROGRAMS
from harness.receiver import Receiver
from harness.rule_owner import Owner
from harness.runbooks import Runbook
from harness.sites import add_standby, replication, wait_current
from harness.store import Store, free_port, mount, unmount, wait_for
from harness.volumes import MIB, volumes

pytestmark = pytest.mark.needs("prometheus")

# Alerts that no test can provoke, each with the reason.
UNPROVOKED = {}
PROVOKED = set()
ROWS = pa.table({"id": [1, 2], "phone": ["555-0101", "555-0102"]})
SHARDED = 300_000


def provokes(*names):
    """Declares the alerts of a test. The fixture `watch` fails it unless each of them has fired and then ended."""
    PROVOKED.update(names)
    return pytest.mark.parametrize("expected", [set(names)], ids=[""])


class Alerts:
    def __init__(self, store, server, cleared):
        self.store, self.server, self.cleared, self.fired = store, server, cleared, set()

    def fires(self, name, during=lambda: None, within=60, **labels):
        """Returns the alert's runbook. `during` keeps the fault going."""
        found = []

        def is_firing():
            during()
            found[:] = self.server.firing(name, **labels)
            return found

        wait_for(is_firing, f"{name} fires", within)
        self.fired.add(name)
        return Runbook(self.store, found[0])

    def are_silent(self, *names):
        """Also an absent series silences an alert, so every node must have been scraped since."""
        for name in names:
            self.server.wait_silent(name, within=90)
        since = time.time()
        wait_for(lambda: self.server.query(f"min(up) == 1 and min(timestamp(up)) > {since + 1}"), "the nodes are scraped again")
        for name in names:
            self.server.wait_silent(name, within=90)
        self.cleared.update(self.fired.intersection(names))


@pytest.fixture
def watch(expected, request):
    """Returns the alerts of a store, from a new Prometheus unless one is given."""
    cleared, watched, n_failed = set(), [], request.session.testsfailed
    with contextlib.ExitStack() as stack:

        def start(store, server=None):
            watched.append(store)
            return Alerts(store, server or stack.enter_context(prometheus.watch(store)), cleared)

        yield start
    # A test that was skipped or has failed is not reported twice.
    assert cleared == expected or not watched or request.session.testsfailed > n_failed


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A store of four drives and its Prometheus, for the tests that repair what they break."""
    store = Store(tmp_path_factory.mktemp("alerts"))
    with contextlib.closing(store), prometheus.watch(store.start()) as server:
        store.s3().create_bucket(Bucket="data")
        yield store, server


def put(store, key="k", size=SHARDED):
    """Returns whether the write succeeded."""
    with contextlib.suppress(ClientError):
        return store.s3().put_object(Bucket="data", Key=key, Body=os.urandom(size))


def scrape(store):
    return store.get("/_lakeport/metrics")[1]


def reasons(store):
    return "\n".join(store.health()["reasons"])


def backup_key(folder):
    (folder / "backup.key").write_text(secrets.token_hex(32))
    return folder / "backup.key"


def query_of(store, share, table):
    """The URL and the headers of a recipient's query."""
    profile = store.cli_json("share", "token", "create", f"it/{share}")[0]["profile"]
    return f"{profile['endpoint']}/shares/{share}/schemas/s/tables/{table}/query", {"Authorization": f"Bearer {profile['bearerToken']}"}


@pytest.mark.ci
def test_every_alert_is_provoked_or_has_a_reason():
    names = [rule["alert"] for rule in yaml.safe_load(prometheus.RULES.read_text())["groups"][0]["rules"]]
    assert sorted(names) == sorted([*PROVOKED, *UNPROVOKED])


# Drives


@pytest.mark.ci
@provokes("LakeportDriveFailed")
def test_an_unmounted_drive_is_replaced(site, watch):
    store, alerts = site[0], watch(*site)
    drive = store.drives[3]
    assert put(store) and not alerts.server.alerts("LakeportDriveFailed")
    unmount(drive)
    runbook = alerts.fires("LakeportDriveFailed", path=str(drive), instance=f"127.0.0.1:{store.port}")
    old = runbook.labels["drive"]
    assert f"{drive} of 127.0.0.1:{store.port}" in runbook.summary and "not found" in runbook.output("drive info")
    assert not alerts.server.query(f'lakeport_drive_free_bytes{{drive="{old}"}}')

    # 2+2 on four drives leaves no drive to rebuild on.
    wait_for(lambda: "can't be rebuilt automatically" in str(store.health()["notices"]), "nobody is told to wait")
    assert f"`lakeport admin drive replace ALIAS {old}`" in reasons(store)
    assert put(store, "degraded")
    healed = store.cli("admin", "heal", "it", "--wait", check=False)
    assert healed.returncode != 0 and "State: failed" in healed.stdout and "could not be checked or rebuilt" in healed.stderr
    wait_for(lambda: "! heal is unfinished" in store.cli("admin", "info", "it").stdout, "the unfinished heal is reported")

    runbook.run("drive replace")
    alerts.are_silent("LakeportDriveFailed")
    assert old not in scrape(store) and scrape(store).count("lakeport_drive_state{") == 4


@pytest.mark.long(40)
@provokes("LakeportDriveFailed", "LakeportDrainStuck")
def test_a_stuck_drain_is_cancelled_and_a_failed_drive_is_given_up(make_store, watch):
    store = make_store(env={"LAKEPORT_TIMER_SPEEDUP": "10"}).start()
    alerts, drive = watch(store), store.drives[3]
    drive_id = store.drive_rows()[str(drive)]["id"]
    store.cli("admin", "drive", "drain", "it", drive_id, "--force", "--yes")
    runbook = alerts.fires("LakeportDrainStuck")
    assert "! " in runbook.output("cluster info")
    runbook.run("drive keep", drive_id=drive_id)
    alerts.are_silent("LakeportDrainStuck")

    (store.home / "spare").mkdir()
    store.cli("admin", "drive", "add", "it", "1", str(store.home / "spare"))
    store.cli("admin", "config", "set", "it", "rebuild.after", "5s")
    unmount(drive)
    store.wait_drive(drive, "failed")
    # An automatic rebuild does not decide what becomes of the drive.
    assert metric(store, f'lakeport_drive_state{{drive="{drive_id}",path="{drive}"}}') == 0 and drive_id in scrape(store)
    alerts.fires("LakeportDriveFailed", drive=drive_id).run("drive lost")
    alerts.are_silent("LakeportDriveFailed")


TWO_DRIVES = "LakeportNoFailureMargin", "LakeportMetadataCopyLost", "LakeportClusterUnhealthy", "LakeportWritesRefused", "LakeportS3Errors"


@pytest.mark.long(40)
@provokes(*TWO_DRIVES)
def test_two_of_four_drives_go_and_return(site, watch):
    store, alerts = site[0], watch(*site)
    alerts.are_silent(*TWO_DRIVES)
    for drive in store.drives[:2]:
        unmount(drive)
    try:
        for name in TWO_DRIVES:
            runbook = alerts.fires(name, during=lambda: put(store))
            assert str(store.drives[0]) in runbook.output("drive list" if "drive list" in str(runbook.commands) else "cluster health")
    finally:
        for drive in store.drives[:2]:
            mount(drive)
    alerts.are_silent(*TWO_DRIVES)
    assert put(store)


@pytest.mark.long(30)
@provokes("LakeportObjectsLost")
def test_a_lost_object_is_deleted(make_store, watch):
    store = make_store().start()
    store.s3().create_bucket(Bucket="data")
    store.cli("admin", "recovery-window", "set", "it/data", "1d")
    assert put(store, "lost")
    store.terminate()
    for drive in store.drives[:3]:
        for segment in (drive / "lakeport/data").glob("segment.*"):
            segment.unlink()
    alerts = watch(store.start())
    runbook = alerts.fires("LakeportObjectsLost")
    assert store.cli_json("admin", "heal", "it", "--wait", check=False)[0]["state"] == "failed"
    assert "lost" in runbook.output("backup check")
    store.s3().delete_object(Bucket="data", Key="lost")
    runbook.run("erase", bucket="data", key="lost")
    alerts.are_silent("LakeportObjectsLost")


@pytest.mark.long(70)
@provokes("LakeportDeletedDataFillsDrives", "LakeportDriveNearlyFull")
def test_a_drive_fills_with_uploads_and_with_other_files(make_store, watch, tmp_path):
    store = make_store(n_drives=1, env={"LAKEPORT_TIMER_SPEEDUP": "10"})
    with volumes(tmp_path, on_disk=False) as memory, contextlib.closing(store):
        memory.give_to([store], 512)
        alerts, s3, drive = watch(store.start()), store.s3(), store.drives[0]
        s3.create_bucket(Bucket="data")
        memory.fill(drive, leave=MIB)
        runbook = alerts.fires("LakeportDriveNearlyFull", path=str(drive))
        assert f"{drive} of 127.0.0.1" in runbook.summary and runbook.run("usage").stdout
        memory.empty(drive)
        alerts.are_silent("LakeportDriveNearlyFull")
        assert not alerts.server.alerts("LakeportNoFailureMargin")

        upload = {"Bucket": "data", "Key": "k"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        for number in range(1, 100):
            s3.upload_part(**upload, PartNumber=number, Body=bytes(8 * MIB))
            if metric(store, "lakeport_drive_free_bytes") < metric(store, "lakeport_drive_used_bytes") / 5:
                break
        runbook = alerts.fires("LakeportDeletedDataFillsDrives", holder="uploads")
        assert "uploads" in runbook.output("usage").lower()
        store.cli("admin", "config", "set", "it", "garbage.grace", "1m", "--yes")
        s3.abort_multipart_upload(**upload)
        alerts.are_silent("LakeportDeletedDataFillsDrives")


@pytest.mark.long(50)
@provokes("LakeportMetadataSlow", "LakeportOverloaded")
def test_a_drive_that_stalls_under_load(make_store, watch, tmp_path):
    store = make_store(n_drives=1, args=["--cpus", "2"])
    with volumes(tmp_path, on_disk=True) as disks, contextlib.closing(store), contextlib.ExitStack() as connections:
        disks.give_to([store], 512)
        alerts = watch(store.start())
        store.s3().create_bucket(Bucket="data")
        url = urlsplit(store.s3(signature_version="s3v4").generate_presigned_url("put_object", {"Bucket": "data", "Key": "k"}))

        def stall(n_uploads, seconds):
            disks.freeze(store.drives[0])
            for _ in range(n_uploads):
                connection = connections.enter_context(contextlib.closing(http.client.HTTPConnection("127.0.0.1", store.port)))
                connection.request("PUT", f"{url.path}?{url.query}", b"x")
                time.sleep(seconds / n_uploads)
            disks.thaw()
            connections.close()

        alerts.fires("LakeportMetadataSlow", during=lambda: stall(1, 0.5))
        # A stall of less than 5 s does not count as overload.
        alerts.fires("LakeportOverloaded", during=lambda: stall(400, 9))
        alerts.are_silent("LakeportMetadataSlow", "LakeportOverloaded")


# Backups and clocks


@pytest.mark.ci
@provokes("LakeportBackupFailed")
def test_a_failed_backup_shows_until_one_succeeds(site, watch, tmp_path):
    store, alerts = site[0], watch(*site)
    folder = tmp_path / "backups"
    folder.mkdir()
    store.cli("admin", "backup", "configure", "it", str(folder), "--key-file", str(backup_key(tmp_path)), "--every", "off")
    shutil.rmtree(folder)
    assert store.cli("admin", "backup", "create", "it", check=False).returncode != 0
    runbook = alerts.fires("LakeportBackupFailed")
    assert "! the latest metadata backup failed" in store.cli("admin", "info", "it").stdout
    assert store.health()["cluster_ok"] and str(folder) not in reasons(store) and str(folder) in runbook.output("backup status")
    folder.mkdir()
    runbook.run("backup create")
    alerts.are_silent("LakeportBackupFailed")
    assert "backup" not in reasons(store)


@pytest.mark.long(20)
@provokes("LakeportClockPaused", "LakeportBackupOld")
def test_three_days_pass_without_a_backup(make_store, watch, tmp_path):
    store = make_store(n_drives=1)
    clock = MovableClock(store)
    alerts = watch(store.start())
    assert not alerts.server.alerts()
    clock.move(days=3)
    alerts.fires("LakeportClockPaused").run("clock confirm")
    runbook = alerts.fires("LakeportBackupOld")
    assert "configure" in runbook.output("backup status")
    (tmp_path / "backups").mkdir()
    runbook.run("backup configure", location=tmp_path / "backups", key_file=backup_key(tmp_path))
    runbook.run("backup create")
    alerts.are_silent("LakeportClockPaused", "LakeportBackupOld")


# Sharing


@pytest.mark.long(30)
@provokes("LakeportSharedTableClosed", "LakeportSharedTableStale")
def test_a_masked_column_is_renamed(site, watch):
    store, alerts = site[0], watch(*site)
    for name, options in ("LakeportSharedTableClosed", []), ("LakeportSharedTableStale", ["--publish", "manual"]):
        owner = Owner(store, ROWS)
        store.cli("share", "create", owner.path, "s", f"i:iceberg:{owner.name}:n:i", "--mask", "phone=last:4", *options)
        url, headers = query_of(store, owner.name, "i")
        with owner.iceberg().update_schema() as update:
            update.rename_column("phone", "mobile")
        runbook = alerts.fires(name, share=owner.name)
        if "--notice" in str(runbook.commands):
            runbook.run("--notice", text="Back within the hour")
        for command in re.findall(r"(?m)^ +lakeport (share .+)", runbook.output("share info")):
            store.cli(*shlex.split(command), "--yes")
        alerts.are_silent(name)
        if options:
            store.cli("share", "publish", owner.path)
        assert "mobile" in requests.post(url, json={}, headers=headers).text


@pytest.mark.long(70)
@provokes("LakeportMirrorBehind", "LakeportMirrorGone")
def test_a_mirror_fails_and_is_then_killed(site, watch):
    alerts, mirror = watch(*site), DeltaMirror(site[0])
    with mirror.following():
        mirror.wait("current")
        mirror.break_source()
        assert f"{mirror.name}/t: " in alerts.fires("LakeportMirrorBehind").output("--stale")
        mirror.repair_source()
        alerts.are_silent("LakeportMirrorBehind")
    runbook = alerts.fires("LakeportMirrorGone")
    assert socket.gethostname() in runbook.output("--stale")
    runbook.run("--end", bucket=mirror.name, folder="t")
    alerts.are_silent("LakeportMirrorGone")


@pytest.mark.long(20)
@provokes("LakeportTokensExpiring")
def test_an_expiring_token_is_rotated(site, watch):
    store, alerts = site[0], watch(*site)
    store.cli("recipient", "create", "it/acme")
    store.cli("recipient", "token", "create", "it/acme", "--expires", "2d")
    runbook = alerts.fires("LakeportTokensExpiring")
    assert "acme" in runbook.output("recipient list")
    runbook.run("token rotate", recipient="acme")
    alerts.are_silent("LakeportTokensExpiring")


@pytest.mark.long(30)
@provokes("LakeportShareSlow")
def test_a_slow_client(site, watch):
    store, alerts = site[0], watch(*site)
    owner = Owner(store, ROWS).share()
    url, headers = query_of(store, owner.name, "d")
    assert requests.post(url, json={}, headers=headers).ok

    def query_slowly():
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", store.port)) as connection:
            connection.request("POST", urlsplit(url).path, b"{", headers | {"Content-Length": "2", "Content-Type": "application/json"})
            time.sleep(6)
            connection.send(b"}")
            assert connection.getresponse().read()

    query_slowly()
    assert "d" in alerts.fires("LakeportShareSlow", share=owner.name).run("share activity").stdout
    alerts.are_silent("LakeportShareSlow")


MISSING_KEY = "LakeportMasterKeyMissing", "LakeportShareFailing", "LakeportShareErrors"


@pytest.mark.long(30)
@provokes(*MISSING_KEY)
def test_a_share_fails_without_its_master_key(make_store, watch, tmp_path):
    key_file = tmp_path / "keys"
    store = make_store(n_drives=1, args=["--kms-key-file", str(key_file)]).start()
    store.s3().create_bucket(Bucket="data")
    rules = [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]
    store.s3().put_bucket_encryption(Bucket="data", ServerSideEncryptionConfiguration={"Rules": rules})
    write_deltalake("s3://data/t", ROWS, storage_options=store.storage_options())
    store.cli("share", "create", "it/sales", "s", "t:delta:data:t")
    url, headers = query_of(store, "sales", "t")
    store.kill()
    key_file.rename(tmp_path / "saved")
    alerts = watch(store.start())

    def query():
        return requests.post(url, json={}, headers=headers)

    assert "missing" in alerts.fires("LakeportMasterKeyMissing").output("kms list")
    assert "master key" in alerts.fires("LakeportShareFailing", during=query, share="sales", kind="query").output("cluster health")
    runbook = alerts.fires("LakeportShareErrors", during=query, share="sales")
    assert "sales" in runbook.run("audit search").stdout and runbook.run("share doctor", check=False).returncode != 0
    (tmp_path / "saved").rename(key_file)
    alerts.are_silent(*MISSING_KEY)
    assert query().ok


@pytest.mark.long(30)
@pytest.mark.needs("vault")
@provokes("LakeportKmsUnavailable")
def test_a_revoked_vault_token_is_replaced(make_store, watch, tmp_path):
    address, token_file = f"127.0.0.1:{free_port()}", tmp_path / "token"
    command = [PROGRAMS / "vault", "server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root", f"-dev-listen-address={address}"]

    def post(path, **body):
        with contextlib.suppress(requests.ConnectionError):
            return requests.post(f"http://{address}/v1/{path}", json=body, headers={"X-Vault-Token": "root"}, timeout=20)

    def issue_token():
        token_file.write_text(post("auth/token/create-orphan", policies=["transit"], period="6s").json()["auth"]["client_token"])

    env = {"HOME": str(tmp_path), "PATH": os.environ["PATH"]}
    with subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.STDOUT) as vault:
        try:
            wait_for(lambda: post("sys/mounts/transit", type="transit"), "Vault is up")
            assert post("sys/policies/acl/transit", policy='path "transit/*" {capabilities = ["create", "read", "update", "list"]}')
            issue_token()
            options = {"args": ["--kms-vault-url", f"http://{address}"], "env": {"LAKEPORT_KMS_VAULT_TOKEN_FILE": str(token_file)}}
            alerts = watch(make_store(n_drives=1, **options).start())
            assert post("auth/token/revoke", token=token_file.read_text())
            alerts.fires("LakeportKmsUnavailable")
            issue_token()
            alerts.are_silent("LakeportKmsUnavailable")
        finally:
            vault.kill()


@pytest.mark.long(15)
@provokes("LakeportTableNearLimit")
def test_a_table_near_a_limit_is_dropped(site, watch):
    store, alerts = site[0], watch(*site)
    owner = Owner(store, ROWS)
    for _ in range(2):
        owner.iceberg().append(ROWS, snapshot_properties={"note": "x" * (17 * MIB)})
    # The scheduled check comes only every five minutes.
    store.cli("table", "maintenance", "status", owner.path)
    assert "of the limit" in alerts.fires("LakeportTableNearLimit").output("maintenance status", warehouse=owner.name)
    owner.catalog.drop_table("n.i")
    alerts.are_silent("LakeportTableNearLimit")


# Replicas, events and the audit log


@pytest.mark.long(60)
@provokes("LakeportReplicationBehind", "LakeportStandbyStale", "LakeportReplicaDiverged")
def test_the_sites_lose_each_other(make_store, watch):
    primary, standby = make_store(n_drives=1).start(), make_store(n_drives=1).start()
    primary.s3().create_bucket(Bucket="data")
    add_standby(primary, standby)
    wait_current(primary)
    standby.cli("admin", "config", "set", "it", "replication.standby_timeout", "5s")
    # A standby has the users of its primary.
    alerts = watch(primary)
    config = prometheus.configuration(primary, is_scaled=True)
    config["scrape_configs"][0]["static_configs"] = [{"targets": [f"127.0.0.1:{standby.port}"]}]
    drive, snapshot = primary.drives[0], primary.home / "snapshot"
    with prometheus.start(standby.home / "prometheus", config, is_scaled=True) as server:
        standby_alerts = watch(standby, server)
        primary.kill()
        subprocess.run(["cp", "-a", "--sparse=always", drive, snapshot], check=True)
        assert "standby" in standby_alerts.fires("LakeportStandbyStale").output("replication status")
        primary.start()
        standby_alerts.are_silent("LakeportStandbyStale")

        assert put(primary, "lost", 1)
        wait_current(primary)
        primary.kill()
        shutil.rmtree(drive)
        snapshot.rename(drive)
        primary.start()
        standby_alerts.fires("LakeportReplicaDiverged")
        runbook = alerts.fires("LakeportReplicaDiverged", replica="other")
        assert "data/lost" in runbook.output("--dry-run")
        runbook.run("--discard-changes")
        alerts.are_silent("LakeportReplicaDiverged", "LakeportReplicationBehind")
        standby_alerts.are_silent("LakeportReplicaDiverged")

    standby.kill()
    runbook = alerts.fires("LakeportReplicationBehind", during=lambda: put(primary, size=1), replica="other")
    assert "failing" in runbook.output("replication status")
    runbook.run("replication remove")
    alerts.are_silent("LakeportReplicationBehind")
    assert 'replica="other"' not in scrape(primary) and "other" not in replication(primary, "status").stdout


@pytest.mark.long(40)
@provokes("LakeportAuditRecordsDropped")
def test_records_expire_before_their_sink_takes_them(make_store, watch):
    store = make_store(n_drives=1).start()
    alerts = watch(store)
    with contextlib.closing(Receiver()) as receiver, requests.Session() as session:
        store.cli("admin", "config", "set", "it", "audit.max_size", "64KiB", "--yes")
        store.cli("admin", "audit", "webhook", "set", "it", receiver.url)
        denied = f"{store.endpoint}/data/{'k' * 900}"
        runbook = alerts.fires("LakeportAuditRecordsDropped", during=lambda: [session.get(denied) for _ in range(20)])
        assert runbook.labels["sink"] in runbook.output("audit status")
        store.cli("admin", "config", "set", "it", "audit.max_size", "1GiB")
        alerts.are_silent("LakeportAuditRecordsDropped")


# Nodes


@pytest.mark.long(60)
@provokes("LakeportWebhookFailing", "LakeportNodeNotScraped", "LakeportNodeDown")
def test_a_cluster_changes_its_leader_and_loses_a_node(make_cluster, watch, tmp_path):
    cluster = make_cluster(n_nodes=3, n_drives=1).start()
    first, second, third = cluster.nodes
    config = prometheus.configuration(first, is_scaled=True)
    config["scrape_configs"][0]["static_configs"][0]["targets"].remove(f"127.0.0.1:{third.port}")
    config["global"] = {"external_labels": {"runbooks_page": "https://wiki.example.net/runbooks"}}
    home = tmp_path / "prometheus"
    with prometheus.start(home, config, is_scaled=True) as server, contextlib.closing(Receiver()) as receiver:
        alerts = watch(first, server)
        runbook = alerts.fires("LakeportNodeNotScraped")
        [alert] = server.firing("LakeportNodeNotScraped")
        assert alert["annotations"]["runbook_url"] == "https://wiki.example.net/runbooks#lakeportnodenotscraped"
        config["scrape_configs"] = yaml.safe_load(runbook.run("prometheus generate").stdout)["scrape_configs"]
        config["scrape_configs"][0]["scrape_interval"] = "1s"
        (home / "prometheus.yml").write_text(yaml.safe_dump(config))
        assert requests.post(f"{server.url}/-/reload").ok
        alerts.are_silent("LakeportNodeNotScraped")

        first.cli("admin", "config", "set", "it", "rebalance", "off")
        cluster.give_leadership(first)
        first.cli("admin", "webhook", "add", "it/jobs", receiver.url, "--shares")
        receiver.status = 500
        Owner(first, ROWS).share()
        runbook = alerts.fires("LakeportWebhookFailing", webhook="jobs")
        of_leader = r"(?m)^lakeport_(webhook_failing|space_bytes|retained_bytes|recovery_window_bytes|positions_stuck|raft_term)\b"
        assert re.search(of_leader, scrape(first))
        cluster.give_leadership(second)
        assert not re.search(of_leader, scrape(first))
        wait_for(lambda: metric(second, "lakeport_webhook_failing") == 1, "the new leader reports it")
        assert "500" in runbook.output("webhook list")
        with contextlib.closing(Receiver()) as working:
            runbook.run("webhook add", url=working.url)
            alerts.are_silent("LakeportWebhookFailing")
        first.cli("admin", "webhook", "remove", "it/jobs", "--yes")
        wait_for(lambda: not any('webhook="jobs"' in scrape(node) for node in cluster.nodes), "its counters end too")

        third.kill()
        runbook = alerts.fires("LakeportNodeDown", instance=f"127.0.0.1:{third.port}")
        wait_for(lambda: "is down" in runbook.output("cluster info"), "the command names it")
        third.start()
        alerts.are_silent("LakeportNodeDown")


@pytest.mark.long(30)
@provokes("LakeportJobFailing", "LakeportJobRestarted")
def test_a_job_panics_for_a_while(make_store, watch):
    alerts = watch(make_store(n_drives=1, env={"LAKEPORT_PANIC_JOBS": ",".join(["suggestions"] * 6)}).start())
    assert "suggestions" in alerts.fires("LakeportJobFailing").output("cluster health")
    assert alerts.fires("LakeportJobRestarted").labels["name"] == "suggestions"
    alerts.are_silent("LakeportJobFailing", "LakeportJobRestarted")


@pytest.mark.long(20)
@provokes("LakeportNearLimit", "LakeportPublicListenerFull")
def test_the_limits_of_connections_are_raised(make_store, watch):
    port = free_port()

    def limits(n):
        return ["--public-address", f"127.0.0.1:{port}", "--max-connections", str(n), "--public-max-connections", str(n)]

    store = make_store(n_drives=1, args=limits(100)).start()
    alerts = watch(store)

    def connect(stack):
        for target in [store.port, port] * 85:
            stack.enter_context(socket.create_connection(("127.0.0.1", target)))

    with contextlib.ExitStack() as stack:
        connect(stack)
        alerts.fires("LakeportNearLimit")
        alerts.fires("LakeportPublicListenerFull", instance=f"127.0.0.1:{store.port}")
        store.args = limits(200)
        store.restart()
        connect(stack)
        alerts.are_silent("LakeportNearLimit", "LakeportPublicListenerFull")


CERTIFICATES = "LakeportCertificateExpiring", "LakeportPublicCertificateExpiring"


@pytest.mark.long(90)
@provokes(*CERTIFICATES, "LakeportPublicCertificateUnchecked")
def test_certificates_are_renewed_and_the_endpoint_is_reached(make_store, watch, tmp_path, monkeypatch):
    authority, port = Authority(tmp_path / "ca"), free_port()
    folders = tmp_path / "certs", tmp_path / "public"
    for folder in folders:
        authority.issue(folder)
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
    args = ["--certs-dir", str(folders[0]), "--public-address", f"127.0.0.1:{port}", "--public-certs-dir", str(folders[1])]
    store = make_store(n_drives=1, scheme="https", args=args).start()
    alerts = watch(store)
    store.cli("admin", "config", "set", "it", "delta_sharing.endpoint", f"https://localhost:{free_port()}")
    alerts.fires("LakeportPublicCertificateUnchecked").run("config set", host_port=f"127.0.0.1:{port}")
    alerts.are_silent("LakeportPublicCertificateUnchecked")

    alerts.fires("LakeportCertificateExpiring")
    for source in "listener", "endpoint":
        alerts.fires("LakeportPublicCertificateExpiring", source=source)
    for folder in folders:
        authority.issue(folder, days=90)
    alerts.are_silent(*CERTIFICATES)
