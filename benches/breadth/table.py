"""What the benchmark has written to a table, with which it compares the responses."""

import functools
import io
import time
import uuid
from collections import Counter
from dataclasses import dataclass

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from harness.iceberg_tables import with_ids
from model.server import checked
from sharing import sales

from breadth.meter import Request
from breadth.site import Site, expect, in_parallel


@dataclass(frozen=True)
class File:
    """A Parquet file, whose columns have field ids from 1 on."""

    rows: pa.Table
    body: bytes
    first_id: int
    last_id: int

    @staticmethod
    def of(rows: pa.Table) -> "File":
        out, bounds = io.BytesIO(), pc.min_max(rows["id"]).as_py()
        pq.write_table(with_ids(rows, *range(1, rows.num_columns + 1)), out, store_schema=False)
        return File(rows, out.getvalue(), bounds["min"], bounds["max"])


@functools.cache
def small_file() -> File:
    """Ten rows of two customers. It is the content of all data files, except in the table with upserts."""
    rows = sales.rows(0, 10, 1)
    return File.of(rows.set_column(rows.column_names.index("customer"), "customer", pa.array(["c0", "c1"] * 5)))


def file_name() -> str:
    return f"part-{uuid.uuid4()}.parquet"


@dataclass(frozen=True)
class Commit:
    added: list[str]
    # How many rows it deletes, by file.
    deleted: Counter[str]
    # Its time is between these two.
    began: float
    ended: float


class Table:
    # Whether its version numbers in a share may be others than the positions in `commits`.
    is_renumbered = False
    # The table spec, and the path of the data files in the S3 API.
    source: str
    data_path: str

    def __init__(self, site: Site, bucket: str) -> None:
        self.site, self.bucket, self.name = site, bucket, f"t{uuid.uuid4().hex[:8]}"
        self.commits: list[Commit] = []

    @property
    def version(self) -> int:
        return len(self.commits) - 1

    def append(self) -> None:
        """Commits one more file."""
        raise NotImplementedError

    def name_in_manifest(self, path: str) -> str:
        """The name of the data file that the Iceberg endpoint lists under this path."""
        return path.rpartition("/")[2]

    def record(self, began: float, added: list[str], deleted: Counter[str] | None = None) -> None:
        self.commits.append(Commit(added, deleted or Counter(), began, time.time()))

    def version_at(self, moment: float) -> range:
        """The versions that may have been the latest then."""
        surely = max((n for n, commit in enumerate(self.commits) if commit.ended < moment), default=0)
        possibly = max((n for n, commit in enumerate(self.commits) if commit.began < moment), default=0)
        return range(surely, possibly + 1)

    def files(self, version: int) -> dict[str, int]:
        """The number of deleted rows of each file."""
        found: dict[str, int] = {}
        for commit in self.commits[:version + 1]:
            found |= dict.fromkeys(commit.added, 0)
            for name, n_rows in commit.deleted.items():
                found[name] += n_rows
        return found

    def owners_read(self) -> Request:
        """The HEAD and the GET of a data file, as root."""
        path = f"{self.data_path}/{self.commits[0].added[0]}"

        def send() -> bytes:
            checked(self.site.signed("HEAD", path))
            return self.site.get(path)

        return Request(send, lambda body: expect(body, small_file().body, path))

    def owners_download(self) -> Request:
        """A GET of each data file, as root."""
        paths = [f"{self.data_path}/{name}" for name in self.files(self.version)]
        return Request(lambda: in_parallel(self.site.get, paths), lambda bodies: expect(set(bodies), {small_file().body}, "the files"))
