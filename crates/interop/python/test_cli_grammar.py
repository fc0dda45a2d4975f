"""Tables are named by their paths, and the common verbs work everywhere."""

import delta_sharing
import pyarrow as pa
from rule_owner import Owner


def test_paths_verbs_and_profile_files(own_store, tmp_path):
    store = own_store(n_drives=1)
    owner = Owner(store, pa.table({"id": [1, 2]}))
    (tmp_path / "twin.csv").write_text("id\n7\n")
    # A Delta table whose path reads like the name of the Iceberg table.
    iceberg, delta, twin = f"{owner.path}/n/i", f"{owner.path}/d", f"s3://{owner.name}/n/i"
    store.cli("table", "import", str(tmp_path / "twin.csv"), twin)
    store.cli("table", "checkpoint", twin)

    def listed(path):
        return [(table["type"], "/".join(table["path"])) for table in store.cli_json("table", "list", path)]

    assert listed("it") == listed(owner.path) == [("iceberg", "n/i"), ("delta", "d"), ("delta", "n/i")]
    assert listed(f"s3://{owner.name}/n") == [("delta", "n/i")] and listed(delta) == [("delta", "d")]
    assert [table["name"] for table in store.cli_json("table", "list", f"{owner.path}/n")] == ["i"]
    assert [store.cli_json("table", "preview", path, "--rows", "1")[0]["rows"] for path in (iceberg, twin)] == [[["1"]], [["7"]]]
    assert "Rows: 2" in store.cli("table", "info", delta).stdout and "metadata" in store.cli_json("table", "info", iceberg)[0]
    for verb in "info", "list":
        assert store.cli("table", verb, f"{owner.path}/n/missing", check=False).returncode == 5

    store.cli("share", "create", "it/all", "a", iceberg)
    store.cli("share", "update", "it/all", "--add", f"a:{delta}", "--add", f"b:{twin}")
    assert "not in the store of the share" in store.cli("share", "create", "it/x", "a", "there/w/n/t", check=False).stderr
    create, profile = ("share", "token", "create", "it/all", "--output"), tmp_path / "all.share"
    for wrong in tmp_path, tmp_path / "missing/all.share":
        assert store.cli(*create, str(wrong), check=False).returncode
    assert not store.cli_json("share", "token", "ls", "it/all")
    profile.touch(0o644)
    assert "dapi" not in store.cli(*create, str(profile), "--json").stdout and profile.stat().st_mode & 0o777 == 0o600
    assert [list(delta_sharing.load_as_pandas(f"{profile}#all.{name}").id) for name in ("a.i", "a.d", "b.i")] == [[1, 2], [1, 2], [7]]

    store.cli("alias", "set", "other", store.endpoint, store.user, store.password)
    assert "LAKEPORT_ALIAS" in store.cli("table", "info", twin, check=False).stderr
    store.env["LAKEPORT_ALIAS"] = "other"
    assert store.cli_json("table", "get", twin)[0]["rows"] == 1
    store.cli("share", "delete", "it/all")
    store.cli("table", "drop", iceberg)
    assert listed("it") == [("delta", "d"), ("delta", "n/i")]
