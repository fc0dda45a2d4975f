"""The model-based test passes its first seeds, repeats itself, and finds the faults of an earlier release."""

import gzip
import io
import os
import random
import re
import subprocess
import sys
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from harness.last_release import RELEASE_4FED1F5, built, needs_4fed1f5

from .markers import decode, new_marker, search, values

needs_566f0a91 = pytest.mark.skipif(not built("566f0a91"), reason="needs the binary of 566f0a91: run `make last-release RELEASE=566f0a91`")


def run(*args, binary=None):
    env = os.environ | ({"LAKEPORT_BIN": str(binary)} if binary else {})
    return subprocess.run([sys.executable, "-m", "model", *args], cwd=Path(__file__).parents[1], env=env, capture_output=True, text=True)


def test_seeds_pass_and_the_checks_see_data():
    done = run("--seeds", "1..8")
    assert done.returncode == 0, done.stdout + done.stderr
    for check in ("recipient reads", "old URLs tried", "stream polls", "tables read", "unencrypted markers found on the drive",
                  "versions verified on the standby", "failovers", "requests of directory users",
                  "events awaited", "reads under a rule", "samples in the portal",
                  "reads of a view",
                  "conflicts that list the changes", "dry runs that must widen", "reads of a tenant", "corrections", "objects restored"):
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


@needs_566f0a91
def test_other_tenants_dictionaries_are_found_in_an_earlier_release():
    done = run("--seeds", "1,10", "--steps", "1", binary=built("566f0a91"))
    for format in "iceberg", "delta":
        assert re.search(rf"dictionaries to {format} .*\n  withheld-value", done.stdout), done.stdout + done.stderr


@needs_4fed1f5
def test_faults_of_an_earlier_release_are_found():
    """Which seed finds a fault depends on the model's actions, so seeds are tried until each is found."""
    missing = {"withheld-row", "plaintext-object", "table-damaged", "stale-url", "lock-broken"}
    for first in range(1, 150, 10):
        done = run("--seeds", f"{first}..{first + 9}", binary=RELEASE_4FED1F5)
        missing -= set(re.findall(r"^([a-z-]+) \(.*: seeds ", done.stdout, re.MULTILINE))
        if not missing:
            break
    assert not missing, done.stdout + done.stderr


@pytest.mark.parametrize("seeds", [pytest.param("1..3", marks=pytest.mark.ci), "4..13"])
def test_streams_pass_and_stop_inside_versions(seeds):
    done = run("--streams", "--seeds", seeds)
    assert done.returncode == 0, done.stdout + done.stderr
    complete = [rf"complete reads \({kind}\)" for kind in ("parquet", "delta", "iceberg", "poller")]
    for check in "resumptions inside a version", "empty files read", *complete:
        assert re.search(rf"\b[1-9]\d* {check}", done.stdout), done.stdout


def test_streams_pass_over_damaged_local_copies():
    done = run("--streams", "--seeds", "1..3", "--nodes", "3", "--steps", "15", "--only", "damage_local_copies")
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"\b[1-9]\d* local copies rejected", done.stdout), done.stdout


def test_a_poller_is_stopped_after_a_lost_publication():
    done = run("--streams", "--seeds", "155,170", "--verbose")
    assert done.returncode == 0, done.stdout + done.stderr
    assert len(re.findall(r"share publish\n.*read to the end\n.*(?:restore|promotion)", done.stdout)) >= 2, done.stdout


# File ids differ from run to run, so a new order shows only in some of the seeds that can have one.
STREAM_FAULTS = {
    "midnight reorders files": ("1..20 --only parquet --only delta --only midnight", "stream-(missed|repeated)-rows"),
    "a new key reorders files": ("1..10 --only parquet --only delta --only rotate_key", "stream-(missed|repeated)-rows"),
    "a vacuum ends a stream": ("2 --only parquet --only engine_cleanup", "stream-failed: .* can't be read"),
    "snapshot expiry ends a stream": ("4 --only parquet --only engine_cleanup", "stream-failed: .* a snapshot has expired"),
    "a delay takes versions back": ("1 --only parquet --only publish", "stream-failed: .* not published yet"),
    "times are commit times": ("1..10 --only poller --only publish --ignore stream-failed", "stream-missed-rows"),
    "a promotion reuses numbers": ("4 --only parquet --only promote", "stream-missed-rows"),
    "a commit ends an Iceberg stream": ("1 --only iceberg --only append", "stream-failed: .* not among the 1 ancestors"),
    "a pin fails a writer's cleanup": ("1..5 --only poller --only publish --only engine_cleanup --ignore stream-failed", "command-refused"),
}


@needs_566f0a91
@pytest.mark.parametrize("fault", STREAM_FAULTS)
def test_stream_faults_of_an_earlier_release_are_found(fault):
    selection, violation = STREAM_FAULTS[fault]
    done = run("--streams", "--steps", "14", "--seeds", *selection.split(), binary=built("566f0a91"))
    assert re.search(rf"^  {violation}", done.stdout, re.MULTILINE), done.stdout + done.stderr


@pytest.mark.ci
def test_only_planned_widenings_give_more_through_a_restore_and_a_failover():
    done = run("--access", "--seeds", "2,3", "--steps", "12")
    assert done.returncode == 0 and "restore 1, fail_over 1" in done.stdout, done.stdout + done.stderr


ACCESS_FAULTS = {
    "a restore unmasks a table": ("4 --steps 16 --only restore --only add_by_name --only restrict_table",
                                  r"restore the backup.*\n  widened-without-plan: s\.b has .*ssn"),
    "a rebuild publishes a removed table": ("3 --only remove --only rebuild", r"widened-without-plan: s\.\w__dbt_tmp"),
    "an own mask ends with the rule": ("1 --steps 20 --only set_rule --only restrict_table --only remove_rule",
                                       r"--remove-rule.*\n  own-restriction-lost"),
}


@pytest.mark.skipif(not built("1a1af416"), reason="needs the binary of 1a1af416: run `make last-release RELEASE=1a1af416`")
@pytest.mark.parametrize("fault", ACCESS_FAULTS)
def test_access_faults_of_an_earlier_release_are_found(fault):
    selection, violation = ACCESS_FAULTS[fault]
    done = run("--access", "--seeds", *selection.split(), binary=built("1a1af416"))
    assert re.search(violation, done.stdout), done.stdout + done.stderr
