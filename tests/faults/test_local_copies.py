"""The node that a URL names serves a shared file from a disposable copy on its own drives."""

import contextlib
import random
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import delta_sharing
import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness.cluster import Cluster
from harness.copy_damage import KINDS, CopyDamage, copies_on
from harness.gauges import metric
from harness.rule_owner import Owner, counted
from harness.share_views import Shared
from harness.store import wait_for
from harness.volumes import volumes

MIB = 1 << 20
NO_CACHE = {"LAKEPORT_BLOCK_CACHE": "off"}
HITS, MISSES = (f'lakeport_local_copy_read_bytes_total{{result="{result}"}}' for result in ("hit", "miss"))
WRITTEN = "lakeport_local_copy_written_bytes_total"
RULES = {"plain": (), "columns": ("--columns", "id,noise"), "rows": ("--row-filter", "tenant = 1")}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Any]]:
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), env=NO_CACHE)
    try:
        yield cluster.start().nodes
    finally:
        cluster.close()


def configure(nodes: list[Any], name: str, value: str) -> None:
    nodes[0].cli("admin", "config", "set", "it", name, value)


def total(nodes: list[Any], counter: str) -> int:
    return sum(counted(node, counter) for node in nodes)


def wait_until_filled(nodes: list[Any]) -> None:
    """Or until the fills have stood still for long, on a drive that hangs."""
    with contextlib.suppress(AssertionError):
        wait_for(lambda: not any(metric(node, "lakeport_local_copy_fills") for node in nodes), "the fills are over", 10)


def copies(nodes: list[Any]) -> set[Path]:
    return set(copies_on(drive for node in nodes for drive in node.drives))


def rows_of(ids: range) -> pa.Table:
    return pa.table({"id": ids, "tenant": [n % 2 for n in ids], "noise": [random.Random(n).randbytes(1024) for n in ids]})


class Table:
    """A shared Delta table with files of the given MiB, whose URLs lead straight to their holders."""

    def __init__(self, nodes: list[Any], folder: Path, sizes: list[int], rule: str = "plain") -> None:
        self.nodes, self.rule, self.bucket, self.n_rows = nodes, rule, f"b{uuid.uuid4().hex[:10]}", 0
        configure(nodes, "delta_sharing.urls", "direct")
        nodes[0].s3().create_bucket(Bucket=self.bucket)
        for mib in sizes:
            self.append(mib)
        self.shared = Shared(lambda *args: nodes[0].cli(*args).stdout, folder, f"delta:{self.bucket}:t", *RULES[rule])

    def append(self, mib: int) -> None:
        rows = rows_of(range(self.n_rows, self.n_rows + mib * 1024))
        write_deltalake(f"s3://{self.bucket}/t", rows, mode="append", storage_options=self.nodes[0].storage_options())
        self.n_rows += len(rows)

    def read(self) -> float:
        """Checks what pandas reads. Returns the bytes from shards for each byte of the result."""
        before = total(self.nodes, "lakeport_shard_read_bytes_total")
        frame = delta_sharing.load_as_pandas(self.shared.url).sort_values("id")
        expected = rows_of(range(1, self.n_rows, 2) if self.rule == "rows" else range(self.n_rows))
        assert pa.array(frame["noise"]).equals(expected["noise"].combine_chunks())
        wait_until_filled(self.nodes)
        return float((total(self.nodes, "lakeport_shard_read_bytes_total") - before) / expected.nbytes)

    def read_thrice(self) -> float:
        assert self.read() > 0.9
        self.read()
        return self.read()


@pytest.mark.parametrize("rule", [pytest.param("plain", marks=pytest.mark.ci), "columns", "rows"])
def test_the_third_read_needs_no_shards(nodes: list[Any], tmp_path: Path, rule: str) -> None:
    # delta-rs uploads the large file in parts.
    table = Table(nodes, tmp_path, [1, 2, 24], rule)
    assert table.read_thrice() <= 0.05


