"""`lakeport table import` on CSV and JSON files as people and programs save them.

Most tests use `--dry-run`, which converts every value and returns the schema and the first rows. test_import_tables.py reads
imported tables back.
"""

import gzip
import json
import random
import re
import shlex
import subprocess

import duckdb
import pandas as pd
import pytest
from conftest import BINARY

HEADER = ["id", "name", "amount", "day", "seen", "ok"]
ROWS = [
    ["1", "Müller", "1234.5", "2024-03-05", "2024-03-05 10:00:00", "true"],
    ["2", "O'Brien", "0.25", "2024-12-25", "2024-12-25 18:30:15", "false"],
    ["3", "Zoë", "-17.75", "2023-01-31", "2023-01-31 00:00:01", "true"],
]
CLEAN = "".join(",".join(row) + "\n" for row in [HEADER, *ROWS])
SEMICOLONS = CLEAN.replace(",", ";")
TYPES = dict(zip(HEADER, ["long", "string", "double", "date", "timestamptz", "boolean"], strict=True))
VALUES = [[*row[:4], row[4].replace(" ", "T") + "Z", row[5]] for row in ROWS]
RECORDS = [dict(zip(HEADER, [int(r[0]), r[1], float(r[2]), r[3], r[4], r[5] == "true"], strict=True)) for r in ROWS]
JSON_LINES = "".join(json.dumps(record, ensure_ascii=False) + "\n" for record in RECORDS)


def dates(pattern):
    return re.sub(r"(\d{4})-(\d\d)-(\d\d)", lambda found: pd.Timestamp(found[0]).strftime(pattern), CLEAN)


@pytest.fixture
def plan(tmp_path):
    """The result of a dry run over one file, with `types` by column; or the error."""

    def run(content, *options, name="a.csv"):
        (tmp_path / name).write_bytes(content if isinstance(content, bytes) else content.encode())
        command = [BINARY, "table", "import", name, "--dry-run", "--json", *options]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120)
        result = json.loads(done.stdout.splitlines()[-1])
        if done.returncode:
            return result["error"]
        return result | {"types": {column["name"]: column["type"] for column in result["schema"]}}

    return run


SAME_TABLE = {
    "clean": CLEAN,
    "crlf": CLEAN.replace("\n", "\r\n"),
    "cr": CLEAN.replace("\n", "\r"),
    "bom": CLEAN.encode("utf-8-sig"),
    "windows-1252": CLEAN.encode("cp1252"),
    "excel-unicode-text": CLEAN.replace(",", "\t").encode("utf-16"),
    "utf-16-without-bom": CLEAN.encode("utf-16-be"),
    "gzip": gzip.compress(CLEAN.encode()),
    "sep-line": "sep=;\r\n" + SEMICOLONS,
    "all-quoted": re.sub(r"[^,\n]+", r'"\g<0>"', CLEAN),
    "space-after-delimiter": CLEAN.replace(",", ", "),
    "trailing-delimiter": CLEAN.replace("\n", ",\n"),
    "trailing-delimiter-in-data": CLEAN.replace("\n", ",\n").replace("ok,", "ok"),
    "trailing-delimiter-in-header": CLEAN.replace("ok", "ok,"),
    "blank-rows": CLEAN.replace("\n2", "\n  \n,,,,,\n2") + "\n,,,,,\n",
    "title": "Sales report,,,,,\n,,,,,\n" + CLEAN,
    "title-above-semicolons": "Sales, first quarter\n" + SEMICOLONS,
    "comments": "# Exported: 2024-01-01\n# Source: shop\n" + CLEAN,
    "group-headings": "Customer,,Order,,,\n" + CLEAN,
    "code-fence": f"```csv\n{CLEAN}```\n",
    "total-row": CLEAN + "Total,,1217.00,,,\n",
    "total-in-text-column": CLEAN + ",Sum:,1217,,,\n",
    "repeated-header": CLEAN.replace("\n3", "\n" + ",".join(HEADER) + "\n3"),
    "decimal-comma": SEMICOLONS.replace(".", ","),
    "thousands-point": SEMICOLONS.replace(".", ",").replace("1234", "1.234"),
    "thousands-space": SEMICOLONS.replace(".", ",").replace("1234", "1\u202f234"),
    "thousands-comma": CLEAN.replace("1234.5", '"1,234.5"'),
    "accounting": CLEAN.replace("-17.75", "(17.75)"),
    "day-first": dates("%d/%m/%Y"),
    "month-first": dates("%m/%d/%Y"),
    "dotted-dates": dates("%d.%m.%Y"),
    "month-names": dates("%d %b %Y"),
    "postgres-zone": re.sub(r":\d\d,", lambda found: found[0][:3] + "+00,", CLEAN),
}
SAME_JSON = {
    "lines": JSON_LINES,
    "escaped": "\r\n\r\n".join(json.dumps(record) for record in RECORDS),
    "array": json.dumps(RECORDS, indent=2),
    "utf-16": JSON_LINES.encode("utf-16"),
}


