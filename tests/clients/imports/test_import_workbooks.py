"""An imported workbook has what Excel shows, or the import asks.

openpyxl, XlsxWriter and pandas write the files, and openpyxl is the oracle.
"""

import datetime
import io
import json
import subprocess
import zipfile

import openpyxl
import pandas as pd
import pytest
import xlsxwriter
from harness.store import BINARY

from imports import test_import_tables as base
from imports import test_import_text as text

delta, plan = base.delta, text.plan
PEOPLE = [["id", "salary", "name"], [1, 95000, "Al"], [2, 65000, "Bo"], [3, 70000, "Cy"]]


def by_xlsxwriter(rows, edit=lambda sheet: None, **options):
    """A cell is a value, or a pair of a value and its number format."""
    out = io.BytesIO()
    with xlsxwriter.Workbook(out, options) as book:
        sheet = book.add_worksheet("R&D")
        for line, row in enumerate(rows):
            for at, cell in enumerate(row):
                value, code = cell if isinstance(cell, tuple) else (cell, 0)
                sheet.write(line, at, value, book.add_format({"num_format": code}))
        edit(sheet)
    return out.getvalue()


def by_openpyxl(rows, edit=lambda sheet: None):
    book, out = openpyxl.Workbook(), io.BytesIO()
    for line, row in enumerate(rows, 1):
        for at, cell in enumerate(row, 1):
            value, code = cell if isinstance(cell, tuple) else (cell, "General")
            book.active.cell(line, at, value).number_format = code
    edit(book.active)
    book.save(out)
    return out.getvalue()


def by_pandas(rows):
    header, *rows = ([cell[0] if isinstance(cell, tuple) else cell for cell in row] for row in rows)
    pd.DataFrame(rows, columns=header).to_excel(out := io.BytesIO(), index=False)
    return out.getvalue()


def in_1904(rows):
    return by_xlsxwriter(rows, date_1904=True, constant_memory=True)


def column(*cells):
    return [["id", "v"], *enumerate(cells, 1)]


def values(found):
    return [row[1] for row in found["preview"]]


def answers(error):
    """The options that answer an import's question."""
    found = (one["parameters"] for one in error["diagnostics"] if one["code"] == "ImportAnswer")
    return [f"--{one['option']}" + ("" if one["value"] == "on" else f"={one['value']}") for one in found]


@pytest.mark.ci
@pytest.mark.parametrize("write", [by_xlsxwriter, by_openpyxl, by_pandas, in_1904])
def test_an_ordinary_workbook_has_its_values_and_no_warning(plan, write):
    numbers = ["General", "0", "0.00", "#,##0", "0.0%", "0.00E+00", "# ?/?", '0.0 "days"', "#,##0.00 [$€-407]", "0.0;[Red](0.0)",
               '_("$"* #,##0.00_);_("$"* \\(#,##0.00\\);_("$"* "-"??_);_(@_)']
    dates = ["mm-dd-yy", "d-mmm-yy", "DD.MM.YYYY hh:mm", '"Due "yyyy-mm-dd', 'yyyy"年"m"月"d"日"', "[$-F800]dddd, mmmm dd, yyyy"]
    rows = [[f"~{n}!", n > 0, *((n * 1.125, code) for code in numbers), *((datetime.datetime(2024, 3, 5 + n, 6), code) for code in dates)]
            for n in (-1, 0, 7)]
    content = write([[f"c{n}" for n in range(len(rows[0]))], *rows])
    found = plan(content, name="a.xlsx")
    parse = {"string": str, "boolean": json.loads, "double": float, "timestamp": datetime.datetime.fromisoformat}
    read = [tuple(parse[kind](value) for kind, value in zip(found["types"].values(), row, strict=True)) for row in found["preview"]]
    assert (read, found["warnings"]) == (list(openpyxl.load_workbook(io.BytesIO(content)).active.values)[1:], [])


