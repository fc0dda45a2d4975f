"""The model-based test passes its first seeds and repeats itself."""

import gzip
import io
import random
import re
import subprocess
import sys
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from .markers import decode, new_marker, search, values


def run(*args):
    return subprocess.run([sys.executable, "-m", "model", *args], cwd=Path(__file__).parents[1], capture_output=True, text=True)


def test_seeds_pass_and_the_checks_see_data():
    done = run("--seeds", "1..8")
    assert done.returncode == 0, done.stdout + done.stderr
    for check in ("recipient reads", "old URLs tried", "stream polls", "tables read", "unencrypted markers found on the drive",
                  "versions verified on the standby", "failovers", "requests of directory users",
                  "events awaited", "reads under a rule", "earlier versions read under a rule", "samples in the portal",
                  "reads of a view",
                  "conflicts that list the changes", "dry runs that must widen", "reads of a tenant", "corrections", "objects restored",
                  "URLs tried after a rotation", "tables read with a grant"):
        assert re.search(rf"\b[1-9]\d* {check}", done.stdout), done.stdout


@pytest.mark.parametrize("seeds", [pytest.param("3", marks=pytest.mark.ci), "4..23"])
def test_a_share_at_the_defaults_gives_only_what_select_returns(seeds):
    done = run("--defaults", "--seeds", seeds, "--steps", "20")
    assert done.returncode == 0, done.stdout + done.stderr
    reads = [f"reads of {kind} tables with {surplus}" for kind in ("restricted", "unrestricted")
             for surplus in ("deleted rows", "dropped columns")]
    for check in *reads, "reads of withheld tables", "withheld files tried with credentials":
        assert re.search(rf"\b[1-9]\d* {check}", done.stdout), done.stdout


@pytest.mark.parametrize(("seeds", "steps"), [pytest.param("5", "8", marks=pytest.mark.ci), ("10,15,20,25,30,35,40", "40")])
def test_staff_list_and_read_exactly_what_is_granted(seeds, steps):
    done = run("--seeds", seeds, "--steps", steps)
    assert done.returncode == 0, done.stdout + done.stderr
    for check in "tables read with a grant", "reads refused without a grant":
        assert re.search(rf"\b[1-9]\d* {check}", done.stdout), done.stdout


def test_a_seed_repeats_its_steps():
    done = run("--seeds", "9,9", "--steps", "15", "--verbose")
    first, second = re.findall(r"^seed 9 .*\n((?: .*\n)+)", done.stdout, re.MULTILINE)
    assert first == second and len(first.splitlines()) > 15


@pytest.mark.ci
def test_markers_are_found_in_compressed_files():
    marker, file = new_marker(random.Random(1)), io.BytesIO()
    pq.write_table(pa.table({"note": [marker * 20]}), file, compression="gzip", write_statistics=False)
    block, sync = gzip.compress(marker.encode() * 20)[10:-8], bytes(range(16))
    avro = b"Obj\x01\x02\x14avro.codec\x0edeflate\x00" + sync + bytes([2, 2 * len(block)]) + block + sync
    for data in file.getvalue(), avro:
        assert (search(data), decode(data)) == (set(), {marker})


@pytest.mark.ci
@pytest.mark.parametrize("codec", ["snappy", "gzip", "zstd"])
def test_markers_are_found_in_dictionaries_and_footers(codec):
    used, unused, described = (new_marker(random.Random(n)) for n in range(3))
    schema, file = pa.schema([pa.field("note", pa.dictionary(pa.int32(), pa.string()), metadata={"example": described})]), io.BytesIO()
    pq.write_table(pa.table([pa.array([used, unused * 20]).dictionary_encode()[:1]], schema=schema), file, compression=codec)
    assert (values(file.getvalue()), decode(file.getvalue())) == ((used,), {used, unused, described})


@pytest.mark.parametrize("seeds", [pytest.param("1..3", marks=pytest.mark.ci), "4..13"])
def test_streams_pass_and_stop_inside_versions(seeds):
    done = run("--streams", "--seeds", seeds)
    assert done.returncode == 0, done.stdout + done.stderr
    complete = [rf"complete reads \({kind}\)" for kind in ("parquet", "delta", "iceberg", "poller")]
    for check in "resumptions inside a version", "empty files read", *complete:
        assert re.search(rf"\b[1-9]\d* {check}", done.stdout), done.stdout


@pytest.mark.ci
def test_a_full_drive_shortens_no_window_and_no_stream():
    done = run("--faults", "--seeds", "1", "--steps", "1", "--only", "full_drive")
    assert done.returncode == 0 and "full_drive 1" in done.stdout, done.stdout + done.stderr


@pytest.mark.parametrize(("nodes", "faults"), [("1", ["missing_drive"]), ("4", ["dead_node", "hung_node"])])
def test_no_tolerated_fault_shortens_a_window_or_a_stream(nodes, faults):
    done = run("--faults", "--seeds", "1..2", "--nodes", nodes, "--jobs", "1")
    assert done.returncode == 0, done.stdout + done.stderr
    for name in "full_drive", "wrong_clock", "full_store", "restart", *faults:
        assert re.search(rf"\b{name} [1-9]", done.stdout), done.stdout
    assert re.search(r"\b[1-9]\d* objects restored", done.stdout), done.stdout


def test_streams_pass_over_damaged_local_copies():
    done = run("--streams", "--seeds", "1..3", "--nodes", "3", "--steps", "15", "--only", "damage_local_copies")
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"\b[1-9]\d* local copies rejected", done.stdout), done.stdout


def test_a_poller_is_stopped_after_a_lost_publication():
    done = run("--streams", "--seeds", "155,170", "--verbose")
    assert done.returncode == 0, done.stdout + done.stderr
    assert len(re.findall(r"share publish\n.*read to the end\n.*(?:restore|promotion)", done.stdout)) >= 2, done.stdout


@pytest.mark.ci
def test_only_planned_widenings_give_more_through_a_restore_and_a_failover():
    done = run("--access", "--seeds", "2,3", "--steps", "12")
    assert done.returncode == 0 and "restore 1, fail_over 1" in done.stdout, done.stdout + done.stderr
