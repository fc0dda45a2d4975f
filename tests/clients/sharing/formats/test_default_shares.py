"""Without options, pandas and PyIceberg get a table's present rows, whatever its files hold."""

from contextlib import closing

import delta_sharing
import pyarrow as pa
import pytest
from harness.featured_tables import PRESENT, WRITERS, Lake
from harness.rule_readers import rows_of
from harness.store import Store

IN_CI = "delta_everything", "iceberg_everything"


@pytest.fixture(scope="module")
def lake(tmp_path_factory):
    with closing(Store(tmp_path_factory.mktemp("defaults"), n_drives=1)) as store:
        yield Lake(store.start(), "lake")


def check_python_clients(reader, expected):
    """A time that arrives without a zone counts as UTC."""
    for options in {}, {"use_delta_format": False}, {"use_delta_format": True}:
        found = pa.Table.from_pandas(delta_sharing.load_as_pandas(reader.url("t"), **options), preserve_index=False)
        assert rows_of(found.cast(expected.schema)) == rows_of(expected), options
    table = reader.iceberg("t")
    assert rows_of(table.scan().to_arrow()) == rows_of(expected)
    assert rows_of(table.scan("part = 'p1'").to_arrow()) == [row for row in rows_of(expected) if row["part"] == "p1"]
    assert not reader.markers("t")


@pytest.mark.parametrize("name", [pytest.param(name, marks=[pytest.mark.ci] * (name in IN_CI)) for name in WRITERS])
def test_python_clients_get_the_present_rows(lake, name):
    WRITERS[name](lake, name)
    check_python_clients(lake.share(name), PRESENT)
