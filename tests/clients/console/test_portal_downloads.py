"""What the portal tells a recipient of masks and descriptions, and its downloads."""

import csv
import datetime as dt
import io
import json
import time
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import rows_of
from harness.store import Store

ROWS = pa.table({
    "id": [-(2**63), 2, 3],
    "tenant": list("aab"),
    "note": ['=1+1,"ü"\n' + "x" * 2_000, None, "withheld"],
    "price": pa.array([Decimal("-12345678901234567890.10"), None, None], pa.decimal128(30, 2)),
    "ratio": [0.1 + 0.2, None, None],
    "seen": [dt.datetime(2024, 5, 17, 1, 2, 3, 456789, dt.UTC)] * 3,
    "born": [dt.date(1990, 5, 8)] * 3,
    "home": [{"tags": ["a, b", None], "zip": 1}] * 3,
    "salary": [1, 2, 3],
})
OPTIONS = ("--row-filter", "tenant = current_recipient('tenant')", "--exclude-columns", "salary",
           "--mask", "born=year", "--mask", "home.zip=null", "--mask", "salary=hash")


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("store"), n_drives=1).start()
    yield started
    started.close()


def download(reader, table, kind):
    response = reader.ask(table, f"download?format={kind}")
    assert response.ok, response.text
    if kind == "parquet":
        return pq.read_table(io.BytesIO(response.content))
    return list(csv.DictReader(io.StringIO(response.content.decode("utf-8-sig"), newline="")))


@pytest.mark.ci
def test_a_download_has_exactly_the_rows_of_its_recipient(store):
    owner = Owner(store, ROWS, "tenant").share(*OPTIONS, "--publish", "manual")
    owner.append(ROWS)
    reader, nobody, lacking = owner.recipient("r", "tenant=a"), owner.recipient("n", "tenant=z"), owner.recipient("l")
    masked = {"born": dt.date(1990, 1, 1), "home": {"tags": ["a, b", None], "zip": None}}
    expected = [row | masked for row in ROWS.drop_columns("salary").to_pylist()[:2]]
    for table in TABLES:
        assert rows_of(download(reader, table, "parquet")) == expected
        first, second = download(reader, table, "csv")
        assert json.loads(first.pop("home")) == masked["home"] and second["note"] == second["price"] == ""
        assert first == {"id": str(-(2**63)), "tenant": "a", "note": "'" + expected[0]["note"], "price": "-12345678901234567890.10",
                         "ratio": "0.30000000000000004", "seen": "2024-05-17T01:02:03.456789Z", "born": "1990-01-01"}
        assert download(nobody, table, "parquet").shape == (0, 8) and download(nobody, table, "csv") == []
        assert lacking.ask(table, "download?format=csv").status_code == 403
        assert reader.ask(table, "download?format=xlsx").status_code == 400
    records = store.cli_json("admin", "audit", "search", "it", "--recipient", f"{owner.name}-r")
    sizes = [record["bytes"] for record in records if record.get("detail", "").endswith("rows=2")]
    usage = requests.get(f"{store.endpoint}/_delta-sharing/portal/api/usage", headers={"Authorization": f"Bearer {reader.token}"})
    assert len(sizes) == 4 and sum(table["bytes"] for table in usage.json()["tables"]) == sum(sizes) > 0


def test_a_download_has_no_formula_under_any_list_separator(store):
    notes = [f"a{end}{gap}{start}1+1" for end in ";\t|\r\n" for gap in ("", " ", '"') for start in "=+-@"] + ["a,=1", "a, -5"]
    rows = pa.table({"id": range(len(notes)), "x;=1+1": notes, "list": [[note] for note in notes], "loss": [-1.5] * len(notes)})
    text = Owner(store, rows).share().recipient().ask("d", "download?format=csv").content.decode("utf-8-sig")
    for separator in ",;\t|":
        cells = [cell for row in csv.reader(io.StringIO(text, newline=""), delimiter=separator) for cell in row]
        assert {cell for cell in cells if cell.lstrip().startswith(tuple("=+-@"))} == ({"-1.5"} if separator == "," else set())
    assert [row[1].replace("'", "") for row in csv.reader(io.StringIO(text, newline=""))] == ["x;=1+1", *notes]


def test_a_download_is_whole_or_refused_and_keeps_to_rate_limits(store):
    owner = Owner(store, pa.table({"id": range(1_000_001), "text": ["x" * 70] * 1_000_001})).share()
    reader = owner.recipient()
    assert "limit is 1000000 rows" in reader.ask("d", "download?format=parquet").json()["message"]
    owner.update("--row-filter", "id > 0")
    assert "limit is 64 MiB" in reader.ask("d", "download?format=csv").json()["message"]
    assert download(reader, "d", "parquet").num_rows == 1_000_000
    owner.update("--row-filter", "id < 10000")
    store.cli("recipient", "update", f"{owner.path}-r", "--max-bytes-per-second", "100000")
    began = time.monotonic()
    assert len(download(reader, "d", "csv")) == 10_000 and time.monotonic() - began > 3


def test_the_portal_shows_masks_and_descriptions_and_saves_files(store, tab, tmp_path):
    owner = Owner(store, ROWS).share(*OPTIONS)
    reader = owner.recipient("r", "tenant=a")
    owner.iceberg().update_schema().update_column("born", doc="Date of <b>birth</b>").update_column("salary", doc="Yearly").commit()
    for text, shown in ("Staff by Salary", False), ("Staff of each tenant", True):
        owner.iceberg().transaction().set_properties(comment=text).commit_transaction()
        details = reader.ask("i", "details").text
        assert (text in details) == shown and "alary" not in details and "Yearly" not in details
    portal = tab(f"{store.endpoint}/_delta-sharing/portal")
    # As a server answers that listens beyond loopback without TLS.
    portal.page.route("**/api/account", lambda route: route.fulfill(json=route.fetch().json() | {"vendsCredentials": False}))
    portal.page.goto(portal.url)
    portal.upload("Choose file", reader.profile)
    portal.check("portal-descriptions", "Staff of each tenant")
    portal.follow("s.i")
    portal.see("born (rounded down to the year), home.zip (always empty)")
    portal.choose("Client", "DuckDB")
    portal.check("portal-plain-http", "does not send over plain HTTP")
    for title, text in ("Columns", "Date of <b>birth</b>"), ("Sample rows", "born (masked)"), ("Download", "as one file"):
        portal.follow(title)
        portal.check(f"portal-masked-{title}", text)
    for name, kind in ("CSV", "csv"), ("Parquet", "parquet"):
        file = portal.download(f"Download {name}", tmp_path)
        assert file.name == f"i.{kind}" and file.read_bytes() == reader.ask("i", f"download?format={kind}").content
