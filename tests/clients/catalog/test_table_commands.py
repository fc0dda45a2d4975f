"""`table list`, `info`, `history` and `preview` treat both formats alike, and show a user only the tables that the user may use."""

import datetime as dt
import json
import re

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness.delta_fixture import put_vector
from harness.rule_owner import Owner
from harness.store import wait_for
from model.server import RootClient, checked

ROWS = pa.table({"id": [1, 2, 3], "Email": ["a@example.com", "b@example.com", None]})
NESTED = pa.table({"who": [{"email": "c@example.com"}], "tags": pa.array([[("k", 1)]], pa.map_(pa.string(), pa.int64())),
                   "stops": [[{"city": "Lisbon"}]]})
COUNTS = "rowsAdded", "rowsRemoved", "filesAdded", "filesRemoved"


class Lake(Owner):
    """The warehouse `lake` has the Iceberg table n.i, and the Delta table n.d, which lies in the bucket `files`."""

    def __init__(self, store):
        super().__init__(store, ROWS, name="lake")
        store.s3().create_bucket(Bucket="files")
        self.location = self.write("d", ROWS)
        self.register("n/d", self.location)

    def write(self, folder, rows):
        write_deltalake(f"s3://files/{folder}", rows, storage_options=self.store.storage_options())
        return f"s3://files/{folder}"

    def register(self, name, location):
        self.store.cli("table", "register", f"it/lake/{name}", "--location", location)

    def user(self, name, *statements, grants=()):
        """Creates a user, and an alias of the same name."""
        policy = []
        if statements:
            (file := self.store.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
            self.store.cli("admin", "policy", "create", "it", name, str(file))
            policy = ["--policy", name]
        self.store.cli("admin", "user", "create", "it", name, *policy)
        key = self.store.cli_json("admin", "key", "create", "it", name)[0]
        self.store.cli("alias", "set", name, self.store.endpoint, key["accessKey"], key["secretKey"])
        for target in grants:
            self.store.cli("table", "grant", f"it/lake/{target}", name, "read")

    def listed(self, *words):
        return {"/".join([one["bucket"], *one["path"]]): one for one in self.unique(*words)}

    def unique(self, *words):
        found = self.store.cli_json("table", "list", *words)
        assert len({one["location"] for one in found}) == len(found), found
        return found

    def history(self, path, *options):
        return self.store.cli_json("table", "history", path, *options)


@pytest.fixture
def lake(own_store):
    return Lake(own_store(n_drives=1))


def statement(effect, actions, *resources, **conditions):
    return {"Effect": effect, "Action": actions, "Resource": list(resources)} | ({"Condition": conditions} if conditions else {})


def operations(commits):
    return [(int(commit["version"]), commit["operation"]) for commit in commits]


def counts(commits):
    return [tuple(commit.get(name) for name in COUNTS) for commit in commits]


@pytest.mark.ci
def test_an_analyst_finds_and_reads_two_tables_and_nothing_else(lake):
    store = lake.store
    lake.catalog.create_namespace("hr")
    for name in "n.secret", "hr.salaries":
        lake.catalog.create_table(name, ROWS.schema)
    lake.register("n/hidden", lake.write("hidden", ROWS))
    lake.append(ROWS)
    lake.delete("id = 2")
    lake.user("analyst", grants=["n/i", "n/d"])

    granted = {"lake/n/d", "lake/n/i"}
    assert set(lake.listed("it")) == granted | {"lake/n/secret", "lake/hr/salaries", "lake/n/hidden", "lake/d"}
    for words in ["analyst"], ["analyst/lake"], ["analyst/lake/n"], ["analyst", "--column", "email"], ["analyst", "--name", "*"]:
        assert set(lake.listed(*words)) == granted, words
    assert set(lake.listed("analyst/files")) == {"lake/n/d"} and not lake.listed("analyst", "--name", "secret")

    delta_files = pa.table(lake.delta().get_add_actions())["size_bytes"].to_pylist()
    iceberg_files = lake.iceberg().inspect.files()["file_size_in_bytes"].to_pylist()
    listed = lake.listed("analyst/lake/n", "--long")
    for name, kind, location, sizes in [("d", "delta", lake.location, delta_files),
                                        ("i", "iceberg", lake.iceberg().location(), iceberg_files)]:
        path, wanted = f"analyst/lake/n/{name}", {"location": location, "rows": 4, "files": len(sizes), "bytes": sum(sizes)}
        (info,), item = store.cli_json("table", "info", path), listed[f"lake/n/{name}"]
        assert {key: info[key] for key in wanted} == {key: item[key] for key in wanted} == wanted
        assert (info["format"], info["catalogId"], info["updatedAt"]) == (kind, item["id"], item["updatedAt"])
        assert (item["type"], item["namespace"], item["name"]) == (kind, ["n"], name)
        assert sorted(row[0] for row in store.cli_json("table", "preview", path)[0]["rows"]) == ["1", "1", "3", "3"]
        assert sum(one["rowsAdded"] - one["rowsRemoved"] for one in lake.history(path)) == 4
    search = "admin", "audit", "search", "it", "--source", "lake/n/d"
    wait_for(lambda: any(one.get("principal") == "analyst" for one in store.cli_json(*search)), "the preview is recorded")

    # A refusal does not tell whether the table exists, or where it is.
    for verb in "info", "history", "preview":
        refusals = {name: store.cli("table", verb, f"analyst/lake/n/{name}", check=False) for name in ("secret", "hidden", "missing")}
        assert {done.returncode for done in refusals.values()} == {4}
        assert len({done.stderr.replace(name, "NAME") for name, done in refusals.items()}) == 1, refusals
    assert [store.cli("table", "list", f"analyst/lake/{name}", check=False).returncode for name in ("hr", "missing")] == [4, 4]


def test_policies_limit_the_list(lake):
    for folder in "team/a", "team/b", "other/c":
        lake.write(folder, ROWS)
    lake.catalog.create_table("n.salaries", ROWS.schema)
    everything = statement("Allow", ["s3:*", "s3tables:*"], "*")
    of_s3, bucket = statement("Allow", ["s3:GetObject", "s3:ListBucket"], "arn:aws:s3:::files*"), "arn:aws:s3:::files"
    folders, entries = {"files/team/a", "files/team/b", "files/other/c"}, {"lake/n/d", "lake/n/i", "lake/n/salaries"}

    def deny(action, name):
        return statement("Deny", action, "arn:aws:s3tables:::bucket/lake/table/*", StringEquals={"s3tables:tableName": name})

    for name, statements, grants, wanted in [
        ("nothing", [], [], set()),
        ("lister", [statement("Allow", ["s3:List*", "s3tables:List*"], "*")], [], set()),
        ("namespace", [], ["n"], entries),
        ("namespace-deny", [deny("s3tables:*", "salaries")], ["n"], entries - {"lake/n/salaries"}),
        # Whoever reads a registered table only over S3 still finds it as a folder.
        ("objects", [of_s3], [], folders | {"files/d"}),
        ("objects-deny", [of_s3, statement("Deny", "s3:GetObject", f"{bucket}/team/b/*")], [],
         {"files/team/a", "files/other/c", "files/d"}),
        ("objects-deny-data", [of_s3, deny("s3tables:GetTableData", "d")], [], folders),
        ("objects-deny-table", [of_s3, deny("s3tables:GetTable", "d")], [], folders),
        ("prefix", [statement("Allow", "s3:GetObject", f"{bucket}/team/*"),
                    statement("Allow", "s3:ListBucket", bucket, StringLike={"s3:prefix": "team/*"})], [], {"files/team/a", "files/team/b"}),
        ("everything-deny", [everything, deny("s3tables:*", "d")], [], folders | {"lake/d"} | entries - {"lake/n/d"}),
    ]:
        lake.user(name, *statements, grants=grants)
        found = lake.listed(name, "--long")
        assert set(found) == wanted, name
        assert all("statisticsError" not in one for one in found.values()), found
        # The listed paths work in the other commands.
        for path in sorted(found)[:1]:
            for verb in "info", "history", "preview":
                lake.store.cli("table", verb, f"{name}/{path}")
    assert "table grant" in lake.store.cli("table", "list", "nothing").stderr


def test_find_by_name_and_column(lake):
    store = lake.store
    lake.catalog.create_namespace("n.inner")
    lake.catalog.create_table("n.inner.Über_Trips", NESTED.schema).append(NESTED)
    lake.register("n.inner/trips_2025", lake.write("t", NESTED))
    store.s3().put_object(Bucket="files", Key=f"broken/_delta_log/{0:020}.json", Body=b"{")
    flat, nested = {"lake/n/i", "lake/n/d", "lake/d"}, {"lake/n/inner/Über_Trips", "lake/n/inner/trips_2025"}

    for pattern, wanted in [("TRIPS", nested), ("über*", {"lake/n/inner/Über_Trips"}), ("trips_202?", {"lake/n/inner/trips_2025"}),
                            ("?", flat), ("n.inner.*", nested), ("inner", set()), ("trips_202?5", set())]:
        assert set(lake.listed("it", "--name", pattern)) == wanted, pattern
    for pattern, wanted in [("email", dict.fromkeys(flat, ["Email"]) | dict.fromkeys(nested, ["who.email"])),
                            ("who.*", dict.fromkeys(nested, ["who.email"])), ("CITY", dict.fromkeys(nested, ["stops.city"])),
                            ("mail", {}), ("key", {}), ("element", {})]:
        assert {name: one["columns"] for name, one in lake.listed("it", "--column", pattern).items()} == wanted, pattern
    assert set(lake.listed("it/lake/n")) == {"lake/n/i", "lake/n/d"}
    assert set(lake.listed("it/lake/n", "--name", "trips", "--column", "email")) == nested
    assert set(lake.listed("s3://files")) == {"lake/n/d", "lake/n/inner/trips_2025", "files/broken"}
    assert set(lake.listed("s3://files/t")) == set(lake.listed("it/lake/n.inner/trips_2025")) == {"lake/n/inner/trips_2025"}
    assert not lake.listed("it/files/t", "--name", "other")

    assert "it/files/broken was not searched" in store.cli("table", "list", "it", "--column", "email").stderr
    broken = lake.listed("it", "--long")["files/broken"]
    assert broken["rows"] is None and broken["statisticsError"]
    assert store.cli("table", "list", "it", "--name", "", check=False).returncode == 2


def test_a_search_covers_more_tables_than_a_step_opens(lake):
    s3, client, names = lake.store.s3(), RootClient(lake.store), [f"t{number:02}" for number in range(45)]
    log = s3.get_object(Bucket="files", Key=f"d/_delta_log/{0:020}.json")["Body"].read()
    for folder in "named", "loose":
        for name in names:
            s3.put_object(Bucket="files", Key=f"{folder}/{name}/_delta_log/{0:020}.json", Body=log)
    tables = [{"name": name, "location": f"s3://files/named/{name}"} for name in names]
    checked(client.catalog("POST", "/lake/namespaces/n/register-delta", {"tables": tables}))
    wanted = {f"{parent}/{name}" for parent in ("lake/n", "files/loose") for name in names}
    for path in "it", "s3://files":
        found = lake.listed(path, "--name", "t*", "--column", "id")
        assert set(found) == wanted and {one["rows"] for one in found.values()} == {3}
    assert set(lake.listed("it", "--long")) == set(lake.listed("it")) == wanted | {"lake/n/i", "lake/n/d", "lake/d"}


def test_info_has_one_layout(lake):
    def labels(text):
        return re.findall(r"^(\w[\w ]*):", text, re.MULTILINE)

    iceberg, delta, folder = (lake.store.cli("table", "info", f"it/lake/{path}").stdout for path in ("n/i", "n/d", "d"))
    common = ["Table", "Format", "ID", "Location", "Version", "Updated", "Rows"]
    assert labels(iceberg)[:7] == labels(delta)[:7] == labels(folder)[:7] == common
    assert iceberg.partition("Columns:")[2] == delta.partition("Columns:")[2] != ""
    assert f"Version: {lake.iceberg().current_snapshot().snapshot_id}\n" in iceberg and "Version: 0\n" in delta
    assert "Format: Delta\n" in delta and "Format: Delta, not registered\n" in folder
    for location, text in (lake.location, delta), (lake.iceberg().location(), iceberg):
        assert lake.store.cli("table", "info", location).stdout == text

    schema = lake.iceberg().schema().model_dump_json()
    lake.store.cli("table", "view", "create", "it/lake/n/v", "--schema", schema, "--sql", "spark:SELECT * FROM n.i")
    assert "table view info" in lake.store.cli("table", "info", "it/lake/n/v", check=False).stderr


def test_history_of_a_delta_table(lake):
    path = "it/lake/n/d"
    write_deltalake(lake.delta(), ROWS.slice(0, 1), mode="append")
    lake.delta().delete("id = 2")
    lake.delta().optimize.compact()
    lake.delta().alter.set_table_properties({"delta.logRetentionDuration": "interval 0 seconds"})
    write_deltalake(lake.delta(), ROWS.slice(0, 2), mode="overwrite")

    commits = lake.history(path)
    assert operations(commits) == [(one["version"], one["operation"]) for one in lake.delta().history()]
    assert counts(commits) == [(2, 3, 1, 1), (0, 0, 0, 0), (3, 3, 1, 2), (2, 3, 1, 1), (1, 0, 1, 0), (3, 0, 1, 0)]
    for commit, written in zip(commits, lake.delta().history(), strict=True):
        assert abs(dt.datetime.fromisoformat(commit["committedAt"]).timestamp() - written["timestamp"] / 1e3) < 60
    # The files that these commits remove were added before them.
    assert [lake.history(path, "--limit", str(n)) for n in (1, 3)] == [commits[:1], commits[:3]]
    assert "--limit" in lake.store.cli("table", "history", path, "--limit", "5").stderr
    assert not lake.store.cli("table", "history", path, "--limit", "6").stderr
    assert pages(lake, "d") == [one["version"] for one in commits]

    lake.delta().create_checkpoint()
    lake.store.s3().delete_objects(Bucket="files", Delete={"Objects": [{"Key": f"d/_delta_log/{n:020}.json"} for n in range(3)]})
    assert [one["version"] for one in lake.history(lake.location)] == ["5", "4", "3"]
    # No readable version has the statistics of the files that version 3 removes.
    assert counts(lake.history(path))[2] == (3, None, 1, 2)


def test_history_of_an_iceberg_table(lake):
    path, first = "it/lake/n/i", lake.iceberg().current_snapshot().snapshot_id
    lake.iceberg().manage_snapshots().create_tag(first, "loaded").create_branch(first, "trial").commit()
    lake.iceberg().append(ROWS.slice(0, 1))
    lake.iceberg().delete("id = 2")
    lake.iceberg().append(ROWS, branch="trial")

    commits, snapshots = lake.history(path), lake.iceberg().snapshots()[::-1]
    assert operations(commits) == [(one.snapshot_id, one.summary.operation.value) for one in snapshots]
    assert [dt.datetime.fromisoformat(one["committedAt"]).timestamp() for one in commits] == [one.timestamp_ms // 1000 for one in snapshots]
    assert counts(commits) == [(3, 0, 1, 0), (2, 3, 1, 1), (1, 0, 1, 0), (3, 0, 1, 0)]
    assert [one.get("refs") for one in commits] == [["trial"], ["main"], None, ["loaded"]]
    assert [one.get("outsideMain") for one in commits] == [True, None, None, None]
    assert pages(lake, "i") == [one["version"] for one in commits]
    lake.catalog.create_table("n.empty", ROWS.schema)
    assert lake.history("it/lake/n/empty") == []
    assert lake.store.cli("table", "history", "it/lake/n/missing", check=False).returncode == 5


def test_history_counts_rows_that_are_deleted_without_a_rewrite(lake):
    s3, log = lake.store.s3(), "d/_delta_log/{:020}.json"
    first = map(json.loads, s3.get_object(Bucket="files", Key=log.format(0))["Body"].read().splitlines())
    (file,) = [action["add"] for action in first if "add" in action]
    protocol = {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": ["deletionVectors"], "writerFeatures": ["deletionVectors"]}
    for version, positions in (1, [0]), (2, [0, 2]):
        removed = {key: file.get(key) for key in ("path", "dataChange", "deletionVector")}
        file = file | {"deletionVector": put_vector(s3, "files", "d", positions)}
        actions = [{"protocol": protocol}, {"remove": removed}, {"add": file}]
        s3.put_object(Bucket="files", Key=log.format(version), Body="\n".join(map(json.dumps, actions)))
    assert counts(lake.history("it/lake/n/d")) == [(1, 2, 1, 1), (2, 3, 1, 1), (3, 0, 1, 0)]
    assert counts(lake.history("it/lake/n/d", "--limit", "1")) == [(1, 2, 1, 1)]
    assert lake.listed("it/lake/n/d", "--long")["lake/n/d"]["rows"] == 1

    # The summaries of staged snapshots: a deletion vector that replaces another, an equality delete, and none at all.
    current = json.loads(lake.iceberg().current_snapshot().model_dump_json())
    for number, summary in enumerate([{"total-records": "3", "added-position-deletes": "3", "removed-position-deletes": "1"},
                                      {"total-records": "3", "added-equality-deletes": "1"}, {}], 2):
        snapshot = current | {"snapshot-id": number, "parent-snapshot-id": current["snapshot-id"], "sequence-number": number,
                              "summary": {"operation": "delete"} | summary}
        commit = {"requirements": [], "updates": [{"action": "add-snapshot", "snapshot": snapshot}]}
        checked(RootClient(lake.store).catalog("POST", "/lake/namespaces/n/tables/i", commit))
    assert counts(lake.history("it/lake/n/i")) == [(None,) * 4, (0, None, 0, 0), (0, 2, 0, 0), (3, 0, 1, 0)]


def pages(lake, name):
    """The versions of a table, from the admin API's pages of two."""
    client, versions = RootClient(lake.store), []
    query = {"table": {"name": name, "sourceType": "uniform", "warehouse": "lake", "namespace": "n", "table": name}, "limit": 2}
    for wrong in {"limit": 0}, {"limit": 1001}, {"pageToken": "x"}, {"pageToken": "99"}, {"pageToken": "0"}:
        assert client.admin("POST", "/tables/history", query | wrong).status == 400, wrong
    while True:
        page = checked(client.admin("POST", "/tables/history", query)).json()
        assert 0 < len(page["commits"]) <= 2
        versions += [one["version"] for one in page["commits"]]
        if "nextPageToken" not in page:
            return versions
        query["pageToken"] = page["nextPageToken"]
