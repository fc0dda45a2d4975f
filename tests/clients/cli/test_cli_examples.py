"""The examples of the top help and of the guides work in the order in which they are printed."""

import re
import shutil
import textwrap
from pathlib import Path

import pytest

from cli.test_tutorial import reader  # noqa: F401

GUIDES = Path(__file__).parents[3] / "docs/guides"
# What the guides assume.
START = """
lakeport alias set here http://localhost:9000 minioadmin minioadmin
lakeport mb here/analytics
lakeport table warehouse create here/lake
lakeport table namespace create here/lake/tpch
echo '{"id": 1, "day": "2026-01-01", "amount": 5, "customer": "acme"}' > rows.jsonl
for table in s3://analytics/{orders,returns,clones/q1,events/clicks} here/lake/tpch/customer; do
  lakeport table import rows.jsonl $table
done
"""
NEEDS_JQ = pytest.mark.skipif(not shutil.which("jq"), reason="needs jq")
SHARE = "lakeport share create here/sales emea s3://analytics/orders --columns id"


@pytest.mark.ci
def test_the_top_help_starts_with_the_main_job(reader):  # noqa: F811
    (reader.folder / "orders.csv").write_text("id,amount,margin\n1,5,2\n")
    commands = re.findall(r"^  (lakeport .*)", reader.paste("sh", "lakeport --help").partition("\n\n")[0], re.MULTILINE)
    printed = [reader.paste("sh", command) for command in commands]
    assert len(commands) == 10 and "Would widen access" in printed[-1]


@pytest.mark.parametrize(
    ("page", "assumed"),
    [("users-and-policies", ""), ("sharing", ""), pytest.param("../reference/revisions-and-plans", SHARE, marks=NEEDS_JQ, id="changes")],
)
def test_a_guide_works_in_page_order(reader, page, assumed):  # noqa: F811
    reader.paste("sh", "lakeport server ./data")
    reader.paste("sh", START + assumed)
    for block in re.findall(r"```sh\n(.*?)```", (GUIDES / f"{page}.md").read_text(), re.DOTALL):
        if "lakeport " in block:
            reader.paste("sh", textwrap.dedent(block).replace("https://lake.example.net", "http://localhost:9000"))
