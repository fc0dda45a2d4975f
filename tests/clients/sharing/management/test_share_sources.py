"""Shares of a whole namespace or prefix follow its tables."""

import uuid

import pytest
from catalog.test_table_locations import until
from deltalake import write_deltalake
from identity.test_policies import allow, deny, make_user  # noqa: F401
from sharing_owner import named, namespace, share  # noqa: F401


def skipped(share):  # noqa: F811
    return {table["name"]: table["reason"] for table in share.info()["schemas"][0].get("skipped", [])}


def test_a_namespace(cli, share, warehouse, namespace):  # noqa: F811
    catalog, ns = namespace

    def create(name):
        catalog.create_table((ns, name), named().schema).append(named(name, "secret"))

    for name in ["a", "tmp_x", "with space", "Twin", "twin"]:
        create(name)
    assert "with space" in share.create(f"*:iceberg:{warehouse}:{ns}", "--exclude", "TMP_*")
    assert share.options() == {"a": {"history": False}}
    assert list(skipped(share)) == ["Twin", "twin", "with space"]

    create("b")
    catalog.drop_table((ns, "Twin"))
    catalog.rename_table((ns, "a"), (ns, "c"))
    until(lambda: share.tables() == ["b", "c", "twin"])
    assert (share.read("b"), share.read("c")) == (["b", "secret"], ["a", "secret"])

    # A table with its own filter must not be discovered again without it, under any name.
    share.update("--table", "s/b", "--row-filter", "name <> 'secret'")
    catalog.rename_table((ns, "b"), (ns, "renamed"))
    share.update("--remove", "s/c", "--add", f"s:spaced:iceberg:{warehouse}:{ns}:with space", "--exempt", "on")
    catalog.drop_table((ns, "twin"))
    cli("table", "share", "sync", share.path)
    assert (share.tables(), share.read("b"), skipped(share)) == (["b", "spaced"], ["b"], {})

    records = cli.json("admin", "audit", "search", "it", "--share", share.name, "--principal", "lakeport:discovery")
    assert any('added=["a"]' in record.get("detail", "") for record in records), records

    share.update("--unexclude", "c", "--history", "on", "--exempt", "on")
    assert share.options()["c"] == {"history": True, "exempt": True}
    assert "single table" in share.refusal("--start-version", "current")
    share.update("--remove", "s/*")
    assert share.tables() == ["spaced"]


@pytest.mark.ci
def test_a_prefix(cli, s3, share, bucket, storage_options):  # noqa: F811
    def create(path):
        write_deltalake(f"s3://{bucket}/{path}", named(path), storage_options=storage_options)

    for path in ["p/a", "p/v1.2", "p/nested/t", "p2/outside"]:
        create(path)
    share.create(f"*:delta:{bucket}:p/")
    assert share.options() == {"a": {"history": False}}
    assert "_delta_log" in skipped(share)["nested"] and "'.'" in skipped(share)["v1.2"]

    create("p/b")
    for item in s3.list_objects_v2(Bucket=bucket, Prefix="p/a/_delta_log/")["Contents"]:
        s3.delete_object(Bucket=bucket, Key=item["Key"])
    cli("table", "share", "sync", share.path)
    assert (share.tables(), list(skipped(share))) == (["b"], ["a", "nested", "v1.2"])
    assert share.read("b") == ["p/b"]

    s3.put_object(Bucket=bucket, Key=f"broken/_delta_log/{0:020}.json", Body=b"{}")
    assert "is a Delta table" in share.refusal("--add", f"other:*:delta:{bucket}:broken")
    assert "already shares" in share.refusal("--add", f"s:*:delta:{bucket}:p2")
    assert "fit no table" in share.refusal("--columns", "missing")
    share.update("--exclude", "b")
    assert share.tables() == []


def test_sharing_needs_permission_for_future_tables_too(cli, share, bucket, warehouse, namespace, make_user):  # noqa: F811
    def allowed(spec, *statements):
        user, name = make_user(allow("admin:DeltaSharing*"), *statements), f"own-{uuid.uuid4().hex[:8]}"
        code = cli.run("table", "share", "create", f"{user.name}/{name}", "s", spec).returncode
        cli.run("table", "share", "remove", f"it/{name}")
        assert code in (0, 4)
        return code == 0

    def where(operator, key, value):
        return {"Condition": {operator: {f"s3tables:{key}": value}}}

    ns, arn, tables = namespace[1], f"arn:aws:s3:::{bucket}", allow("s3tables:GetTableData")
    whole, prefix = f"*:iceberg:{warehouse}:{ns}", f"*:delta:{bucket}:p"
    assert allowed(whole, tables | where("StringEquals", "namespace", ns))
    assert not allowed(whole, tables | where("StringEquals", "namespace", "other"))
    assert not allowed(whole, tables | where("StringNotEquals", "tableName", "salaries"))
    assert not allowed(whole, tables, deny("s3tables:GetTableData") | where("StringEquals", "tableName", "salaries"))
    reader = allow("s3:GetObject", "s3:ListBucket", resource=[arn, f"{arn}/p/*"])
    for spec in (prefix, f"docs:volume:{bucket}:p"):
        assert allowed(spec, reader)
        assert not allowed(spec, reader, deny("s3:GetObject", resource=f"{arn}/p/salaries/*"))
    assert not allowed(f"*:delta:{bucket}:/", reader)

    share.create(whole)
    outsider = make_user(allow("admin:DeltaSharing*"))
    outsider.refused("table", "share", "token", "create", f"{outsider.name}/{share.name}")
    outsider.refused("table", "share", "update", f"{outsider.name}/{share.name}", "--history", "on")


def test_an_asterisk_can_still_name_one_table(share, bucket, storage_options, warehouse, namespace):  # noqa: F811
    catalog, ns = namespace
    catalog.create_table((ns, "t"), named().schema).append(named("iceberg"))
    write_deltalake(f"s3://{bucket}/t", named("delta"), storage_options=storage_options)
    share.create(f"*:delta:{bucket}:t")
    assert (share.tables(), share.read("*")) == (["*"], ["delta"])
    for spec, row in (f"uniform:{warehouse}:{ns}:t", "iceberg"), (f"delta:{bucket}:t/", "delta"):
        share.update("--remove", "s/*", "--add", f"s:*:{spec}")
        assert (share.tables(), share.read("*")) == (["*"], [row])