def replaced(content, old, new):
    """The workbook with a text replaced in its parts and their names."""
    with zipfile.ZipFile(io.BytesIO(content)) as source, zipfile.ZipFile(out := io.BytesIO(), "w") as copy:
        parts = {name: source.read(name).decode() for name in source.namelist()}
        assert any(old in part for part in parts.values())
        for name, part in parts.items():
            copy.writestr(name.replace(old, new), part.replace(old, new))
    return out.getvalue()


@pytest.mark.ci
@pytest.mark.parametrize("markup, value", [
    ('t="b"><v>false</v>', "false"),
    ('t="n"><v><![CDATA[12]]></v>', "12"),
    ('t="str"><v>a<![CDATA[<b]]></v>', "a<b"),
    ('t="str"><f>X1</f><v>a_x0009_b</v>', "a\tb"),
    ('t="inlineStr"><is><t>_x20AC__xD83D__xDE00_</t></is>', "€😀"),
    ('t="inlineStr"><is><t xml:space="preserve"> a </t></is>', " a "),
    ('t="inlineStr"><is><t>\n  a\n</t></is>', "a"),
    ('t="e"><v>#SPILL!</v>', None),
])
def test_a_cell_with_less_common_markup_has_its_value(plan, markup, value):
    content = replaced(by_openpyxl(column(77)), 't="n"><v>77</v>', markup)
    if value is None:
        assert "1 cell with an error such as #N/A (starting at B2)" in plan(content)["message"]
    assert values(plan(content, "--accept-cells")) == [value]


@pytest.mark.ci
def test_a_sheet_at_an_unusual_path_is_not_read_without_its_formats(plan):
    content = replaced(by_openpyxl(column((45356, "yyyy-mm-dd"))), "xl/worksheets/", "worksheets/")
    assert "not where Excel stores it" in plan(content)["message"]
    openpyxl.load_workbook(io.BytesIO(content)).save(saved := io.BytesIO())
    assert values(plan(saved.getvalue())) == ["2024-03-05"]


def hide_by_openpyxl(sheet):
    sheet.column_dimensions["B"].hidden = sheet.row_dimensions[3].hidden = True


def hide_by_xlsxwriter(sheet):
    sheet.set_column("B:B", 0)
    sheet.set_row(2, options={"hidden": True})
    # These have no values.
    sheet.set_column("D:XFD", options={"hidden": True})
    sheet.set_row(8, options={"hidden": True})


@pytest.mark.ci
@pytest.mark.parametrize("write, hide", [(by_openpyxl, hide_by_openpyxl), (by_xlsxwriter, hide_by_xlsxwriter)])
def test_hidden_cells_need_an_answer(plan, write, hide):
    content = write([*PEOPLE, [4, 1, ("secret", ";;;")]], hide)
    error = plan(content, "--yes")
    assert all(part in error["message"] for part in ("1 hidden column (B 'salary')", "1 hidden row (3)", "C5")), error
    assert answers(error) == ["--hidden=skip", "--hidden=include"]
    skipped, included = (plan(content, "--hidden", action) for action in ("skip", "include"))
    assert (skipped["preview"], skipped["warnings"]) == ([["1", "Al"], ["3", "Cy"], ["4", None]], [])
    assert (values(included), included["warnings"]) == (["95000", "65000", "70000", "1"], [])


def test_a_filter_that_was_left_on_needs_an_answer(plan):
    def filter_rows(sheet):
        sheet.autofilter("A1:C4")
        sheet.filter_column("B", "x > 66000")
        sheet.set_row(2, options={"hidden": True})

    assert "1 hidden row (3)" in plan(by_xlsxwriter(PEOPLE, filter_rows))["message"]


def test_a_skipped_row_of_one_column_is_no_empty_row(plan):
    content = by_openpyxl([row[:2] for row in PEOPLE], hide_by_openpyxl)
    for options in [], ["--keep-all-rows"]:
        found = plan(content, "--hidden", "skip", *options)
        assert (found["preview"], found["warnings"]) == ([["1"], ["3"]], [])


