"""What control groups take from a node: processor time, and requests of a drive. Nothing fails, it only takes long."""

import errno
import os
from contextlib import contextmanager, suppress
from pathlib import Path

from harness import processes

GROUPS = Path("/sys/fs/cgroup")
# What a worn disk still does.
SLOW_IOPS = 20
PERIOD_US = 100_000
# Of one processor.
SLOW_SHARE = 0.1


def possible():
    return all((GROUPS / kind / "cgroup.procs").exists() for kind in ("blkio", "cpu"))


@contextmanager
def held(node, kind, **limits):
    """The node is in a control group of its own with these limits."""
    # The name of the run's folder is no other's.
    group = GROUPS / kind / f"{node.home.parent.name}-{node.name}-{id(limits):x}"
    group.mkdir()
    try:
        for name, value in limits.items():
            try:
                # The kernel takes one device in each write.
                for line in str(value).splitlines():
                    (group / f"{kind}.{name.replace('__', '.')}").write_text(line)
            except OSError as error:
                # Another fault has just removed the drive.
                if error.errno != errno.ENODEV:
                    raise
        move(node.process.pid, group)
        with suppress(*processes.ENDED):
            for worker in processes.workers(node.process.pid):
                move(worker, group)
        yield
    finally:
        for pid in (group / "cgroup.procs").read_text().split():
            move(pid, GROUPS / kind)
        group.rmdir()


def move(pid, group):
    """Another fault may have killed the node: then there is nobody to be slow."""
    with suppress(ProcessLookupError):
        (group / "cgroup.procs").write_text(str(pid))


def clear(home):
    """Takes away what a run left that was cut off. Its processes have ended."""
    for kind in ("blkio", "cpu"):
        for group in (GROUPS / kind).glob(f"{home.name}-*"):
            group.rmdir()


def slow(node, disk):
    """While it lasts the node has only so many requests of this disk a second."""
    device = os.stat(disk.path).st_dev
    limit = f"{os.major(device)}:{os.minor(device)} {SLOW_IOPS}"
    return held(node, "blkio", throttle__read_iops_device=limit, throttle__write_iops_device=limit)


def slow_drive(cluster, chance):
    """A drive answers, and takes its time."""
    node = chance.choice(cluster.nodes)
    disk = chance.choice(node.disks)
    with slow(node, disk):
        yield f"{node.name}/{disk.path.name}"


def slow_node(cluster, chance):
    """A node gets next to no processor time."""
    node = chance.choice(cluster.nodes)
    with held(node, "cpu", cfs_period_us=PERIOD_US, cfs_quota_us=int(PERIOD_US * SLOW_SHARE)):
        yield node.name
