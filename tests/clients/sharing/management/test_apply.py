"""`lakeport apply` makes a store match a file, and changes nothing if the file is wrong."""

import json
import random

import delta_sharing
import pytest
import yaml
from deltalake import write_deltalake
from pyiceberg.catalog import load_catalog
from sharing_owner import named

FILE = """\
shares:
  - name: sales
    description: "Größe: 1"
    schemas:
      - name: emea
        tables:
          - name: orders
            delta: s3://data/orders/
            options: {exempt: true, history: on, startVersion: current, deleteProtection: true, maintenance: 360m}
          - name: customer
            iceberg: {warehouse: lake, namespace: n, table: customer}
            options:
              columns: [name]
              rowFilter: name <> 'secret'
        volumes:
          - {name: docs, location: s3://data/docs}
      - name: all
        source:
          iceberg: {warehouse: lake, namespace: n}
          exclude: [customer]
          options: {exempt: true}
recipients:
  - name: acme
    shares: [sales]
    allowedAddresses: [127.0.0.0/8]
    limits: {requestsPerSecond: 500}
"""


class Owner:
    def __init__(self, store):
        self.store, self.file = store, store.home / "shares.yaml"
        store.s3().create_bucket(Bucket="data")
        self.append()
        store.cli("table", "warehouse", "create", "it/lake")
        catalog = load_catalog("own", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse="lake",
                               credential=f"{store.user}:{store.password}")
        catalog.create_namespace("n")
        for name in ("customer", "nation"):
            catalog.create_table(f"n.{name}", named().schema).append(named(name, "secret"))

    def append(self):
        write_deltalake("s3://data/orders", named("order"), storage_options=self.store.storage_options(), mode="append")

    def run(self, text, *options):
        self.file.write_text(text)
        return self.store.cli("apply", "-f", str(self.file), *options, check=False)

    def apply(self, text, *options):
        done = self.run(text, *options, "--json")
        assert done.returncode == 0, done.stderr
        return [f"{change['action']} {change['object']} {change['name']}" for change in json.loads(done.stdout)["changes"]]

    def export(self):
        return self.store.cli("apply", "it", "--export").stdout

    def state(self):
        return self.store.cli_json("table", "share", "list", "it"), self.store.cli_json("recipient", "list", "it")


@pytest.fixture
def owner(own_store):
    return Owner(own_store())


@pytest.mark.ci
def test_apply_export_and_prune(owner):
    planned = owner.apply(FILE, "--dry-run")
    assert "create grant sales to acme" in planned and owner.state() == ([], [])
    assert owner.apply(FILE) == planned
    records = owner.store.cli_json("admin", "audit", "search", "it", "--event", "admin", "--principal", "root")
    assert records[0]["action"] == "admin:DeltaSharingUpdateShare" and "create grant sales to acme" in records[0]["detail"]
    token = owner.store.cli_json("recipient", "token", "create", "it/acme")[0]
    profile = owner.store.home / "acme.share"
    profile.write_text(json.dumps(token["profile"]))

    def tables():
        return sorted(f"{table.schema}.{table.name}" for table in delta_sharing.SharingClient(str(profile)).list_all_tables())

    assert tables() == ["all.nation", "emea.customer", "emea.orders"]
    assert list(delta_sharing.load_as_pandas(f"{profile}#sales.emea.customer")["name"]) == ["customer"]

    owner.append()
    shares, exported = owner.state()[0], owner.export()
    assert token["profile"]["bearerToken"] not in exported and "history: false" in exported
    assert (owner.apply(FILE), owner.apply(exported, "--prune")) == ([], [])
    assert owner.state()[0] == shares

    changed = FILE.replace("history: on", "history: off").replace("[customer]", "[customer, nation]").replace("500", "600")
    changed = changed.replace("          - {name: docs, location: s3://data/docs}\n", "")
    text = owner.run(changed, "--dry-run").stdout
    assert "options.history: true -> false" in text and "limits.requestsPerSecond: 500 -> 600" in text, text
    assert owner.apply(changed) == [
        "update table sales.emea.orders", "remove volume sales.emea.docs", "update source sales.all.*", "update recipient acme"]
    assert (tables(), owner.apply(changed)) == (["emea.customer", "emea.orders"], [])
    assert owner.apply("recipients: [{name: acme}]", "--prune") == ["remove grant sales to acme", "update recipient acme"]
    assert tables() == []

    assert owner.apply("{shares: [], recipients: []}") == []
    assert owner.apply("{shares: [], recipients: []}", "--prune") == ["remove share sales", "remove recipient acme"]
    assert sorted(owner.apply(exported)) == sorted(planned) and owner.export() == exported


