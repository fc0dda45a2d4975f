"""Predicate hints against a row-by-row evaluation, with the statistics that deltalake and PyIceberg write."""

import json
import math
import operator
import random
import struct
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Context, Decimal

import pyarrow as pa
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from deltalake import DeltaTable, write_deltalake
from pyiceberg.catalog import load_catalog

NAN, INF, UTC = float("nan"), float("inf"), timezone.utc
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
AS_DELTA = {"delta-sharing-capabilities": "responseformat=delta;readerfeatures=timestampntz,columnmapping"}
N_FILES, N_TREES = 14, 120
OPS = {
    "equal": ("=", operator.eq),
    "lessThan": ("<", operator.lt),
    "lessThanOrEqual": ("<=", operator.le),
    "greaterThan": (">", operator.gt),
    "greaterThanOrEqual": (">=", operator.ge),
}


def single(number):
    return struct.unpack("f", struct.pack("f", number))[0]


def decimals(scale, *texts):
    return [Decimal(text).quantize(Decimal(1).scaleb(-scale), context=Context(prec=38)) for text in texts]


@dataclass
class Column:
    type: pa.DataType
    # The `valueType` of JSON hints; None for types that only SQL hints can name.
    value_type: str | None
    # In ascending order, so that neighbours make files with narrow bounds.
    values: list


MOMENTS = [EPOCH + timedelta(microseconds=n) for n in (-86_400_000_000_001, -1_500, -544, 0, 456)] + [
    datetime(2026, 1, day, 0, 0, 0, micros, tzinfo=UTC) for day, micros in ((1, 123_000), (1, 123_456), (1, 123_999), (1, 124_000), (9, 0))
]
DOUBLES = [-INF, -1e300, -0.0, 0.0, 5e-324, 0.1, 1.0, 13.436424411240122, 94.52706955539223, 94.52706955539225, INF, NAN]
STRINGS = [" ", "05", "5", "a", "a" * 70, "a" * 70 + "z", "a" * 70 + "😀", "b", "é" * 40, "\uffff", "😀"]
COLUMNS = {
    "long": Column(pa.int64(), "long", [-(2**63), -(2**31) - 1, -1, 0, 1, 2**32 + 1, 2**53, 2**53 + 1, 2**63 - 1]),
    "int": Column(pa.int32(), "int", [-(2**31), -1, 0, 1, 7, 2**31 - 1]),
    "double": Column(pa.float64(), "double", DOUBLES),
    "float": Column(pa.float32(), "float", [single(x) for x in (-3e38, -0.0, 0.1, 0.3, 1.0, 16_777_216.0, INF, NAN)]),
    "string": Column(pa.string(), "string", STRINGS),
    "bool": Column(pa.bool_(), "bool", [False, False, True, True]),
    "day": Column(pa.date32(), "date", [date(1, 1, 1), date(1969, 12, 31), date(1970, 1, 1), date(2026, 1, 1), date(9999, 12, 31)]),
    "moment": Column(pa.timestamp("us", "UTC"), "timestamp", MOMENTS),
    "local": Column(pa.timestamp("us"), None, [moment.replace(tzinfo=None) for moment in MOMENTS]),
    "price": Column(pa.decimal128(10, 2), None, decimals(2, "-99999999.99", "-0.05", "0", "1.1", "1.11", "99999999.99")),
    "wide": Column(pa.decimal128(38, 0), None, decimals(0, "-1e26", "-1e25", "-5", "7", "9007199254740993", "1e25", "1e26")),
    "fine": Column(pa.decimal128(38, 18), None, decimals(18, "-1", "0.999999999999999999", "1", "1.000000000000000001", "1e19")),
}
SCHEMA = pa.schema([("file", pa.int64())] + [(name, column.type) for name, column in COLUMNS.items()])


def make_files(draw, constant=()):
    """Files of three rows. Columns in `constant` have one value in each file."""
    files = []
    for number in range(N_FILES):
        columns = {"file": [number] * 3}
        for name, column in COLUMNS.items():
            at = draw.randrange(len(column.values))
            near = draw.choice([[None]] + 3 * [column.values[at : at + 1]] + 3 * [column.values[at : at + 2]] + [column.values + [None]])
            columns[name] = [draw.choice(near)] * 3 if name in constant else draw.choices(near, k=3)
        files.append(pa.table(columns, SCHEMA))
    return files


@dataclass
class Hint:
    sql: str
    json: dict
    # SQL's three-valued result for a row, where NaN is either the greatest number or unordered.
    on: callable


UNKNOWN = {"op": "like", "children": []}


