"""`lakeport table import` changes no value and no row silently: in appends, in workbooks, and in files from pandas."""

import datetime
import io
import json
import zipfile
from xml.sax.saxutils import escape

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest

from imports import test_import_tables as base
from imports import test_import_text as text
from imports.test_import_tables import parquet, written

catalog, iceberg, delta, table, plan = base.catalog, base.iceberg, base.delta, base.table, text.plan


def warnings(table, *words):
    return " ".join(json.loads(table.imports(*words, "--json", "--quiet").stdout.splitlines()[-1])["warnings"])


@pytest.mark.ci
def test_append_checks_values_like_a_first_import(delta, tmp_path):
    path = tmp_path / "a.csv"
    delta.imports(written(path, "id,n,x,f,ok,at\n1,2,1.5,1.5,true,2024-01-01 10:00\n"), "--type", "f=float", "--type", "at=timestamp")
    for column, value, why in [
        ("n", "01234", "leading zero"),
        ("n", "12E3", "may be a code"),
        ("x", "€7.25", "currency"),
        ("x", "9007199254740993", "lose digits"),
        ("f", "16777217", "lose digits"),
        ("n", "1.23457E+15", "exponent"),
        ("n", '"205,310,411"', "ambiguous"),
        ("x", "1234567890123456.789", "lose digits"),
        ("ok", "1", "true or false"),
        ("at", "2024-01-01 10:00+02:00", "has a time zone"),
    ]:
        error = delta.refuses(1, written(path, f"id,{column}\n2,{value}\n"), "--append", "--yes")
        assert why in error and "line 2" in error and f"--type {column}=" in error, error
    assert "two spellings" in delta.refuses(1, written(path, "id,x\n2,1.1\n3,1.10\n"), "--append")
    assert "leading zero" in delta.refuses(1, written(tmp_path / "n=007" / "a.csv", "id\n2\n"), "--append")
    delta.imports(written(path, "id,n\n2,01234\n"), "--append", "--type", "n=long")
    assert [row["n"] for row in delta.rows()] == [2, 1234]


def test_append_reuses_the_first_imports_choices(table, tmp_path):
    path, header = tmp_path / "a.tsv", "id\tprice\tday\tfee\tcity\n"
    path.write_bytes((header + "1\t1.250,50\t25/12/2024\t$5\tŁódź\n").encode("cp1250"))
    assert not warnings(table, path, "--null", "?", "--type", "fee=long", "--encoding", "windows-1250")
    path.write_bytes((header + "2\t2.500\t01/02/2024\t$6\tŁeba\n3\t?\t?\t?\t\n").encode("cp1250"))
    assert not warnings(table, path, "--append")
    assert [list(row.values()) for row in table.rows()[1:]] == [
        [2, 2500, datetime.date(2024, 2, 1), 6, "Łeba"],
        [3, None, None, None, None],
    ]
    assert "currency" in table.refuses(1, written(path, "id\tfee\n4\t€5\n"), "--append")
    # Another delimiter suggests another program, whose conventions may differ.
    error = table.refuses(1, written(tmp_path / "b.csv", "id,price,day\n4,2.500,01/02/2024\n"), "--append")
    assert error.count("is ambiguous") == 2, error
    table.imports(written(path, "id\tcity\n4\tŁódź\n"), "--append")
    assert table.rows()[-1]["city"] == "Łódź"


@pytest.mark.ci
def test_what_the_first_import_left_out_is_asked_again(delta, tmp_path):
    path = written(tmp_path / "a.csv", "id,total\n1,5\nprinted,today\n")
    delta.imports(path, "--skip-footer", "1")
    error = delta.refuses(1, written(path, "id,total\n2,6\n3,7\n"), "--append", "--yes")
    assert "line 3" in error and "--skip-footer 0" in error, error
    delta.imports(path, "--append", "--skip-footer", "0")
    delta.imports(written(path, "id,total\n4,8\nTotal,8\n"), "--append")
    assert [row["id"] for row in delta.rows()] == [1, 2, 3, 4]