@pytest.mark.ci
@pytest.mark.parametrize("name, content", [
    *(pytest.param("a.csv", content, id=key) for key, content in SAME_TABLE.items()),
    *(pytest.param("a.jsonl", content, id=f"json-{key}") for key, content in SAME_JSON.items()),
    pytest.param("a.txt", SEMICOLONS, id="csv-by-content"),
    pytest.param("export", JSON_LINES, id="json-by-content"),
])
def test_saved_differently_gives_the_same_table(plan, name, content):
    found = plan(content, name=name)
    assert (found.get("types"), found.get("preview")) == (TYPES, VALUES), found


@pytest.mark.parametrize("content, name, types, rows", [
    ('id,note\n1,"say \\"hi\\", now"\n', "a.csv", "long string", [["1", 'say "hi", now']]),
    ('id,path\n1,"C:\\dir\\"\n', "a.csv", "long string", [["1", "C:\\dir\\"]]),
    ('id,size\n1,12" pipe\n', "a.csv", "long string", [["1", '12" pipe']]),
    ('id\tt\n1\t"Heroes" (live)\n2\t"Low"\n', "a.tsv", "long string", [["1", '"Heroes" (live)'], ["2", '"Low"']]),
    ('id\tt\n1\t"12 inch\n2\tb\n', "a.tsv", "long string", [["1", '"12 inch'], ["2", "b"]]),
    ('id\tt\n1\t"12 inch\n2\t5"\n', "a.tsv", "long string", [["1", '"12 inch'], ["2", '5"']]),
    ('id\tt\n1\t"a\tb ""c"""\n', "a.tsv", "long string", [["1", 'a\tb "c"']]),
    ("n;price\n1.250;3,50\n980;4,20\n", "a.csv", "long double", [["1250", "3.5"], ["980", "4.2"]]),
    ("n;price\n1.250;3.5\n", "a.csv", "double double", [["1.25", "3.5"]]),
    ("n,m\n1.250,1\n", "a.csv", "double long", [["1.25", "1"]]),
    ("sku,code\n45E999,12E3\n123456,77\n", "a.csv", "string string", [["45E999", "12E3"], ["123456", "77"]]),
    ("n,land\n1,NA\nNA,\\N\nnull, DE\n", "a.csv", "long string", [["1", "NA"], [None, None], [None, " DE"]]),
    ("a,b\n01/02/2024,12/25/2024\n", "a.csv", "date date", [["2024-01-02", "2024-12-25"]]),
    ("firm,n\nShell,5\nBP,6\nTotal,7\n", "a.csv", "string long", [["Shell", "5"], ["BP", "6"], ["Total", "7"]]),
    ('x\n1\n""\n2\n', "a.csv", "long", [["1"], [None], ["2"]]),
    ("1,Al\n2,Jo\n", "a.csv", "long string", [["1", "Al"], ["2", "Jo"]]),
    ('{"a":"007","b":12345678901234567890.5,"c":""}', "a.jsonl", "string decimal(21,1) string", [["007", "12345678901234567890.5", ""]]),
    ('{"a":NaN,"b":"NaN"}\n{"a":1,"c":[]}', "a.jsonl", "long string list<string>", [[None, "NaN", None], ["1", None, "[]"]]),
    ('{"a":{"x":1}}\n{"a":"x"}', "a.jsonl", "string", [['{"x":1}'], ['"x"']]),
])
def test_values_are_kept(plan, content, name, types, rows):
    found = plan(content, name=name)
    assert (" ".join(found["types"].values()), found["preview"]) == (types, rows), found


@pytest.mark.parametrize("header, names", [
    (",id,name", ["column0", "id", "name"]),
    ("id,ID,id_1", ["id", "ID_2", "id_1"]),
    ('id ,"Order\nDate",', ["id", "Order Date", "column2"]),
])
def test_column_names(plan, header, names):
    assert list(plan(f"{header}\n1,2,3\n")["types"]) == names