@pytest.mark.ci
def test_a_column_is_kept_at_its_second_read_and_takes_only_its_own_space(nodes: list[Any], tmp_path: Path) -> None:
    others, url = copies(nodes), Table(nodes, tmp_path, [4]).shared.files()[0]["url"]
    for kept in 0, MIB // 2:
        assert requests.get(url, headers={"Range": f"bytes=0-{MIB // 2 - 1}"}, timeout=60).ok
        wait_until_filled(nodes)
        assert kept <= sum(copy.stat().st_blocks * 512 for copy in copies(nodes) - others) <= 1.2 * kept


def test_copies_move_to_flash(make_cluster: Callable[..., Any], tmp_path: Path) -> None:
    cluster = make_cluster(n_nodes=3, n_drives=1, env=NO_CACHE).start()
    table = Table(cluster.nodes, tmp_path, [2, 2])
    assert table.read_thrice() == 0 and copies(cluster.nodes)
    cluster.close()
    for node in cluster.nodes:
        (node.home / "flash").mkdir()
        node.args += ["--local-copies-dir", str(node.home / "flash")]
    cluster.start()
    wait_for(lambda: not copies(cluster.nodes), "the drives have lost their copies")
    wait_for(lambda: table.read() == 0, "the copies are on flash")
    assert not copies(cluster.nodes) and any(list(node.home.glob("flash/local-copies/*")) for node in cluster.nodes)


def test_an_iceberg_client_reads_from_copies_too(nodes: list[Any]) -> None:
    rows = rows_of(range(2_000))
    table = Owner(nodes[0], rows).share().recipient().iceberg("i")
    table.scan().to_arrow()
    for is_local in False, True:
        wait_until_filled(nodes)
        before = total(nodes, MISSES)
        assert table.scan().to_arrow().to_pydict() == rows.to_pydict()
        assert (total(nodes, MISSES) == before) == is_local


@pytest.mark.parametrize("rule", RULES)
def test_copies_can_be_filled_at_each_commit(nodes: list[Any], tmp_path: Path, rule: str) -> None:
    table, before = Table(nodes, tmp_path, [2, 2], rule), total(nodes, WRITTEN)
    configure(nodes, "local_copies.prepare", f"other,{table.shared.name}")
    for is_later in False, True:
        if is_later:
            table.append(2)
        wait_for(lambda: total(nodes, WRITTEN) - before >= table.n_rows * (512 if rule == "rows" else 1024), "they are filled")
        wait_until_filled(nodes)
        assert table.read() <= 0.05
    configure(nodes, "local_copies.prepare", "off")


def test_copies_survive_a_crash_and_damage_costs_only_speed(nodes: list[Any], tmp_path: Path) -> None:
    others, table, damage = copies(nodes), Table(nodes, tmp_path, [1, 1, 1]), CopyDamage(random.Random(1))
    assert table.read_thrice() == 0
    own = sorted(copies(nodes) - others)
    damage.remember(own)
    for kind in KINDS:
        assert damage.apply(kind, own) == 3
        assert table.read() > 0 and table.read() <= 0.05, kind

    url = table.shared.files()[0]["url"]
    (holder,) = (node for node in nodes if url.startswith(f"{node.endpoint}/"))
    content = requests.get(url, timeout=60).content
    holder.kill()
    holder.start()
    wait_for(lambda: metric(holder, "lakeport_local_copy_bytes") > 0, "it has found its copies")
    assert requests.get(url, timeout=60).content == content
    assert (counted(holder, HITS), counted(holder, MISSES)) == (len(content), 0)


