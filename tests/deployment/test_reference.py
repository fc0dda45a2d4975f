"""The reference deployment, as partners and the owner's engines use it. TPCH_SCALE=8 adds tables of 2 GB."""

import json
import os
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import duckdb
import pytest
from harness.reference import HERE, PRIVATE_CA, Deployment
from harness.reference.hosts import PARTNER_ADDRESS
from harness.reference.reader import digest
from harness.store import wait_for

pytestmark = [pytest.mark.release_only, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]
SPARK = {name: os.environ.get(name, "") for name in ("LAKEPORT_SPARK_JARS", "SPARK_HOME", "JAVA_HOME", "PYTHONPATH")}
needs_spark = pytest.mark.skipif(not SPARK["LAKEPORT_SPARK_JARS"], reason="needs SPARK4_JARS")
AT_HOLDER, AT_OTHER = (f'lakeport_sharing_bytes_sent_total{{at="{at}"}}' for at in ("holder", "other"))
CLIENTS = ["pandas", "pyiceberg", pytest.param("spark", marks=needs_spark)]
ORDERS, CUSTOMER = "sales.shop.orders o_orderkey o_comment", "sales.shop.customer c_custkey c_phone"
MASKED = "regexp_replace(left(c_phone, -4), '[0-9]', 'n', 'g') || right(c_phone, 4)"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    site = Deployment(tmp_path_factory.mktemp("site"))
    try:
        site.printed = site.set_up()
        (site.ops.home / "page.log").write_text(site.printed)
        yield site
    finally:
        site.close()
        for pattern in ("node*/d?", "offsite/data", "ops/tpch"):
            for folder in site.ops.home.parent.glob(pattern):
                shutil.rmtree(folder)


def oracle(source, key, text):
    return list(duckdb.sql(f"SELECT {', '.join(digest(key, text))} FROM {source}").fetchone())


def shop(site):
    orders = f"'{site.ops.home}/orders.parquet'"
    # The page appends the first row again.
    return {ORDERS: oracle(f"(FROM {orders} UNION ALL (FROM {orders} LIMIT 1))", "o_orderkey", "o_comment"),
            CUSTOMER: oracle(f"'{site.ops.home}/customer.parquet'", "c_custkey", MASKED)}