# The file; what the message must name; the option that it offers; the last row with that option.
@pytest.mark.parametrize("content, named, option, last_row", [
    ('id,note\n1,"12 inch\n2,b\n3,c\n', "line 2, column 'note'", "--quote none", ["3", "c"]),
    ('id,note\n1,"12 inch\n2,b\n3,5"\n', "line 2, column 'note'", "--quote none", ["3", '5"']),
    ("id;n\n1;980\n2;1.250\n", "column 'n' stays text: '1.250' (a.csv, line 3)", "--decimal-separator ,", ["2", "1250"]),
    ("id,d\n1,01/02/2024\n", "column 'd' stays text: '01/02/2024' (a.csv, line 2)", "--date-format '%d/%m/%Y'", ["1", "2024-02-01"]),
    ("id,d\n1,12/25/24 1:30 PM\n", "column 'd' stays text", "--date-format '%m/%d/%y'", ["1", "2024-12-25T13:30:00Z"]),
    ("id,n\n1,5\n2,#DIV/0!\n", "'#DIV/0!' (a.csv, line 3)", "--null '#DIV/0!'", ["2", None]),
    ("id,n\n1,5\n2,-\n", "'-' (a.csv, line 3)", "--null=-", ["2", None]),
    ('id,net price\n1,"$1,200.50"\n', "currency", "--type 'net price=double'", ["1", "1200.5"]),
    ("id,n\n1,12E3\n", "column 'n' stays text", "--type n=double", ["1", "12000.0"]),
    ("id,n\n1,2\n3,4\n(2 rows)\n", "line 4", "--skip-footer 1", ["3", "4"]),
    ("id,n\n1,2\n3\n", "line 3", "--pad-rows", ["3", None]),
    ("id,n\n1,2\n2,3\nTotal,5\n", "line 4", "--keep-all-rows", ["Total", "5"]),
    ("price\n3,50\n", "line 2", "--delimiter '|'", ["3.5"]),
    ("size,10\na,1\n", "line 1", "--header", ["a", "1"]),
    ("id,city\n1,Москва\n".encode("cp1251"), "line 2", "--encoding", None),
])
def test_doubt_is_reported_with_an_option_that_works(plan, content, named, option, last_row):
    first = plan(content)
    message = " ".join(first["warnings"]) if "warnings" in first else f"{first['message']} {first['remedy']}"
    assert named in message and option in message, message
    if option == "--encoding":
        option, last_row = "--encoding windows-1251", ["1", "Москва"]
    second = plan(content, *shlex.split(option))
    assert (second["preview"][-1], [w for w in second["warnings"] if option in w]) == (last_row, []), second


@pytest.mark.parametrize("content, name, options, named", [
    ("id,name,note\n1,Al,x\n2,Smith, Jo,\n", "a.csv", [], "line 3 has 4 fields"),
    ("id,n\n1,2\n2,2.5\n", "a.csv", ["--type", "n=int"], "line 3, column 'n'"),
    ("id,d\n1,01/02/2024\n", "a.csv", ["--type", "d=date"], "ambiguous"),
    ('{"a":1}\n{"a":}\n', "a.jsonl", [], "line 2"),
    ('[{"a":1},\n', "a.json", [], "ends inside the array"),
    ('{"a":1,"A":2}\n', "a.jsonl", [], "duplicate key 'A'"),
    (gzip.compress(CLEAN.encode() * 500)[:-20], "a.csv.gz", [], "cannot read"),
    (b"PK\x03\x04....", "a.csv", [], "Excel"),
    ("", "a.csv", [], "no data"),
], ids=range(9))
def test_broken_files_are_refused(plan, content, name, options, named):
    error = plan(content, *options, name=name)
    assert error["code"] == "MalformedFile" and named in error["message"], error


def test_a_late_value_decides_too(plan):
    """Encoding, quoting and types hold for the whole file, not for a sample of it."""
    rows = "".join(f"{n},{n},plain text of some length\n" for n in range(12_000))
    found = plan(f'id,n,t\n{rows}12000,0.5,"Zoë \\"Z\\""\n'.encode("cp1252"))
    assert (found["rows"], found["types"]) == (12_001, {"id": "long", "n": "double", "t": "string"})


@pytest.mark.ci
def test_standard_input():
    done = subprocess.run([BINARY, "table", "import", "-", "--dry-run", "--json"], input=CLEAN.encode(), capture_output=True)
    assert json.loads(done.stdout)["preview"] == VALUES


@pytest.mark.parametrize("seed", range(12))
def test_text_written_by_pandas_and_duckdb_comes_back(plan, tmp_path, seed):
    chance = random.Random(seed)
    pieces = ["a", "ß", '"', ",", ";", "\t", "|", "\n", " ", "\\", "'", "#"]
    texts = [["x" + "".join(chance.choices(pieces, k=chance.randrange(6))) for _ in range(2)] for _ in range(10)]
    frame = pd.DataFrame([[n, *pair] for n, pair in enumerate(texts)], columns=["id", "a", "b"])
    delimiter = ",;\t|"[seed % 4]
    duckdb.from_df(frame).write_csv(str(tmp_path / "duck.csv"), sep=delimiter)
    for content in (frame.to_csv(sep=delimiter, index=False), (tmp_path / "duck.csv").read_bytes()):
        assert plan(content)["preview"] == frame.astype(str).values.tolist()