def test_copies_are_encrypted_and_end_with_their_source(nodes: list[Any], tmp_path: Path) -> None:
    configure(nodes, "encryption.default", "sse-s3")
    others, table = copies(nodes), Table(nodes, tmp_path, [3])
    configure(nodes, "encryption.default", "off")
    assert table.read_thrice() == 0
    own, url = copies(nodes) - others, table.shared.files()[0]["url"]
    plaintext = requests.get(url, timeout=60).content[5_000:5_032]
    assert own and not any(plaintext in copy.read_bytes() for copy in own)

    nodes[0].cli("admin", "recovery-window", "set", f"it/{table.bucket}", "off", "--yes")
    nodes[0].cli("share", "remove", f"it/{table.shared.name}")
    wait_for(lambda: requests.get(url, timeout=60).status_code == 403, "the URL is revoked")
    for found in nodes[0].s3().list_objects_v2(Bucket=table.bucket)["Contents"]:
        nodes[0].s3().delete_object(Bucket=table.bucket, Key=found["Key"])
    wait_for(lambda: not own & copies(nodes), "the copies are removed")


def test_the_setting_bounds_them(nodes: list[Any], tmp_path: Path) -> None:
    for wrong in "25", "101%", "much":
        assert "such as 25%" in nodes[0].cli("admin", "config", "set", "it", "local_copies.size", wrong, check=False).stderr
    table = Table(nodes, tmp_path, [1] * 14)
    table.read()
    configure(nodes, "local_copies.size", "off")
    wait_for(lambda: not copies(nodes), "all copies are removed")
    configure(nodes, "local_copies.size", "3MiB")
    wait_for(lambda: table.read() and copies(nodes), "copies are filled again")
    kept, hits = copies(nodes), total(nodes, HITS)
    assert table.read() > 0 and total(nodes, HITS) > hits and copies(nodes) >= kept
    assert all(metric(node, "lakeport_local_copy_bytes") <= 3 * MIB for node in nodes)
    nodes[0].cli("admin", "config", "reset", "it", "local_copies.size")


def test_a_single_node_keeps_them_only_on_flash(make_store: Callable[..., Any], tmp_path: Path) -> None:
    nodes = [make_store(env=NO_CACHE).start()]
    table = Table(nodes, tmp_path, [1])
    table.read()
    assert total(nodes, MISSES) == 0 and not copies(nodes)
    nodes[0].kill()
    nodes[0].args += ["--local-copies-dir", str(tmp_path / "flash")]
    nodes[0].spawn()
    assert nodes[0].exit_code() != 0 and "mount or create that directory" in nodes[0].log()
    (tmp_path / "flash").mkdir()
    nodes[0].start()
    wait_for(lambda: table.read() == 0 and total(nodes, HITS), "the copies are on flash")


def test_they_give_way_to_uploads(make_cluster: Callable[..., Any], tmp_path: Path) -> None:
    cluster = make_cluster(n_nodes=3, n_drives=1, env=NO_CACHE)
    with volumes(tmp_path, on_disk=False) as memory:
        memory.give_to(cluster.nodes, 512)
        table, s3 = Table(cluster.start().nodes, tmp_path, [8] * 6), cluster.nodes[0].s3()
        assert table.read_thrice() <= 0.05
        for n in range(300):
            # Raises if a drive is full before its copies are gone.
            s3.put_object(Bucket=table.bucket, Key=f"more/{n}", Body=bytes(4 * MIB))
            if not copies_on(memory.outside(node.drives[0]) for node in cluster.nodes):
                break
        assert table.read_thrice() > 0.9


def test_a_hung_drive_fails_no_download(make_cluster: Callable[..., Any], tmp_path: Path) -> None:
    cluster = make_cluster(n_nodes=3, n_drives=4, env=NO_CACHE)
    with volumes(tmp_path, on_disk=True) as disks:
        disks.give_to(cluster.nodes[:1], 512)
        table = Table(cluster.start().nodes, tmp_path, [1] * 30)
        disks.freeze(cluster.nodes[0].drives[-1])
        assert table.read_thrice() < 0.5
        disks.thaw()
        wait_for(lambda: table.read() <= 0.05, "all files have copies")
