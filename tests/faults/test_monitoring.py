"""A real Prometheus scrapes four nodes with the configuration, rules and dashboards that we ship."""

import json
import re
import subprocess
from pathlib import Path

import delta_sharing
import pyarrow as pa
import pytest
import requests
import yaml
from deltalake import write_deltalake
from harness import prometheus
from harness.programs import PROGRAMS
from harness.selection import LONG
from harness.store import wait_for

ROOT = Path(__file__).parents[2]
MONITORING = ROOT / "deploy/monitoring"
REMOTE = {"X-Forwarded-For": "192.0.2.7"}
needs_prometheus = pytest.mark.needs("prometheus", "promtool")


def promtool(*words, **options):
    done = subprocess.run([PROGRAMS / "promtool", *words], capture_output=True, text=True, **options)
    assert done.returncode == 0, done.stdout + done.stderr


def share(store, *names):
    """Returns the address of the table in each share."""
    store.s3().create_bucket(Bucket="lake")
    write_deltalake("s3://lake/t", pa.table({"id": [1, 2]}), storage_options=store.storage_options())
    for name in names:
        store.cli("share", "create", f"it/{name}", "s", "t:delta:lake:t")
        (store.home / name).write_text(json.dumps(store.cli_json("share", "token", "create", f"it/{name}")[0]["profile"]))
    return [f"{store.home / name}#{name}.s.t" for name in names]


@pytest.mark.ci
@needs_prometheus
def test_every_rule_has_a_test_and_a_runbook():
    promtool("test", "rules", "alerts_test.yml", cwd=MONITORING)
    tested, metrics = (MONITORING / "alerts_test.yml").read_text(), (ROOT / "docs/operations/metrics.md").read_text()
    for rule in yaml.safe_load((MONITORING / "alerts.yml").read_text())["groups"][0]["rules"]:
        page, anchor = re.fullmatch(r'.*"file:///usr/share/doc/lakeport/(.+)" }}#(\w+)', rule["annotations"]["runbook_url"]).groups()
        assert anchor == rule["alert"].lower()
        assert f"alertname: {rule['alert']}\n" in tested and f"\n## {anchor}\n" in (ROOT / page).read_text().lower()
    for file in [MONITORING / "alerts.yml", *MONITORING.glob("dashboards/*.json")]:
        for name in re.findall(r"\b(?:lakeport|process)_\w+", file.read_text()):
            assert f"`{name.removesuffix('_bucket')}`" in metrics, name


@pytest.mark.ci
def test_remote_scrapes_need_a_credential_that_can_do_nothing_else(make_store):
    store = make_store(n_drives=1, args=["--trusted-proxies", "127.0.0.1"]).start()

    def scrape(token=None, **options):
        headers = REMOTE | ({"Authorization": f"Bearer {token}"} if token else {})
        return requests.get(f"{store.endpoint}/_lakeport/metrics", headers=headers, timeout=60, **options)

    token = yaml.safe_load(store.cli("admin", "prometheus", "generate", "it").stdout)["scrape_configs"][0]["authorization"]["credentials"]
    basic = store.cli_json("admin", "prometheus", "generate", "it", "--basic-auth")[0]["scrapeConfig"]["basic_auth"]
    key, secret = token.split(":")
    assert scrape(token).ok and scrape(auth=(basic["username"], basic["password"])).ok
    assert [scrape(wrong).status_code for wrong in (None, f"{key}:x", secret, "")] == [401] * 4
    assert "prometheus generate" in scrape().text and secret not in store.log()
    store.cli("alias", "set", "scraper", store.endpoint, key, secret)
    assert [store.cli(*words, "scraper", check=False).returncode for words in (["admin", "info"], ["ls"], ["share", "list"])] == [4] * 3

    store.cli("admin", "user", "create", "it", "bob", "--policy", "readwrite")
    bob = store.cli_json("admin", "key", "create", "it", "bob")[0]
    assert scrape(auth=(bob["accessKey"], bob["secretKey"])).status_code == 403
    assert "--user" in store.cli("admin", "prometheus", "generate", "it", "--user", "bob", check=False).stderr
    store.cli("admin", "key", "delete", "it", key)
    assert scrape(token).status_code == 401
    assert 429 in {scrape(f"{store.user}:guess-{n}").status_code for n in range(60)}