def test_skipped_lines_are_skipped_again_only_above_the_header(delta, tmp_path):
    path = written(tmp_path / "a.csv", "from,to\nid,name\n1,a\n")
    delta.imports(path, "--skip-rows", "1")
    delta.imports(written(path, "from,to\nid,name\n2,b\n"), "--append")
    delta.imports(written(path, "id,name\n3,c\n"), "--append")
    assert "--skip-rows 0" in delta.refuses(1, written(path, "4,d\n5,e\n"), "--append", "--columns", "id,name")
    assert [row["name"] for row in delta.rows()] == ["a", "b", "c"]


def test_remembered_names_neither_drop_a_row_nor_import_a_header(table, tmp_path):
    path = written(tmp_path / "a.csv", "Nr,Wer\n1,a\n")
    table.imports(path, "--header", "--columns", "id,name")
    table.imports(written(path, "Nr,Wer\n2,b\n"), "--append")
    assert "--no-header" in table.refuses(1, written(path, "3,c\n4,d\n"), "--append")
    table.imports(path, "--append", "--no-header")
    table.imports(written(path, "name,id\ne,5\n"), "--append")
    assert [row["name"] for row in table.rows()] == list("abcde")


def test_a_remembered_null_does_not_replace_a_value_of_another_column(delta, tmp_path):
    path = written(tmp_path / "a.csv", "id,note,land\n1,NA,DE\n")
    delta.imports(path, "--null", "NA")
    delta.imports(written(path, "id,note,land\n2,NA,FR\n"), "--append")
    assert "column 'land'" in delta.refuses(1, written(path, "id,note,land\n3,x,NA\n"), "--append")
    delta.imports(path, "--append", "--null", r"\N")
    assert [(row["note"], row["land"]) for row in delta.rows()] == [(None, "DE"), (None, "FR"), ("x", "NA")]


def test_an_append_asks_about_a_later_version_number_and_a_missing_zone(delta, tmp_path):
    path = written(tmp_path / "a.csv", "id,release,at\n1,1.1,2024-01-01 10:00Z\n2,1.9,\n")
    delta.imports(path)
    assert "version number" in delta.refuses(1, written(path, "id,release\n3,1.10\n"), "--append")
    assert "--type at=timestamptz" in delta.refuses(1, written(path, "id,at\n3,2024-01-01 10:00\n"), "--append")
    delta.imports(path, "--append", "--type", "at=timestamptz")
    assert len(delta.rows()) == 3


@pytest.mark.ci
def test_a_total_above_footnotes_is_no_row(plan):
    found = plan("city,n\nA,10\nB,20\nTotal,30\nSource: survey,\nProvisional\n")
    assert found["preview"] == [["A", "10"], ["B", "20"]] and "2 notes" in found["notes"][0]


@pytest.mark.ci
@pytest.mark.parametrize("orient", ["columns", "index", "split", "table"])
def test_a_table_in_one_json_object_is_a_question(plan, orient):
    content = pd.DataFrame({"id": [1, 2], "name": ["a", "b"]}).to_json(orient=orient)
    assert "orient='records'" in plan(content, name="a.json")["remedy"]
    assert plan(content, "--keep-all-rows", name="a.json")["rows"] == 1


