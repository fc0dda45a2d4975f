"""What happens to drives. Without privileges they are folders, and only some of this can be done to them.

`lost`, `returned` and `flips` destroy what a drive held. The store bears one of them at a time, with nodes that come and go beside it: so there is
one in a round at most, and what it lost is healed before the next.
"""

import mmap
import os
import signal
from contextlib import suppress
from http.client import HTTPException

from cluster import READY_WITHIN_S, wait_for
from disks import Disk
from load.clients import numbers
from load.objects import BUCKETS
from together import together

PAGE = 4096
FLIPS = 300
# Looks for pages that hold something, for every flip.
LOOKS = 200
# What is left of a full disk: less than the server keeps for itself.
LEFT_BYTES = 1 << 20
# The other faults of the round may be in the way of a replacement until they are mended.
REPLACED_WITHIN_S = 90
LAST_WRITE_BYTES, LAST_WRITE_WITHIN_S = 200_000, 5


def any_disk(cluster, chance):
    node = chance.choice(cluster.nodes)
    return node, chance.choice(node.disks)


def unmounted(cluster, chance):
    """A drive is pulled, and put back as it was."""
    node, disk = any_disk(cluster, chance)
    disk.unmount()
    yield f"{node.name}/{disk.path.name}"
    disk.mount()


def failed(cluster, chance):
    """A drive fails every request, and is found to be all right after it was taken out and put in again."""
    node, disk = any_disk(cluster, chance)
    disk.cut()
    yield f"{node.name}/{disk.path.name}"
    disk.reseat()


def worn(cluster, chance):
    """A drive fails some requests, and most not, until it is taken out and put in again."""
    node, disk = any_disk(cluster, chance)
    disk.cache.send_signal(signal.SIGUSR1)
    yield f"{node.name}/{disk.path.name}"
    disk.reseat()


def stuck(cluster, chance):
    """A drive answers nothing for a while, and then everything: whoever waits for it can't even be killed."""
    node, disk = any_disk(cluster, chance)
    cache = disk.cache
    cache.send_signal(signal.SIGSTOP)
    yield f"{node.name}/{disk.path.name}"
    cache.send_signal(signal.SIGCONT)


def power_cut(cluster, chance):
    """A node loses power: what was not flushed is gone."""
    yield from without_power(cluster, [chance.choice(cluster.nodes)])


def blackout(cluster, chance):
    """All of them do, at once."""
    yield from without_power(cluster, cluster.nodes)


def without_power(cluster, nodes):
    disks = [disk for node in nodes for disk in node.disks + node.metadata]
    # Any later flush on a drive hides one that was left out, so a write is acknowledged at the last moment. The census checks it.
    with suppress(OSError, HTTPException):
        nodes[0].ask("PUT", f"/{BUCKETS[0]}/power/{next(numbers)}", "x" * LAST_WRITE_BYTES, within=LAST_WRITE_WITHIN_S)
    # At one moment: nobody sees its drives fail first.
    for node in nodes:
        node.pause()
    together(Disk.cut, disks)
    for node in nodes:
        node.kill()
    yield "+".join(node.name for node in nodes)
    with cluster.power:
        # The end of another cut may have started them again. They would go on with disks that are gone, and notice late.
        for node in nodes:
            node.kill()
        together(Disk.reseat, disks)
        for node in nodes:
            node.revive()


def full(cluster, chance):
    """Something else fills a disk."""
    node, disk = any_disk(cluster, chance)
    disk.fill(LEFT_BYTES)
    yield f"{node.name}/{disk.path.name}"
    disk.free()


def lost(cluster, chance):
    """A drive is gone for good, and an empty one is put in its place by the book."""
    node, disk = any_disk(cluster, chance)
    with cluster.renewal:
        disk.unmount()
        yield f"{node.name}/{disk.path.name}"
        disk.renew()
        wait_for(lambda: is_replaced(cluster, disk), f"{disk.path} is replaced", REPLACED_WITHIN_S)


def returned(cluster, chance):
    """Somebody puts a drive back that was replaced, in place of the new one, and the node starts on it. It has an old state of everything."""
    node, disk = any_disk(cluster, chance)
    with cluster.renewal:
        disk.renew(keep=True)
        wait_for(lambda: is_replaced(cluster, disk), f"{disk.path} is replaced", REPLACED_WITHIN_S)
        node.kill()
        disk.swap()
        node.revive()
        with_old = node.process
        # It may refuse to start, too.
        wait_for(lambda: with_old.poll() is not None or node.get("/_lakeport/health/ready")[0] == 200, f"{node.name} has started", READY_WITHIN_S)
        yield f"{node.name}/{disk.path.name}"
        node.kill()
        disk.swap()
        node.revive()


def is_replaced(cluster, disk):
    """Whether the store has given up as many drives at this path as there were. Asks for it if not."""
    for asked in cluster.nodes:
        try:
            drives = asked.admin("GET", "info")["drives"]
            here = [drive for drive in drives if drive["path"] == str(disk.path)]
            left = [drive["id"] for drive in here if drive["state"] not in ("replaced", "removed")]
            if len(here) - len(left) == disk.renewed:
                return True
            asked.admin("POST", f"drives/{left[0]}/replace")
        except OSError:
            continue
    return False


def flips(cluster, chance):
    """Bits rot in what a drive holds."""
    node, disk = any_disk(cluster, chance)
    n = sum(flip(disk, chance) for _ in range(FLIPS))
    yield f"{node.name}/{disk.path.name}: {n} bits"


def opened_directly(path, flags):
    return os.open(path, flags | os.O_DIRECT | os.O_SYNC)


def flip(disk, chance):
    """One bit of one page that holds something. Past the page cache, as the server writes."""
    segments = sorted((disk.path / "lakeport/data").glob("segment.*"))
    page = mmap.mmap(-1, PAGE)
    for _ in range(LOOKS if segments else 0):
        # Compacted meanwhile, or another fault is at the disk too.
        with suppress(OSError), open(chance.choice(segments), "r+b", 0, opener=opened_directly) as segment:
            at = chance.randrange(max(1, os.fstat(segment.fileno()).st_size // PAGE)) * PAGE
            os.preadv(segment.fileno(), [page], at)
            if any(page[:64]):
                page[chance.randrange(PAGE)] ^= 1 << chance.randrange(8)
                os.pwritev(segment.fileno(), [page], at)
                return True
    return False
