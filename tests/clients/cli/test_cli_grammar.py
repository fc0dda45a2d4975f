"""Tables are named by their paths, and the common verbs work everywhere."""

import delta_sharing
import pyarrow as pa
import pytest
from harness.rule_owner import Owner


@pytest.mark.ci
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


def test_commands_take_a_table_by_its_name_or_location(own_store, tmp_path):
    store = own_store(n_drives=1)
    owner = Owner(store, pa.table({"id": [1]})).share()
    name, location = f"{owner.path}/n/i", owner.iceberg().location()
    (file := tmp_path / "more.csv").write_text("id\n2\n")
    for path, shared in (name, "s.i"), (location, "s.i"), (f"{owner.path}/d", "s.d"), (owner.location, "s.d"):
        store.cli("table", "import", str(file), path, "--append")
        store.cli("table", "optimize", path)
        assert [one["table"] for one in store.cli_json("share", "preview", owner.path, "--table", path)] == [shared]
        assert shared in store.cli("share", "activity", "it", "--source", path).stdout
        for verb in "doctor", "erase-copies":
            store.cli("share", verb, owner.path, "--table", path)
    assert len(owner.iceberg().scan().to_arrow()) == len(owner.delta().to_pyarrow_table()) == 3
    for command in "info", "preview", "location list", "encrypt info", "maintenance info", "maintenance status":
        assert store.cli_json("table", *command.split(), location) == store.cli_json("table", *command.split(), name)
    assert "table maintenance run" in store.cli("table", "vacuum", name, "--yes", check=False).stderr
    for wrong in f"{location}/data", location[:-1], f"s3://{owner.name}":
        assert store.cli("table", "remove", wrong, check=False).returncode == 5
    assert "--purge" in store.cli("table", "remove", owner.location, check=False).stderr and len(owner.delta().to_pyarrow_table()) == 3

    owner.update("--add", f"again:{location}", "--remove", owner.location)
    assert "again/i or s/i" in owner.refusal("--remove", name) and "does not have" in owner.refusal("--remove", owner.location)
    store.cli("admin", "config", "set", "it", "iceberg.undrop_period", "1d")
    store.cli("table", "rename", location, "renamed")
    store.cli("table", "remove", location)
    assert store.cli_json("table", "dropped", "info", f"{owner.path}/n/renamed") == store.cli_json("table", "dropped", "list", owner.path)


def test_info_shows_one_item_of_a_list(own_store):
    store = own_store(n_drives=1)
    for command in ("admin kms create it finance", f"admin webhook add it jobs {store.endpoint}/none", "recipient create it/acme",
                    "recipient token create it/acme", "mb it/free", "mb it/limited", "admin quota set it/limited 1GiB"):
        store.cli(*command.split())
    for noun, scope, field in [("alias", [], "alias"), ("admin kms", ["it"], "name"), ("admin webhook", ["it"], "name"),
                               ("admin drive", ["it"], "id"), ("recipient token", ["it/acme"], "tokenId")]:
        item, info = store.cli_json(*noun.split(), "list", *scope)[0], (*noun.split(), "info", *scope)
        assert [one[field] for one in store.cli_json(*info, item[field])] == [item[field]]
        assert store.cli(*info, item[field]).stdout.splitlines()[0].endswith(item[field])
        assert store.cli(*info, "238fe2ac-2ed6-4c2d-b7f3-6119049d08ba", check=False).returncode == 5
    assert [quota["bucket"] for quota in store.cli_json("admin", "quota", "list", "it")] == ["limited"]
