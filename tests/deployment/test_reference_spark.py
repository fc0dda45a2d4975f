"""Spark 4.1 at its defaults, as a partner of the reference deployment, behind a proxy that replaces its `User-Agent`."""

import json
import textwrap

import pytest
import test_reference
from harness.reference import OFFSITE, PRIVATE_CA
from test_reference import ORDERS, reader, sent_bytes, shop

pytestmark = [pytest.mark.release_only, *test_reference.pytestmark, test_reference.needs_spark]
site = test_reference.site
UNITY = "Delta-Sharing-Unity-Catalog-Databricks-Auth/1.0"
FORMATS, EVENTS = ("parquet", "delta"), "feed.s.events"
BACKUPS = 's3://copies/backups --endpoint https://s3.example.net --access-key $OFFSITE_ACCESS_KEY --secret-file - <<< $OFFSITE_SECRET_KEY'
WRITER = """
import pyarrow
from deltalake import DeltaTable, write_deltalake
options = {"endpoint_url": "https://lake.example.net", "region": "us-east-1", "access_key_id": "admin",
           "secret_access_key": open("root-password").read().strip()}
def append(ids):
    rows = pyarrow.table({"id": ids, "region": [["eu", "us"][n % 2] for n in ids], "part": [n % 20 for n in ids]})
    write_deltalake("s3://events/t", rows, mode="append", partition_by="part", storage_options=options)
"""


def write(site, code):
    site.ops.run('python3 -c "$CODE"', PRIVATE_CA | {"CODE": WRITER + textwrap.dedent(code)})


def test_the_owner_learns_of_a_slow_spark(site):
    before = sum(sent_bytes(site))
    with reader(site, "spark_at_defaults") as read:
        assert read(ORDERS) == shop(site)[ORDERS]
    rows = map(json.loads, site.ops.run("lakeport share activity here/sales --recipient acme --table orders --json").splitlines())
    print(row := next(rows), "nodes sent", sum(sent_bytes(site)) - before)
    assert "vectored.io.enabled=false" in row["advice"]
    assert row["bytes"] < 100_000 * row["reads"]


def back_up(site):
    site.ops.run(f"""openssl rand -hex 32 > backup.key
                    lakeport admin backup configure here --key-file backup.key --every off {BACKUPS}
                    lakeport admin backup create here""", OFFSITE)


def restore(site):
    for node in site.nodes:
        site.kill(node)
    for node in site.nodes:
        node.run("lakeport admin backup survey /mnt/d{1...4} > survey.json")
    for node in site.nodes:
        node.run(f"""set -a && . /etc/lakeport/lakeport.env
                    lakeport admin backup restore {BACKUPS} /mnt/d{{1...4}} --key-file ../ops/backup.key \\
                      --survey ../node*/survey.json --overwrite-metadata --yes
                    chown -R lakeport: /mnt/d? /var/lib/lakeport""", OFFSITE)
    for node in site.nodes[1:]:
        node.run("systemctl restart lakeport")
    site.restart(site.nodes[0])
    site.ops.run("lakeport admin backup confirm node1 --yes")


def test_a_stream_gets_every_row_once_or_an_error(site):
    site.terminate_tls(f"http-request set-header User-Agent {UNITY}")
    site.ops.run("lakeport mb here/events")
    write(site, "append(range(20)); append(range(20, 40))")
    site.ops.run("""lakeport share create here/feed s events:delta:events:t --history on \\
                      --row-filter "region = 'eu' OR region = current_recipient('other')"
                    lakeport recipient create here/globex --share feed --property other=us
                    lakeport recipient token create here/globex --output globex.share && scp globex.share partner:""")
    with reader(site, "spark_stream", "globex.share") as read:
        received = {form: read(f"{EVENTS} {form} 2") for form in FORMATS}
        assert [len(ids) for ids in received.values()] == [14, 14], received
        expected = {form: sorted({*ids, *range(0, 44, 2)}) for form, ids in received.items()}
        site.ops.run("lakeport recipient update here/globex --property other=none")
        write(site, """
            table = DeltaTable("s3://events/t", storage_options=options)
            table.optimize.compact()
            assert len(table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)) == 40""")
        back_up(site)
        write(site, "append(range(40, 44))")
        assert {form: sorted(received[form] + read(f"{EVENTS} {form} 99")) for form in FORMATS} == expected
        records = site.ops.run("lakeport share activity here/feed --records --json").splitlines()
        assert {json.loads(line).get("userAgent") for line in records} == {UNITY}
        restore(site)
        write(site, "append([50]); append([52])")
        for form in FORMATS:
            assert sorted(read(f"{EVENTS} {form}-new 99")) == [*range(0, 40, 2), 50, 52]
            assert "checkpoint" in read(f"{EVENTS} {form} 99"), "it holds rows that the restore has undone"
