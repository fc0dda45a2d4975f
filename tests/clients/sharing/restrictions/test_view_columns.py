"""A view that swaps the names of columns, on every route. DuckDB runs its query for the expected rows."""

import io
import json
from typing import Any

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness.rule_owner import Owner, counted
from harness.rule_readers import Reader, oracle, rows_of

# By the view's names. `secret` is also the name of a column that it withholds.
SOURCES = {"secret": "part", "id": "other", "other": "id", "place": "home"}
SELECT = ", ".join(f"{source} AS {name}" for name, source in SOURCES.items())


def rows(first: int) -> pa.Table:
    return pa.Table.from_pylist([{"id": n, "other": 1000 - n, "part": f"p{n % 2}", "secret": f"MKsecret{n:05}", "home": {"city": f"c{n}"}}
                                 for n in range(first, first + 10)])


def share_view(owner: Owner, name: str, sources: dict[str, str], where: str = "") -> None:
    fields = {field["name"]: field for field in json.loads(owner.iceberg().schema().model_dump_json())["fields"]}
    schema = {"type": "struct", "schema-id": 0, "fields": [fields[source] | {"name": new} for new, source in sources.items()]}
    query = {"type": "sql", "dialect": "spark", "sql": f"SELECT {', '.join(sources.values())} FROM i {where}"}
    version = {"version-id": 1, "timestamp-ms": 1, "schema-id": 0, "summary": {}, "default-namespace": ["n"], "representations": [query]}
    body = {"name": name, "schema": schema, "view-version": version, "properties": {}}
    owner.catalog._session.post(owner.catalog.url("namespaces/n/views"), json=body).raise_for_status()
    owner.update("--add", f"s:{name}:iceberg:{owner.name}:n:{name}", "--history", "on", "--exempt", "on")


def download(files: list[Any]) -> pa.Table:
    return pa.concat_tables(pq.read_table(io.BytesIO(requests.get(file["url"], timeout=60).content)) for file in files)


def check_statistics_and_hints(reader: Reader) -> None:
    for file in reader.lines("v"):
        stats, content = json.loads(file["stats"]), download([file]).to_pydict()
        assert list(content) == list(SOURCES) and set(stats["minValues"]) == set(SOURCES)
        for name in "id", "other", "secret":
            assert (stats["minValues"][name], stats["maxValues"][name]) == (min(content[name]), max(content[name]))
    operands = [{"op": "column", "name": "id", "valueType": "long"}, {"op": "literal", "value": "950", "valueType": "long"}]
    for hints in {"predicateHints": ["other >= 100"]}, {"jsonPredicateHints": json.dumps({"op": "lessThan", "children": operands})}:
        assert sorted(download(reader.lines("v", **hints))["other"].to_pylist()) == list(range(100, 110))
    assert set(download(reader.lines("v", predicateHints=["secret = 'p1'"]))["secret"].to_pylist()) == {"p1"}
    assert len(reader.lines("v", predicateHints=["part = 'none'"])) == len(reader.lines("v"))
    scan = reader.iceberg("v").scan(row_filter="id < 950")
    assert (len(list(scan.plan_files())), scan.to_arrow().num_rows) == (2, 10)


@pytest.mark.parametrize("where", ["", pytest.param("WHERE secret > 'MKsecret00002' AND id <> 5", marks=pytest.mark.ci)])
def test_swapped_names_on_every_route(own_store: Any, where: str) -> None:
    owner = Owner(own_store(n_drives=1), rows(0), partition="part").share_history()
    share_view(owner, "v", SOURCES, where)
    reader = owner.recipient()
    owner.append(rows(100))
    expected = oracle(pa.concat_tables([rows(0), rows(100)]), f"SELECT {SELECT} FROM (FROM source {where})")
    assert reader.rows("v") == reader.duckdb("v") == reader.polars("v") == expected
    assert list(reader.pandas("v")[0]) == reader.iceberg("v").scan().to_arrow().column_names == list(SOURCES)
    assert rows_of(pq.read_table(io.BytesIO(reader.ask("v", "download?format=parquet").content))) == expected
    assert reader.ask("v", "download?format=csv").content.decode("utf-8-sig").splitlines()[0].replace('"', "") == ",".join(SOURCES)
    assert '"place"' in reader.ask("v", "sample").text and not reader.markers("v")
    assert where or counted(owner.store, "lakeport_sharing_spliced_files_total") > 0
    check_statistics_and_hints(reader)

    version, added = delta_sharing.get_table_version(reader.url("v")), expected[:10]
    assert rows_of(download(reader.lines("v", "add", startingVersion=version))) == added
    owner.delete("id >= 100")
    for is_delta in False, True:
        changes = delta_sharing.load_table_changes_as_pandas(reader.url("v"), starting_version=version, use_delta_format=is_delta)
        for kind in "insert", "delete":
            assert changes[changes["_change_type"] == kind].sort_values("id")[list(SOURCES)].to_dict("records") == added


@pytest.mark.parametrize("where", ["", "WHERE id > 2"])
def test_views_that_differ_only_in_names_or_order_have_their_own_files(own_store: Any, where: str) -> None:
    owner, same = Owner(own_store(n_drives=1), rows(0)).share(), {name: name for name in rows(0).column_names}
    reader = owner.recipient()
    swapped = {{"id": "other", "other": "id"}.get(name, name): name for name in same}
    for view, sources in {"same": same, "swapped": swapped, "reversed": dict(reversed(same.items()))}.items():
        share_view(owner, view, sources, where)
        expected = rows(0)[3 if where else 0:].select(list(sources.values())).rename_columns(list(sources))
        assert reader.rows(view) == rows_of(expected)
        assert download(reader.lines(view)).column_names == list(sources)


def test_masks_exclusions_and_filters_name_the_columns_of_the_table(own_store: Any) -> None:
    owner = Owner(own_store(n_drives=1), rows(0)).share()
    share_view(owner, "v", {"note": "secret", "region": "part", "id": "other", "place": "home"}, "WHERE id < 2 OR id = 7")
    owner.update("--table", "s/v", "--mask", "secret=constant:x", "--exclude-columns", "home", "--row-filter", "id > 5")
    reader = owner.recipient()
    assert reader.rows("v") == [{"note": "x", "region": "p1", "id": 993}] and not reader.markers("v")
    assert [mask["column"] for mask in reader.ask("v", "details").json()["masks"]] == ["note"]