def test_the_answer_about_hidden_cells_holds_for_one_import(delta, tmp_path):
    (path := tmp_path / "a.xlsx").write_bytes(by_openpyxl(PEOPLE, hide_by_openpyxl))
    assert "--hidden skip" in delta.refuses(1, path)
    assert "Leaving out 1 hidden column" in delta.imports(path, "--hidden", "skip").stderr
    assert "--hidden skip" in delta.refuses(1, path, "--append", "--add-columns")
    assert delta.rows() == [{"id": 1, "name": "Al"}, {"id": 3, "name": "Cy"}]


def with_sheet(state, rows=(["pay"], [1])):
    def add(sheet):
        other = sheet.parent.create_sheet("Pay", 0)
        other.sheet_state = state
        for row in rows:
            other.append(row)

    return by_openpyxl(PEOPLE, add)


@pytest.mark.ci
def test_a_choice_of_sheets_needs_an_answer(plan):
    content = with_sheet("visible")
    assert answers(plan(content)) == answers(plan(content, "--sheet", "other")) == ["--sheet=Pay", "--sheet=Sheet"]
    assert [plan(content, option)["rows"] for option in answers(plan(content))] == [1, 3]
    assert plan(with_sheet("visible", []))["rows"] == 3


@pytest.mark.parametrize("state", ["hidden", "veryHidden"])
def test_a_hidden_sheet_is_read_only_by_name_and_on_request(plan, state):
    content = with_sheet(state)
    assert "--sheet Pay to choose this hidden one" in plan(content)["remedy"]
    assert answers(plan(content, "--sheet", "pay")) == answers(plan(content, "--sheet", "pay", "--hidden", "skip")) == ["--hidden=include"]
    assert plan(content, "--sheet", "pay", "--hidden", "include")["rows"] == 1
    assert plan(content, "--hidden", "skip")["rows"] == plan(content, "--sheet", "Sheet")["rows"] == 3


def test_a_value_that_is_merged_across_rows_needs_an_answer(plan):
    content = by_openpyxl(column("east", None, "west"), lambda sheet: sheet.merge_cells("B2:B3"))
    assert "1 merged range across rows (starting at B2)" in plan(content)["message"]
    assert values(plan(content, *answers(plan(content)))) == ["east", None, "west"]
    titled = by_openpyxl([["Staff"], [], [], *PEOPLE], lambda sheet: sheet.merge_cells("A1:C2"))
    assert plan(titled)["rows"] == 3


def as_array(rows):
    return by_xlsxwriter(rows, lambda sheet: sheet.write_array_formula("B2:B3", "{=A2:A3*2}"))


@pytest.mark.parametrize("write", [by_xlsxwriter, by_openpyxl, by_pandas, as_array])
def test_an_uncalculated_formula_is_null_only_on_request(plan, write):
    content = write(column("=A2*2", "=A3*2", 0))
    assert "2 formulas without a saved result (starting at B2)" in plan(content)["message"]
    assert values(plan(content, "--accept-cells")) == [None, None, "0"]


def test_saved_results_are_kept(plan):
    content = by_xlsxwriter(column("=A2-1", None), lambda sheet: sheet.write_formula("B3", "=A3-1", None, 1))
    assert "not yet calculated" in plan(content)["message"]
    assert values(plan(content, "--accept-cells")) == ["0", "1"]
    with xlsxwriter.Workbook(out := io.BytesIO()) as book:
        book.set_calc_mode("manual")
        book.add_worksheet().write_column("A1", ["v", "=1-1"])
    found = plan(out.getvalue())
    assert (found["preview"], found["warnings"]) == ([["0"]], [])


@pytest.mark.parametrize("cell, shown", [
    *(((33001, built_in), "1990-05-08") for built_in in (27, 31, 55, 58, 71)),
    ((0.5, 32), "12:00:00"), ((1.5, "[h]:mm"), "36:00:00"), ((99501, "00000"), "99501"), ("123", "123")])
def test_a_cell_is_read_as_shown(plan, cell, shown):
    found = plan(by_xlsxwriter(column(cell)))
    assert (values(found), found["warnings"]) == ([shown], [])


