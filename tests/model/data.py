"""The model of what is stored: buckets, tables and objects. Nothing in it comes from the server."""

from collections.abc import Iterable
from dataclasses import dataclass, field

WAREHOUSE, DATA, VAULT = "lake", "data", "vault"
DELTA, ICEBERG = "delta", "iceberg"
# The namespace and the prefix that are shared as a whole.
NAMESPACE, PREFIX = "ns", "t"
SSE_S3 = "AES256"
KMS_KEYS = ["finance", "legal"]
TENANTS = ["acme", "other"]
CUSTOMERS = {"acme": "aaaaaaaa-0000-4000-8000-00000000000a", "other": "bbbbbbbb-0000-4000-8000-00000000000b"}
MARKED_COLUMNS = ["note", "ssn", "extra"]


@dataclass(eq=False)
class Bucket:
    """A bucket that is created again is another one."""

    name: str
    # Here and elsewhere, an encryption is SSE_S3, the name of a KMS key, or None.
    default_encryption: str | None = None
    is_over_quota: bool = False
    denies_plaintext: bool = False
    has_object_lock: bool = False
    sends_events: bool = False
    # The KMS key of a warehouse, and all that were ever assigned, by the folders that they applied to.
    required_key: str | None = None
    assigned_keys: set[tuple[str, str]] = field(default_factory=set)


@dataclass(eq=False)
class Row:
    # By the name that each column had when it was created.
    cells: dict[str, str]
    # The step that deleted it, or whose write failed.
    removed_at: int | None = None


@dataclass(eq=False)
class Table:
    """It keeps its identity through renames, and through drop and register."""

    format: str
    bucket: Bucket
    # NAMESPACE/NAME, or the folder of a Delta table.
    path: str
    # Present names of the columns, by their first names.
    columns: dict[str, str]
    encryption: str | None = None
    rows: list[Row] = field(default_factory=list)
    # `live`; `dropped` from the catalog with its files kept; or `erased`.
    state: str = "live"
    partitioned_by: str | None = None
    has_change_feed: bool = False
    has_renamed_columns: bool = False
    has_numeric_ids: bool = False
    # The KMS key that the catalog assigns to its files.
    own_key: str | None = None
    was_maintained: bool = False
    former_paths: set[str] = field(default_factory=set)
    # Where an Iceberg table's files are in its bucket, and its metadata file when it was dropped.
    folder: str = ""
    metadata_location: str = ""
    # The metadata file and the rows before the last change, if that was an append.
    before_append: tuple[str, list[Row]] | None = None
    registered_at: int = 0
    # How often it was registered after a drop, which ends its grants.
    registrations: int = 0
    # Counts of all changes, and of those after which a stream may fail.
    revision: int = 0
    disruptions: int = 0

    def __str__(self) -> str:
        return f"{self.format} {self.path}"

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def parent(self) -> str:
        return self.path.rpartition("/")[0]

    @property
    def is_live(self) -> bool:
        return self.state == "live"

    @property
    def required_key(self) -> str | None:
        return self.own_key or self.bucket.required_key

    def place(self) -> dict[str, str]:
        """As a share's entry names it."""
        if self.format == DELTA:
            return {"sourceType": DELTA, "bucket": self.bucket.name, "location": self.path}
        return {"sourceType": ICEBERG, "warehouse": self.bucket.name, "namespace": self.parent, "table": self.name}

    def move(self, path: str) -> None:
        self.former_paths.add(self.path)
        self.path = path

    def live_rows(self) -> list[Row]:
        return [row for row in self.rows if row.removed_at is None]

    def column_named(self, name: str) -> str | None:
        return next((column for column, present in self.columns.items() if present == name), None)

    def changed(self, is_append: bool = False) -> None:
        self.revision += 1
        if not is_append:
            self.disruptions += 1
            self.before_append = None


@dataclass(eq=False)
class DeltaEntry:
    """A name in the catalog for a folder of the bucket DATA, whichever table lies there."""

    warehouse: Bucket
    # NAMESPACE/NAME.
    path: str
    folder: str
    uuid: str
    is_dropped: bool = False

    def __str__(self) -> str:
        return f"the entry {self.path} of {self.folder}"


def markers_of(rows: Iterable[Row], columns: Iterable[str] = MARKED_COLUMNS) -> set[str]:
    marked = set(columns).intersection(MARKED_COLUMNS)
    return {value for row in rows for column, value in row.cells.items() if column in marked}


@dataclass(eq=False)
class Document:
    """An object version outside of tables, or a locked file of a table."""

    bucket: Bucket
    key: str
    body: bytes
    version: str | None = None
    is_tagged: bool = False
    # `COMPLIANCE`, `GOVERNANCE` or `hold`.
    lock: str | None = None
    exists: bool = True

    def __str__(self) -> str:
        return f"{self.bucket.name}/{self.key}"


@dataclass(frozen=True)
class Origin:
    """Where a marker was written."""

    description: str
    encryption: str | None