@contextmanager
def reader(site, client, profile="acme.share"):
    def read(request):
        print(request, file=process.stdin, flush=True)
        return json.loads(next(line for line in process.stdout if line.startswith("result ")).removeprefix("result "))

    command = f"python3 {HERE}/reader.py {client} {profile}"
    with site.partner.spawn(command, SPARK, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield read


def query(site, expression):
    response = site.ops.run('curl -s localhost:9090/api/v1/query --data-urlencode "query=$QUERY" || true', {"QUERY": expression})
    return [float(one["value"][1]) for one in json.loads(response)["data"]["result"]] if response.startswith("{") else []


def test_the_doctor_reads_by_both_protocols_and_finds_nothing_else(site):
    assert re.search(r"exposure.*it serves only recipients", site.printed)
    assert site.printed.count("vended credentials read the manifest list, a manifest, a data file") == 2
    assert "a rewritten data file work" in site.printed


def test_the_partner_reaches_one_port_and_the_balancer_one(site):
    assert re.findall(r":(\d+) ", site.dmz.run("ss -Hltun")) == ["443"]
    probe = "for port in 9000 9001 9010 9443; do if timeout 1 bash -c \": </dev/tcp/10.0.0.11/$port\"; then echo $port; fi; done"
    assert [host.run(probe).split() for host in (site.partner, site.dmz, site.ops)] == [[], ["9443"], ["9000", "9001", "9010", "9443"]]


def test_the_dmz_has_no_key_and_passes_the_nodes_certificate_on(site):
    assert site.dmz.run("grep -rl 'PRIVATE KEY' /etc/haproxy --exclude-dir=.upper --exclude-dir=.work . || true") == ""
    served = site.partner.run("openssl s_client -connect share.example.com:443 2>/dev/null | openssl x509")
    assert served == (site.ops.home / "share.crt").read_text()
    assert re.search(r"holders.*file URLs can name their holders", site.printed)


def test_every_staff_credential_is_refused_outside(site):
    inside = PRIVATE_CA | {"PYTHONPATH": str(HERE.parent), "AWS_CA_BUNDLE": "ca.crt"}
    held = site.ops.run("""python3 - <<EOF
import boto3, json, lake, staff
url, root = "https://lake.example.net", ("admin", open("root-password").read().strip())
staff.publish(boto3.client("s3", endpoint_url=url, aws_access_key_id=root[0], aws_secret_access_key=root[1]))
engine = staff.credentials(url, *lake.catalog.properties["credential"].split(":"))
vended = lake.catalog.load_table("shop.orders").io.properties
vended = [vended[f"s3.{name}"] for name in ("access-key-id", "secret-access-key", "session-token")]
print(json.dumps([staff.credentials(url, *root), engine, engine | {"session": vended}]))
EOF""", inside).splitlines()[-1]

    def statuses(host, endpoint, one, env):
        return json.loads(host.run(f'python3 -P {HERE.parent}/staff.py {endpoint} open/file <<< "$HELD"', env | {"HELD": json.dumps(one)}))

    assert set(statuses(site.ops, "https://node1.lake.example.net:9000", json.loads(held)[0], inside).values()) == {200}
    for one in json.loads(held):
        found = statuses(site.partner, "https://share.example.com", one, {})
        assert found == dict.fromkeys(found, 403)


def test_a_client_cannot_claim_an_allowed_address(site):
    request = ("curl -s -o /dev/null -w '%{http_code}' -H \"Authorization: Bearer $(jq -r .bearerToken acme.share)\" "
               "https://share.example.com/_delta-sharing/v1/shares -H 'X-Forwarded-For: ")
    assert site.partner.run(f"{request}192.0.2.1'") == "200"
    # This client is even one of the trusted proxies.
    assert site.ops.run(f"{request}{PARTNER_ADDRESS}'") == "403"


def test_prometheus_sees_all_nodes_and_that_downloads_reach_their_holders(site):
    with reader(site, "pandas") as read:
        assert read(ORDERS) == shop(site)[ORDERS]
    wait_for(lambda: query(site, "sum(up)") == [4], "all nodes are scraped")
    wait_for(lambda: query(site, f"sum({AT_HOLDER}) > 0"), "the download is scraped", 90)


def test_the_copy_in_s3_is_complete(site):
    site.ops.run("lakeport admin replication verify here offsite")
    assert "everything is encrypted" in site.ops.run("lakeport admin replication status here")


def sent_bytes(site):
    """By each node's interface."""
    return [int(node.run("awk '/eth0:/ { print $10 }' /proc/net/dev")) for node in site.nodes]


def read_across_a_crash(site, read, expected, client):
    """Kills the node that sends the most while the client reads. Only pandas may fail, and only in the read that is cut."""
    before, results = sent_bytes(site), []
    with ThreadPoolExecutor(1) as pool:
        def kill():
            def sent():
                return [now - then for now, then in zip(sent_bytes(site), before, strict=True)]

            wait_for(lambda: max(sent()) > 2_000_000, "the download has started", 300)
            _, node = max(zip(sent(), site.nodes, strict=True), key=lambda pair: pair[0])
            site.kill(node)
            return node

        killed = pool.submit(kill)
        while not killed.done():
            results += [(request, read(request)) for request in expected]
    try:
        failed = [result for request, result in results if result != expected[request]]
        print(f"{client}: {len(failed)} of {len(results)} reads failed across the crash of {killed.result().name}")
        assert len(failed) <= (client == "pandas") and all(isinstance(error, str) for error in failed), failed
        assert {request: read(request) for request in expected} == expected
        appended = site.ops.run(f"""python3 - <<EOF
import pyarrow
from lake import catalog
rows = pyarrow.table({{"id": [1, 2, 3]}})
table = catalog.create_table("shop.t{time.time_ns()}", rows.schema)
table.append(rows)
print(table.io.properties["s3.endpoint"], table.scan().to_arrow()["id"].to_pylist())
EOF""", PRIVATE_CA)
        assert appended.splitlines()[-1] == "https://lake.example.net/ [1, 2, 3]"
    finally:
        site.restart(killed.result())


@pytest.mark.parametrize("client", CLIENTS)
def test_partners_read_and_engines_append_while_a_node_is_killed(site, client):
    expected = shop(site)
    site.wait_for_holder_hosts()
    with reader(site, client) as read:
        at_holder, at_other = site.metric(AT_HOLDER), site.metric(AT_OTHER)
        assert {request: read(request) for request in expected} == expected
        # Iceberg clients read through the S3 API, at any node.
        assert (site.metric(AT_HOLDER) != at_holder, site.metric(AT_OTHER)) == (client != "pyiceberg", at_other)
        read_across_a_crash(site, read, expected, client)


@needs_spark
def test_iceberg_java_outlives_its_first_access_token(site):
    site.ops.run("""lakeport admin config set here delta_sharing.oauth_token_expiry 1m
                    lakeport recipient token create here/acme --type oauth --output oauth.share && scp oauth.share partner:""")
    with reader(site, "spark_iceberg", "oauth.share") as read:
        assert read(ORDERS) == shop(site)[ORDERS]
        # The token's lifetime is what is tested.
        time.sleep(61)
        assert read(CUSTOMER) == shop(site)[CUSTOMER]


@pytest.fixture(scope="module")
def tpch(site):
    if not os.environ.get("TPCH_SCALE"):
        pytest.skip("needs TPCH_SCALE")
    site.load_tpch(int(os.environ["TPCH_SCALE"]))
    print(site.ops.run("du -m --total tpch/*/*"))
    site.ops.run("""lakeport share update here/sales --add tpch:here/lake/tpch/lineitem --add tpch:here/lake/tpch/part
                    lakeport share update here/sales --add tpch:here/lake/tpch/customer --mask c_phone=last:4""")
    return site.ops.home / "tpch"


@pytest.mark.parametrize("client", CLIENTS)
def test_large_tables_are_read_while_a_node_is_killed(site, tpch, client):
    # pandas loads all columns of a table.
    table, key, text = ("part", "p_partkey", "p_type") if client == "pandas" else ("lineitem", "l_partkey", "l_shipmode")
    expected = {f"sales.tpch.{table} {key} {text}": oracle(f"'{tpch}/{table}/*.parquet'", key, text),
                "sales.tpch.customer c_custkey c_phone": oracle(f"'{tpch}/customer/*.parquet'", "c_custkey", MASKED)}
    with reader(site, client) as read:
        assert read(CUSTOMER) == shop(site)[CUSTOMER]
        read_across_a_crash(site, read, expected, client)


def test_an_alert_precedes_the_expiry_of_the_public_certificate(site):
    wait_for(lambda: query(site, 'ALERTS{alertname="LakeportPublicCertificateExpiring"}'), "the alert is pending", 240)


def test_the_balancer_can_terminate_tls_instead(site):
    """It is the last test, because it leaves the balancer so."""
    site.terminate_tls()
    with reader(site, "pandas") as read:
        assert {request: read(request) for request in shop(site)} == shop(site)