@pytest.mark.parametrize("cells, stored, named", [
    (["1.1", "1.10"], ["1.1", "1.10"], "'1.10' (a.xlsx, line 3) is text"), ([(1234, "00000")], ["01234"], "leading zero")])
def test_a_cell_that_a_number_would_spell_differently_stays_text(plan, cells, stored, named):
    found = plan(by_openpyxl(column(*cells)), name="a.xlsx")
    (warning,) = found["warnings"]
    assert values(found) == stored and named in warning


@pytest.mark.parametrize("cells, stored, named", [
    ([(12345678, "000-00-0000")], ["12345678"], "number format"),
    ([(2500000, "0.0,,")], ["2500000"], "number format"),
    ([(1, '"Yes";;"No"')], ["1"], "number format"),
    ([(5, '"$"0'), (6, '0" €"')], ["5", "6"], "'6' (a.xlsx, line 3)"),
    ([(1.5, "h:mm")], ["1900-01-01T12:00:00"], "number format"),
    (["low", "high", (0.15, "0%")], ["low", "high", "0.15"], "'0.15' (a.xlsx, line 4)"),
])
def test_a_cell_that_shows_something_else_needs_an_answer(plan, cells, stored, named):
    content = by_openpyxl(column(*cells))
    error = plan(content, name="a.xlsx")
    assert named in error["message"]
    assert values(plan(content, answers(error)[0])) == stored


def test_a_number_of_sixteen_digits_may_have_lost_one(plan):
    content = by_openpyxl(column(4111111111111110))
    assert "15 digits that a workbook keeps (starting at B2)" in plan(content)["message"]
    assert values(plan(content, "--accept-cells")) == ["4111111111111110"]


def test_a_padded_number_is_appended_to_text_and_to_numbers(delta, tmp_path):
    delta.imports(base.written(tmp_path / "a.csv", "id,v\n1,01234\n"))
    (path := tmp_path / "a.xlsx").write_bytes(by_openpyxl([["id", "v"], [(2, "000"), (1234, "00000")]]))
    assert "column 'id': '002'" in delta.refuses(1, path, "--append")
    delta.imports(path, "--append", "--type", "id=long")
    assert delta.rows() == [{"id": 1, "v": "01234"}, {"id": 2, "v": "01234"}]


@pytest.mark.parametrize("content, options, named", [
    ("v,n\n96385074,1\n4.00638E+12,2\n", [], "line 3) may be an identifier"),
    ("v;n\nA1;1\nB2;2\n4,00638E+12;3\n", [], "line 4) may be an identifier"),
    ("v;n\n1.250;1,5\n2.5;2,25\n", [], "another column has decimal commas"),
    ("v,n\n01/02/2024,12/25/2024\n13/02/2024,12/26/2024\n", [], "have the month first"),
    ("v,n\n01.02.2024,12.25.2024\n", [], "have the month first"),
    ("v,n\n01/02/2024,25/12/2024\n", ["--date-format", "%m/%d/%Y", "--type", "n=string"], "have the day first"),
])
def test_a_doubtful_export_needs_an_answer(plan, content, options, named):
    error = plan(content, *options)
    assert named in error["message"] and "preview" in plan(content, *options, answers(error)[0])


def test_measurements_and_consistent_dates_have_no_warning(plan):
    assert plan("a,b,c,d\n4.00638E+12,1.5E+03,01.02.2024,25.12.2024\n0.5,2,03.04.2024,01.12.2024\n")["warnings"] == []


@pytest.mark.parametrize("name, content", [("a b.TSV", "item\tprice, EUR\nbolt\t1,5\n"), ("a.csv", "{a},b\n01,2\n")])
def test_named_standard_input_is_read_like_the_file(plan, name, content):
    command = [BINARY, "table", "import", "-", "--stdin-name", name, "--dry-run", "--json"]
    piped, found = json.loads(subprocess.check_output(command, input=content, text=True)), plan(content, name=name)
    assert all(piped[key] == found[key] for key in ("schema", "preview", "warnings"))
