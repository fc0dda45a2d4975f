"""The remedy that a command prints fits the cause, and works."""

import json
import re
import shlex

import pytest

pytestmark = pytest.mark.ci


@pytest.fixture
def rows(tmp_path):
    (tmp_path / "rows.csv").write_text("id\n1\n")
    return str(tmp_path / "rows.csv")


def refusal(cli, exit_code, *words):
    done = cli.run(*words)
    assert done.returncode == exit_code, done
    return done.stderr.split("  fix: ")


def test_delete_protection_is_not_blamed_on_a_policy(cli, bucket, rows):
    table = f"it/{bucket}/t"
    cli("table", "import", rows, table, "--format", "delta")
    cli("share", "create", f"it/{bucket}", "s", table, "--delete-protection", "on")
    for words in ["--yes", f"{table}/_delta_log/{0:020}.json"], ["--recursive", "--yes", f"{table}/"]:
        message, remedy = refusal(cli, 4, "rm", *words)
        assert "share's owner" in remedy
    cli(*re.search(r"lakeport (.* off)", message)[1].replace("ALIAS", "it").split())
    cli("rm", *words)
    cli("share", "remove", f"it/{bucket}")


@pytest.mark.parametrize("folder, verb, exit_code", [("t", "status", 5), ("a/t", "info", 5), ("t", "run", 2)])
def test_maintenance_names_the_commands_for_a_delta_table_without_a_name(cli, bucket, warehouse, rows, folder, verb, exit_code):
    table = f"it/{bucket}/{folder}"
    words = ["table", "maintenance", verb, table, "--type", "compaction"]
    assert "Delta" not in refusal(cli, exit_code, *words)[0]
    cli("table", "import", rows, table, "--format", "delta")
    message, remedy = refusal(cli, exit_code, *words)
    assert "is a Delta table" in message
    cli("table", "namespace", "create", f"it/{warehouse}/{bucket}")
    for command in re.findall(r"`lakeport (table .*?)`", remedy):
        cli(*shlex.split(command.replace("WAREHOUSE/NAMESPACE", f"{warehouse}/{bucket}")))
    cli("table", "maintenance", verb, f"it/{warehouse}/{bucket}/t", "--type", "compaction")
    cli("table", "remove", f"it/{warehouse}/{bucket}/t")


def test_a_view_without_a_schema_is_shared_once_it_has_one(cli, bucket, warehouse, rows):
    namespace = f"it/{warehouse}/without_schema"
    cli("table", "namespace", "create", namespace)
    cli("table", "import", rows, f"{namespace}/t")
    create = ["table", "view", "create", f"{namespace}/v", "--sql", "spark:SELECT id FROM t"]
    share = ["share", "create", f"it/{bucket}", "s", f"{namespace}/v"]
    cli(*create)
    assert "--schema" in refusal(cli, 2, *share)[1]
    cli("table", "view", "remove", f"{namespace}/v")
    cli(*create, "--schema", json.dumps({"type": "struct", "fields": [{"id": 1, "name": "id", "type": "long", "required": False}]}))
    cli(*share)
    cli("share", "remove", f"it/{bucket}")
