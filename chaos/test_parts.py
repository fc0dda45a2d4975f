"""What a run is made of, without a cluster."""

import os
import random
import re
import threading
from pathlib import Path
from unittest.mock import Mock, call

import cluster
import mutants
import pytest
import schedule
from cluster import wait_for
from faults import volatile
from harness import fuse_disk
from history import History
from load.clients import Load
from load.operator import Operator
from run import record
from topology import TOPOLOGIES, choose
from together import together

SCENARIOS = [file.stem for file in Path(__file__).parent.glob("scenarios/*.toml")]


@pytest.mark.parametrize("name", SCENARIOS)
def test_a_seed_chooses_the_faults(name):
    one, other, again = (schedule.Schedule(schedule.read(name), seed) for seed in (1, 2, 1))
    rounds = [one.round(n) for n in range(50)]
    assert rounds == [again.round(n) for n in range(50)] != [other.round(n) for n in range(50)]
    assert one.scenario.volatile or not schedule.OF_CACHES & one.weights.keys()
    for planned in rounds:
        assert planned and sum(fault.fault in schedule.DAMAGE for fault in planned) <= 1
        assert len(planned) == 1 or not {fault.fault for fault in planned} & schedule.ALONE


@pytest.mark.parametrize("name", SCENARIOS)
def test_a_seed_chooses_the_topology_and_faults_that_fit_it(name):
    scenario = schedule.read(name)
    topologies = [choose(seed, scenario.topologies) for seed in range(1, len(TOPOLOGIES) + 1)]
    assert {topology.name for topology in topologies} == set(scenario.topologies)
    for topology in topologies:
        plan = schedule.Schedule(scenario, 1, topology=topology)
        for planned in (plan.round(n) for n in range(50)):
            assert topology.nodes > 1 or not {fault.fault for fault in planned} & schedule.NEED_PEERS
            assert not planned[0].is_outage or len(planned) == 1 and planned[0].lasts >= scenario.outage_s[0]


def test_an_upgrade_comes_first_and_even_seeds_have_faults_in_its_middle():
    def steps(seed, upgrades):
        plan = schedule.Schedule(schedule.read("day"), seed, upgrades=upgrades)
        return {n: one.fault for n in range(1, 50) for one in plan.round(n) if one.fault.startswith("upgrade")}
    assert [steps(1, True), steps(2, True), steps(2, False)] == [{1: "upgrade"}, {1: "upgrade_half", 3: "upgrade"}, {}]


def test_a_load_that_is_held_does_nothing():
    load, n_steps, stepped = Load(), 0, threading.Event()

    def step():
        nonlocal n_steps
        n_steps += 1
        stepped.set()
    for n in range(4):
        load.start(f"c{n}", step)
    for _ in range(20):
        with load.held():
            before = n_steps
            # Others would have had their turn meanwhile.
            together(lambda _: None, range(100), at_once=4)
            assert n_steps == before
            stepped.clear()
        assert stepped.wait(10), "it goes on"
    load.stop()


def test_only_a_named_check_catches_a_mutant():
    assert mutants.finding_in("round 1: kill\ntorn: a read ended early\n") == ("torn", "a read ended early")
    slow = "calm: get was not answered\n"
    assert mutants.finding_in(slow, "UnheldBytes") and not mutants.finding_in(slow, "StaleTable")
    assert not mutants.finding_in("error: the binary is missing\nidle: no put was done\nin all: kill; 1\n")


def test_every_mutant_has_a_scenario():
    source = (Path(__file__).parents[1] / "crates/base/env/src/mutant.rs").read_text()
    assert re.findall(r"^    (\w+),$", source, re.MULTILINE) == list(mutants.MUTANTS)
    assert set(mutants.MUTANTS.values()) <= set(SCENARIOS)


def test_together():
    assert together(lambda n: n * n, range(30), at_once=3) == [n * n for n in range(30)]
    assert together(print, []) == []
    with pytest.raises(ZeroDivisionError):
        together(lambda n: 1 / n, range(3))


def test_rows_are_added_by_several_at_once(tmp_path):
    file = tmp_path / "record.md"
    together(lambda n: [record(file, [n, "x" * 20_000, m]) for m in range(50)], range(8))
    rows = file.read_text().splitlines()
    assert len(rows) == 400 and all(row.endswith(" |") and len(row) > 20_000 for row in rows)


def test_a_node_that_stands_still_while_it_stops_can_be_killed(tmp_path, monkeypatch):
    """As when the power goes during a restart."""
    monkeypatch.setattr(cluster, "STOPS_WITHIN_S", 10)
    monkeypatch.setattr(cluster.Node, "command", lambda _: ["60"])
    node = cluster.Cluster(tmp_path, TOPOLOGIES["1x12"], loopback=True).nodes[0]
    node.binary = "/bin/sleep"
    node.spawn()
    node.pause()
    # Until it has stopped, a SIGTERM would end it at once.
    os.waitid(os.P_PID, node.process.pid, os.WSTOPPED | os.WNOWAIT)
    # Another fault has it stand still again before it has ended.
    monkeypatch.setattr(node, "resume", lambda: None)
    stopped = threading.Event()
    threading.Thread(target=lambda: node.stop() or stopped.set(), daemon=True).start()
    wait_for(node.turn.locked, "somebody waits for its end")
    node.kill()
    assert stopped.wait(5)


def test_a_volatile_disk_has_what_was_flushed(tmp_path):
    file, four = tmp_path / "disk", bytes(4 * volatile.PAGE)
    file.write_bytes(four)
    disk = volatile.Volatile(file, random.Random(1))

    def transfer(start, size, data=b""):
        return memoryview(volatile.TRANSFER.pack(0, start, size, 0, 0, 0, 0) + data)
    across = volatile.PAGE - 10
    disk.write(fuse_disk.DISK, transfer(across, 30, b"x" * 30))
    assert disk.read(fuse_disk.DISK, transfer(across - 1, 32)) == b"\0" + b"x" * 30 + b"\0"
    assert file.read_bytes() == four
    disk.flush()
    assert file.read_bytes()[across:across + 30] == b"x" * 30
    disk.is_worn = True
    with pytest.raises(OSError):
        for _ in range(1000):
            disk.read(fuse_disk.DISK, transfer(0, 1))


def test_the_operator_does_not_erase_a_drive_that_was_added_with_an_unknown_outcome(tmp_path):
    removed = {"id": "old", "node": 2, "path": "/d1", "state": "removed"}
    disk, node = Mock(path=Path("/d1")), Mock()
    node.name = "n1"
    node.admin.side_effect = [{"drives": [removed]}, TimeoutError("timed out"), {"drives": [removed]}, {}]
    operator = Operator(Mock(nodes=[Mock(disks=[disk])]), Mock(pick=lambda: node), History(tmp_path / "history"), 1, (0, 0))
    operator.leaving = removed
    assert [operator.end(), operator.end()] == [False, True]
    assert node.admin.call_args_list.count(call("POST", "nodes/2/drives", {"path": "/d1"})) == 2
    disk.renew.assert_called_once()