def test_a_wrong_file_changes_nothing(owner):
    for old, new, line, cause in [
        ("rowFilter", "rowfilter", 14, "unknown field `rowfilter`"),
        ("name <> 'secret'", "''", 10, "`rowFilter` is empty"),
        ("name <> 'secret'", "null", 14, "`rowFilter` has no value"),
        ("name <> 'secret'", "missing = 1", 10, "missing"),
        ("columns: [name]", "rowFilter: x", 13, "duplicate field `rowFilter`"),
        ("columns: [name]", "columns: [name", 14, "expected"),
        ("history: on", "history: maybe", 9, "on or off"),
        ("data/orders", "data/nothing", 7, "can't be read"),
        ("name: customer", "name: ORDERS", 10, "listed twice"),
        ("name: docs", "name: my docs", 16, "must not contain ' '"),
        ("namespace: n}", "namespace: m}", 19, "no namespace"),
        ("shares: [sales]", "shares: [sale]", 24, "no share 'sale'"),
        ("127.0.0.0/8", "localhost", 23, "not an IP address"),
    ]:
        done = owner.run(FILE.replace(old, new))
        assert done.returncode != 0 and f"shares.yaml:{line}:" in done.stderr and cause in done.stderr, (new, done.stderr)
    assert "neither" in owner.run("# nothing\n", "--prune").stderr
    assert owner.state() == ([], [])


def is_suspended(owner):
    return owner.store.cli_json("recipient", "info", "it/acme")[0].get("suspended", False)


@pytest.mark.ci
def test_a_routine_run_undoes_no_emergency_measure(owner):
    cli = owner.store.cli
    owner.apply(FILE)
    exported = owner.export()
    cli("recipient", "suspend", "it/acme")
    assert owner.apply(FILE) == owner.apply(exported, "--prune") == []
    assert owner.apply(FILE.replace("500", "600")) == ["update recipient acme"] and is_suspended(owner)
    assert "suspended: true" in owner.export()
    assert owner.apply(FILE + "    suspended: false\n") == ["update recipient acme"] and not is_suspended(owner)

    for measure in [
        "recipient revoke it/acme sales",
        "recipient update it/acme --allow-address 127.0.0.9",
        "share update it/sales --remove emea/orders",
        "share update it/sales --table emea/customer --mask name=redact",
        "share update it/sales --publish manual",
    ]:
        cli(*measure.split())
        before, refused = owner.state(), owner.run(FILE)
        assert refused.returncode and "Another command has narrowed" in refused.stderr and owner.state() == before, measure
        assert "needs a confirmation" in owner.run(FILE, "--dry-run").stdout
        assert owner.apply(FILE, "--yes") and owner.apply(FILE) == []
    cli("recipient", "update", "it/acme", "--description", "no narrowing")
    cli("recipient", "suspend", "it/acme")
    assert owner.apply(FILE.replace("[127.0.0.0/8]", "[]").replace("name <> 'secret'", "name <> 'x'"))


def test_a_recipient_that_was_pruned_comes_back_without_its_tokens(owner):
    owner.apply(FILE)
    owner.store.cli("recipient", "token", "create", "it/acme")
    owner.store.cli("recipient", "suspend", "it/acme")
    owner.apply("recipients: []", "--prune")
    owner.apply(FILE)
    assert owner.store.cli_json("recipient", "info", "it/acme")[0]["tokenCount"] == 0


AMBIGUOUS = ["NO", "on", "y", "Null", "~", "=", "<<", "1:30", "0o7", "010", "0x1F", "1_000", "1e3", ".inf", "-", "2026-01-31", "? a",
             "a: b", "a #b", " a ", "'", '"', "\\", "*a", "!a", "%a", "---", "\n", "\r", "\t", "\x00", "\x7f", "\x85", "\xa0",
             "\u2028", "\u2029",
             "\ufeff", "\uffff", "\U0001f680", "ü"]


@pytest.mark.ci
def test_json_goes_in_and_yaml_comes_out_with_the_same_values(own_store):
    store, draw = own_store(n_drives=1), random.Random(101)
    texts = AMBIGUOUS + ["".join(draw.choices(AMBIGUOUS, k=3)) for _ in range(40)]
    names = ["NO", "on", "y", "null", "0o7", "010", "1_000", "1e3", ".inf", "-", "2026-01-31", "source", "größe"]
    wanted = [{"name": f"r{n:03}", "description": text, "properties": {names[n % len(names)]: [text]}} for n, text in enumerate(texts)]
    file = store.home / "file"

    def changes(text):
        file.write_text(text, encoding="utf-8", newline="")
        return json.loads(store.cli("apply", "it", "-f", file, "--json").stdout)["changes"]

    assert len(changes(json.dumps({"recipients": wanted}))) == len(wanted)
    exported = store.cli("apply", "it", "--export").stdout
    assert [{key: one[key] for key in wanted[0]} for one in yaml.safe_load(exported)["recipients"]] == wanted
    assert changes(exported) == changes(json.dumps({"recipients": wanted}, ensure_ascii=False, indent="\t")) == []

    blank = {"shares": [{"name": "a", "description": None, "schemas": None}],
             "recipients": [{"name": "b", "description": None, "shares": None}]}
    assert len(changes(json.dumps(blank))) == 2 and changes(yaml.safe_dump(blank)) == []
    assert "null" not in store.cli("share", "info", "it/a").stdout + store.cli("recipient", "info", "it/b").stdout