def test_shares_and_buckets_are_counted_within_the_limit(make_store):
    store = make_store(n_drives=1, args=["--metrics-max-shares", "2"]).start()
    store.cli("admin", "config", "set", "it", "audit.enabled", "off")
    for table in share(store, "a", "b", "c", "d"):
        assert len(delta_sharing.load_as_pandas(table, use_delta_format=False)) == 2
    profile = json.loads((store.home / "a").read_text())
    for path in "", "/b/schemas", "/invented/schemas":
        requests.get(f"{profile['endpoint']}/shares{path}", headers={"Authorization": f"Bearer {profile['bearerToken']}"}, timeout=60)
    s3 = store.s3()
    s3.create_bucket(Bucket="old")
    s3.put_bucket_versioning(Bucket="old", VersioningConfiguration={"Status": "Enabled"})
    for key, size in ("a", 1), ("a", 20), ("b", 300):
        s3.put_object(Bucket="old", Key=key, Body=b"x" * size)
    s3.delete_object(Bucket="old", Key="b")

    wait_for(lambda: 'bucket="old"' in store.get("/_lakeport/metrics")[1], "the buckets are counted")
    text = store.get("/_lakeport/metrics")[1]
    assert dict(re.findall(r'lakeport_bucket_(\w+){bucket="old"} (\d+)', text)) == {"objects": "1", "versions": "3", "size_bytes": "321"}
    queries = re.findall(r'lakeport_share_request_duration_seconds_count{share="(.*)",kind="query"} (\d+)', text)
    assert dict(queries) == {"a": "1", "b": "1", "other shares": "2"}
    assert re.findall(r'lakeport_share_requests_total{share="(.*?)".*outcome="denied"} (\d+)', text) == [("b", "1")]
    assert re.search(r'lakeport_share_response_bytes_total{share="a",kind="read"} [1-9]', text)
    assert re.findall(r"# HELP (\w+) \S", text) == re.findall(r"# TYPE (\w+)", text)


def dashboard_queries():
    for file in sorted(MONITORING.glob("dashboards/*.json")):
        for panel in json.loads(file.read_text())["panels"]:
            for target in panel["targets"]:
                yield target["expr"].replace("$job", "lakeport").replace("$share", ".*").replace("$__rate_interval", "1m")


@needs_prometheus
def test_dashboards_have_data_and_a_killed_node_fires_its_alert(make_cluster):
    nodes = make_cluster(n_nodes=4, n_drives=1).start().nodes
    first, victim = nodes[0], nodes[-1]
    [table] = share(first, "sales")
    with prometheus.watch(first, is_scaled=not LONG) as server:
        query = server.query
        empty = set(dashboard_queries())

        def all_have_data():
            first.s3().put_object(Bucket="lake", Key="load", Body=b"x" * 100_000)
            delta_sharing.load_as_pandas(table, use_delta_format=False)
            empty.difference_update([expression for expression in empty if query(expression)])
            return not empty

        try:
            wait_for(all_have_data, "every query has data", 90)
        finally:
            assert not empty
        wait_for(lambda: len(query("up == 1")) == 4, "all nodes are scraped")
        assert not query('ALERTS{severity="critical",alertstate="firing"}')
        promtool("check", "metrics", input=first.get("/_lakeport/metrics")[1])
        victim.kill()
        alert = f'ALERTS{{alertname="LakeportNodeDown",alertstate="firing",instance="127.0.0.1:{victim.port}"}}'
        wait_for(lambda: query(alert), "the alert fires within a minute", 60)