def test_periods_and_durations_keep_their_meaning(plan):
    frequencies = ["M", "Q-DEC", "Q-MAR", "Y-JUN", "W-SUN", "W-WED", "D", "h", "15min"]
    days = pd.DatetimeIndex(["2024-02-29 10:30", "1969-12-30", None])
    frame = pd.DataFrame({name: days.to_period(name) for name in frequencies})
    content = frame.assign(took=pd.to_timedelta(["90s", "-1.5s", None])).to_parquet()
    found = plan(content, name="a.parquet")
    *periods, durations = zip(*found["preview"], strict=True)
    for name, starts in zip(frequencies, periods, strict=True):
        assert list(pd.to_datetime(starts)) == list(frame[name].dt.start_time), name
    assert durations == ("PT90S", "-PT1.5S", None)
    assert plan(content, "--type", "M=long", name="a.parquet")["preview"][0][0] == "649"
    nested = pd.DataFrame({"laps": [[datetime.timedelta(seconds=1)]]}).to_parquet()
    assert plan(nested, name="a.parquet")["preview"] == [["[PT1S]"]]


def test_float16_with_a_signalling_nan(plan, tmp_path):
    halves = pa.array(np.array([0x3E00, 0x7C01], dtype="uint16").view("float16"))
    assert plan(parquet(tmp_path / "b.parquet", v=halves).read_bytes(), name="a.parquet")["preview"] == [["1.5"], ["NaN"]]


def cell(value):
    """The attributes and content of a cell. Bytes are taken as they are."""
    if isinstance(value, bytes):
        return value.decode()
    if isinstance(value, str):
        return f't="inlineStr"><is><t>{escape(value)}</t></is>'
    if isinstance(value, datetime.datetime):
        return f's="1"><v>{(value - datetime.datetime(1899, 12, 30)) / datetime.timedelta(days=1)}</v>'
    return f't="b"><v>{value:d}</v>' if isinstance(value, bool) else f"><v>{value}</v>"


def workbook(**sheets):
    """The parts of an xlsx file that readers need. Each sheet is a list of rows."""
    out, kind = io.BytesIO(), "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
    with zipfile.ZipFile(out, "w") as archive:
        listed = "".join(f'<sheet name="{name}" r:id="{name}"/>' for name in sheets)
        archive.writestr("xl/workbook.xml", f'<workbook xmlns:r="{kind}"><sheets>{listed}</sheets></workbook>')
        links = "".join(f'<Relationship Id="{name}" Type="{kind}/worksheet" Target="worksheets/{name}.xml"/>' for name in sheets)
        archive.writestr("xl/_rels/workbook.xml.rels", f"<Relationships>{links}</Relationships>")
        archive.writestr("xl/styles.xml", '<styleSheet><cellXfs><xf numFmtId="0"/><xf numFmtId="22"/></cellXfs></styleSheet>')
        for name, rows in sheets.items():
            data = ""
            for number, row in enumerate(rows, 1):
                cells = (f'<c r="{chr(65 + at)}{number}" {cell(value)}</c>' for at, value in enumerate(row) if value is not None)
                data += f'<row r="{number}">{"".join(cells)}</row>'
            archive.writestr(f"xl/worksheets/{name}.xml", f"<worksheet><sheetData>{data}</sheetData></worksheet>")
    return out.getvalue()


@pytest.mark.ci
def test_a_sheet_gets_the_checks_of_a_csv_file(plan):
    day = datetime.datetime(2024, 3, 5)
    rows = [
        ["Sales\nreport"],
        [],
        ["id", "zip", "weight", "day", "seen", "ok", "note"],
        [1, "01234", 1.125, day, day.replace(hour=10, second=1), True, 'a "b",\nc'],
        [2, "99501", b't="e"><v>#DIV/0!</v>', None, day, False, b"><f>1+1</f><v></v>"],
        ["Total", None, 1.125],
    ]
    content = workbook(Empty=[], Sales=[[None, *row] for row in rows], Other=[["x"], [1]])
    found = plan(content, "--sheet", "Sales", "--accept-cells", name="a.xlsx")
    assert " ".join(found["types"].values()) == "long string double date timestamp boolean string"
    assert found["preview"] == [
        ["1", "01234", "1.125", "2024-03-05", "2024-03-05T10:00:01", "true", 'a "b",\nc'],
        ["2", "99501", None, None, "2024-03-05T00:00:00", "false", None],
    ]
    assert ["line 4) has a leading zero" in warning for warning in found["warnings"]] == [True], found["warnings"]
    assert all(part in " ".join(found["notes"]) for part in ["above line 3", "line 6 ('Total')"]), found["notes"]