def json_text(value):
    """As the Spark connector writes a literal: timestamps are truncated to milliseconds, toward 1970."""
    if isinstance(value, datetime):
        micros = (value - EPOCH) // timedelta(microseconds=1)
        cut = EPOCH + timedelta(milliseconds=abs(micros) // 1000 * (-1 if micros < 0 else 1))
        return cut.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return str(value).lower() if isinstance(value, bool) else str(value).replace("inf", "Infinity").replace("nan", "NaN")


def sql_text(value, draw):
    if isinstance(value, datetime) and value.tzinfo:
        in_session = value.astimezone(timezone(timedelta(hours=draw.choice([-12, 0, 14]))))
        return f"TIMESTAMP '{draw.choice([in_session, in_session.replace(tzinfo=None)])}'"
    if isinstance(value, (str, date)) or (isinstance(value, float) and not math.isfinite(value)):
        return f"'{value}'"
    return f"{value:f}" if isinstance(value, Decimal) else str(value)


def leaf(name, value_type):
    return {"op": "column", "name": name, "valueType": value_type}


def literal(text, value_type):
    return {"op": "literal", "value": text, "valueType": value_type}


def comparison(name, op, value, draw):
    symbol, test = OPS[op]

    def on(row, nan_is_greatest):
        if row[name] is None:
            return None
        sides = [row[name], value]
        return test(*[(x != x, 0 if x != x else x) for x in sides] if nan_is_greatest else sides)

    value_type = COLUMNS[name].value_type
    tree = value_type and {"op": op, "children": [leaf(name, value_type), literal(json_text(value), value_type)]}
    return Hint(f"`{name}` {symbol} {sql_text(value, draw)}", tree or UNKNOWN, on)


def is_null(name):
    return Hint(f"`{name}` IS NULL", {"op": "isNull", "children": [leaf(name, COLUMNS[name].value_type)]}, lambda row, _: row[name] is None)


def casts():
    """Spark sends a cast as the column's `valueType`."""
    one = literal("1", "int")
    return [
        Hint("CAST(`string` AS INT) IS NULL", {"op": "isNull", "children": [leaf("string", "int")]},
             lambda row, _: not (row["string"] or "").isdigit()),
        Hint("CAST(`long` AS INT) = 1", {"op": "equal", "children": [leaf("long", "int"), one]},
             lambda row, _: None if row["long"] is None else row["long"] % 2**32 == 1),
        Hint("CAST(`double` AS INT) = 1", {"op": "equal", "children": [leaf("double", "int"), one]},
             lambda row, _: None if row["double"] is None else 1 <= row["double"] < 2),
        Hint("`file` % 2 = 0", UNKNOWN, lambda row, _: row["file"] % 2 == 0),
    ]


def negated(hint):
    def on(row, nan):
        result = hint.on(row, nan)
        return None if result is None else not result

    return Hint(f"NOT ({hint.sql})", {"op": "not", "children": [hint.json]}, on)


def joined(op, hints):
    def on(row, nan):
        results, decisive = [hint.on(row, nan) for hint in hints], op == "or"
        return decisive if decisive in results else None if None in results else not decisive

    return Hint(f" {op} ".join(f"({hint.sql})" for hint in hints), {"op": op, "children": [hint.json for hint in hints]}, on)


def tree(draw, depth):
    name = draw.choice(list(COLUMNS))
    shape = draw.choice(["compare"] * 3 + ["null", "cast"] + ["not", "and", "and", "or"] * depth)
    if shape == "compare":
        return comparison(name, draw.choice(list(OPS)), draw.choice(COLUMNS[name].values), draw)
    if shape == "null":
        return is_null(name)
    if shape == "cast":
        return draw.choice(casts())
    return negated(tree(draw, depth - 1)) if shape == "not" else joined(shape, [tree(draw, depth - 1) for _ in range(2)])


class Shared:
    """A shared table whose column `file` numbers its files."""

    def __init__(self, profile, files):
        self.rows = [row for file in files for row in file.to_pylist()]
        self.url = profile.url(f"shares/{profile.share}/schemas/s/tables/t/query")
        self.session = requests.Session()
        self.session.headers.update(profile.headers(**AS_DELTA))

    def listed(self, **body):
        answer = self.session.post(self.url, json=body, timeout=60)
        assert answer.ok, answer.text
        adds = [json.loads(line)["file"]["deltaSingleAction"]["add"] for line in answer.content.splitlines()[2:]]
        return {json.loads(add["stats"])["minValues"]["file"] for add in adds}

    def check(self, hint, form):
        """Asserts that no matching row is lost. Returns how many files were skipped, and how many have no matching row."""
        wanted = {row["file"] for row in self.rows if hint.on(row, True) or hint.on(row, False)}
        body = {"predicateHints": [hint.sql]} if form == "sql" else {"jsonPredicateHints": json.dumps(hint.json)}
        listed = self.listed(limitHint=1, **body)
        assert wanted <= listed, f"{body} loses {[row for row in self.rows if row['file'] in wanted - listed]}"
        return N_FILES - len(listed), N_FILES - len(wanted)


@pytest.fixture(params=["deltalake", "struct-checkpoint", "partitioned", "pyiceberg"])
def table(request, shared, bucket, storage_options, warehouse):
    partitions = ["int", "string", "bool", "day", "moment", "local", "double"] if request.param == "partitioned" else []
    files = make_files(random.Random(request.param), partitions)
    if request.param == "pyiceberg":
        credential = f"{ACCESS_KEY}:{SECRET_KEY}"
        catalog = load_catalog("lake", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=credential)
        catalog.create_namespace("hints")
        with catalog.create_table("hints.t", SCHEMA).transaction() as transaction:
            for file in files:
                transaction.append(file)
        return Shared(shared(f"t:uniform:{warehouse}:hints:t"), files)
    as_struct = {"delta.checkpoint.writeStatsAsJson": "false", "delta.checkpoint.writeStatsAsStruct": "true"}
    options = {"configuration": as_struct} if request.param == "struct-checkpoint" else {}
    for file in files:
        write_deltalake(f"s3://{bucket}/t", file, mode="append", partition_by=partitions, storage_options=storage_options, **options)
    if options:
        DeltaTable(f"s3://{bucket}/t", storage_options=storage_options).create_checkpoint()
    return Shared(shared(f"t:delta:{bucket}:t"), files)


def test_hints_lose_no_row_and_skip_files(table, request):
    draw = random.Random(1)
    for name, column in COLUMNS.items():
        for form in ["sql", "json"] if column.value_type else ["sql"]:
            hints = [comparison(name, op, value, draw) for value in column.values for op in ("equal", draw.choice(list(OPS)[1:]))]
            hints += [negated(hint) for hint in draw.sample(hints, 5)]
            skipped, skippable = map(sum, zip(*[table.check(hint, form) for hint in hints], strict=True))
            if name == "bool" and request.node.callspec.id == "struct-checkpoint":
                continue  # Struct statistics have no bounds for booleans.
            assert skipped >= skippable / 5, f"{name}, {form}: {skipped} of {skippable} files without a matching row were skipped"
    hints = casts() + [tree(draw, 2) for _ in range(N_TREES)]
    for form in ("sql", "json"):
        skipped, skippable = map(sum, zip(*[table.check(hint, form) for hint in hints], strict=True))
        assert skipped >= skippable / 5, f"trees, {form}: {skipped} of {skippable}"
    for limit in (1, 3, 4, 3 * N_FILES + 1):
        assert len(table.listed(limitHint=limit)) == min(math.ceil(limit / 3), N_FILES)


MOMENT = datetime(2026, 1, 1, 0, 0, 0, 123_456, tzinfo=UTC)


@pytest.mark.ci
def test_known_traps(shared, bucket, storage_options):
    """One file for each input that once lost a row, broke the request or skipped nothing."""
    base = {name: column.values[1] for name, column in COLUMNS.items()}
    traps = [
        [{"moment": MOMENT}],
        [{"double": 94.52706955539223}],
        [{"double": 1.0}, {"double": NAN}],
        [{"string": "abc"}],
        [{"wide": Decimal(-(10**25))}],
        [{"long": 2**32 + 1}],
    ]
    files = [pa.Table.from_pylist([base | row | {"file": n} for row in rows], SCHEMA) for n, rows in enumerate(traps)]
    for file in files:
        write_deltalake(f"s3://{bucket}/t", file, mode="append", partition_by=["moment"], storage_options=storage_options)
    table, draw = Shared(shared(f"t:delta:{bucket}:t"), files), random.Random(1)
    hints = casts() + [
        comparison("moment", "lessThan", MOMENT.replace(microsecond=123_999), draw),
        comparison("double", "equal", 94.52706955539223, draw),
        comparison("double", "greaterThan", 1.0, draw),
        negated(comparison("double", "equal", 1.0, draw)),
        comparison("wide", "lessThan", Decimal(-(10**24)), draw),
    ]
    for hint in hints:
        table.check(hint, "sql")
        table.check(hint, "json")
    partly_known = joined("and", [comparison("moment", "greaterThan", MOMENT.replace(year=2025), draw), casts()[-1]])
    assert table.listed(predicateHints=[partly_known.sql]) == {0}
    assert table.listed(jsonPredicateHints=json.dumps(partly_known.json)) == {0}
