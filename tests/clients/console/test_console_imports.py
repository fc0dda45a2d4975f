"""The console's import page answers the importer's questions."""

import gzip

import openpyxl
import pytest
from harness.browser import expect

from console import test_console_losses as losses

site, ui = losses.site, losses.ui


@pytest.fixture
def upload(ui, tmp_path):
    losses.visit(ui, "import")

    def send(name, content):
        (tmp_path / name).write_bytes(content)
        ui.upload("Choose file", tmp_path / name)

    return send


def cells(ui):
    return expect(ui.top().locator("tbody td"))


def import_button(ui):
    return expect(ui.top().get_by_role("button", name="Import", exact=True))


@pytest.mark.ci
def test_an_encoding_is_chosen_by_its_preview(ui, upload):
    upload("cities.csv", "id,city\n1,Wrocław\n2,Łódź\n".encode("cp1250"))
    ui.check("import-encodings", "1,Wroc³aw … 2,£ódŸ")
    import_button(ui).to_be_disabled()
    ui.click("Western European (windows-1252)", "radio")
    cells(ui).to_have_text(["1", "Wroc³aw", "2", "£ódŸ"])
    ui.click("Central European (windows-1250)", "radio")
    cells(ui).to_have_text(["1", "Wrocław", "2", "Łódź"])
    ui.check("import-encoding-chosen", "2 rows and 2 columns")
    ui.click("Import")
    ui.see("All 2 rows of version")
    ui.see("Wrocław")


def test_the_encodings_show_a_line_that_comes_after_the_preview(ui, upload):
    rows = "".join(f"{n},Tokyo\n" for n in range(50_000))
    upload("cities.csv.gz", gzip.compress(f"id,city\n{rows}7,東京\n".encode("shift_jis")))
    ui.see("7,東京")
    ui.click("Japanese (shift_jis)", "radio")
    ui.see("50,001 rows")
    upload("--prices & more.tsv", b"item\tprice, EUR\nbolt\t1,5\n")
    cells(ui).to_have_text(["bolt", "1.5"])
    expect(ui.top().get_by_role("radio")).to_have_count(0)


def test_a_workbook_is_asked_about_step_by_step_and_the_next_one_again(ui, upload, tmp_path):
    book = openpyxl.Workbook()
    for row in (["name", "price", "cost"], ["Acme", "#N/A", 7], ["Globex", 20, 11]):
        book.active.append(row)
    book.active.column_dimensions["C"].hidden = True
    book.create_sheet("Notes").append(["draft"])
    book.save(path := tmp_path / "book.xlsx")
    upload("offers.xlsx", path.read_bytes())
    ui.click("Sheet: Sheet")
    ui.check("import-hidden", "1 hidden column (C 'cost')")
    ui.click("Hidden cells: skip")
    ui.click("Accept error, merged and uncalculated cells")
    cells(ui).to_have_text(["Acme", "null", "Globex", "20"])
    upload("others.xlsx", path.read_bytes())
    ui.see("2 sheets have values")
    import_button(ui).to_be_disabled()


def test_an_append_is_asked_about_its_zone_and_its_footer(site, ui, upload, tmp_path):
    (first := tmp_path / "first.csv").write_text("id,at\n1,2026-03-31 23:30Z\nprinted,today\n")
    site.s3().create_bucket(Bucket="files")
    site.cli("table", "import", str(first), "it/files/t", "--format", "delta", "--skip-footer", "1")
    losses.visit(ui, "import?bucket=files&name=t&mode=append&format=delta")
    upload("more.csv", b"id,at\n2,2026-04-01 08:00\n3,2026-04-01 09:00\n")
    ui.check("import-questions", "Footer rows: 0")
    ui.click("Footer rows: 0")
    ui.click("at as timestamptz")
    ui.see("2 rows and 2 columns")
    ui.click("Import")
    ui.see("All 3 rows")

    losses.visit(ui, "import?bucket=files&name=t&mode=overwrite&format=delta")
    upload("none.csv", b"id,at\n")
    ui.click("Allow an empty table")
    ui.see("0 rows and 2 columns")
    ui.click("Import")
    ui.click("Replace all rows")
    ui.see("The table is empty")