def repackaged(mistake):
    """A workbook with the single value 1234, and one mistake in its archive."""
    out, sheet = io.BytesIO(), "xl/worksheets/A.xml"
    kind = "http://schemas.openxmlformats.org/officeDocument/2006/relationships/officeDocument"
    with zipfile.ZipFile(io.BytesIO(workbook(A=[["id"], [1234]]))) as source, zipfile.ZipFile(out, "w") as archive:
        archive.writestr("_rels/.rels", f'<Relationships><Relationship Id="a" Type="{kind}" Target="xl/workbook.xml"/></Relationships>')
        if mistake == "duplicate":
            archive.writestr(sheet, source.read(sheet).replace(b"1234", b"5678"))
        for name in source.namelist():
            archive.writestr(name, source.read(name).replace(b'Target="', b'Target="xl/' if mistake == "path" else b'Target="'))
        header = archive.getinfo(sheet).header_offset
    data = bytearray(out.getvalue())
    if field := {"checksum": range(14, 18), "sizes": range(18, 26)}.get(mistake):
        data[header + field.start : header + field.stop] = bytes(len(field))
    return bytes(data)


@pytest.mark.ci
@pytest.mark.filterwarnings("ignore:Duplicate name")
@pytest.mark.parametrize("mistake", ["none", "checksum", "sizes", "path", "duplicate"])
def test_packaging_mistakes_of_a_workbook_are_tolerated(plan, mistake):
    assert plan(repackaged(mistake), name="a.xlsx")["preview"] == [["1234"]]


@pytest.mark.ci
@pytest.mark.parametrize("mistake", ["none", "checksum"])
def test_a_workbook_with_a_damaged_value_is_refused(delta, tmp_path, mistake):
    path = tmp_path / "a.xlsx"
    path.write_bytes(repackaged(mistake).replace(b"<v>1234", b"<v>1235"))
    assert "checksum" in delta.refuses(1, path)


@pytest.mark.ci
@pytest.mark.parametrize("damage", [(b"Oslo", b"Oslp"), (b"<v>1234", b"<v>1235"), (b'numFmtId="0"', b'numFmtId="1"')])
def test_damage_is_found_in_parts_that_are_not_parsed_to_their_end(delta, tmp_path, damage):
    path, original = tmp_path / "a.xlsx", workbook(A=[["id", "city"], [1234, b't="s"><v>0</v>']])
    with zipfile.ZipFile(io.BytesIO(original)) as source, zipfile.ZipFile(path, "w") as archive:
        archive.writestr("xl/sharedStrings.xml", "<sst><si><t>Oslo</t></si></sst>")
        for name in source.namelist():
            archive.writestr(name, source.read(name).replace(b"</sheetData>", b"</sheetData><mergeCells></mergeCells>"))
    path.write_bytes(path.read_bytes().replace(*damage))
    assert "checksum" in delta.refuses(1, path)


def test_sheets_are_chosen_and_appended(table, tmp_path):
    path = tmp_path / "a.xlsx"
    path.write_bytes(workbook(A=[["id", "n"], [1, 1.125]], B=[["n", "id"], [2.125, 2]], C=[["id", "n"], [3, "007"]]))
    assert "--sheet A, or --sheet B, or --sheet C" in table.refuses(1, path, "--sheet", "D")
    assert not warnings(table, path, "--sheet", "A", "--decimal-separator", ",")
    assert not warnings(table, path, "--sheet", "b", "--append")
    assert "leading zero" in table.refuses(1, path, "--sheet", "C", "--append")
    assert table.rows() == [{"id": 1, "n": 1.125}, {"id": 2, "n": 2.125}]
