"""What the nodes of an idle cluster send each other."""

from collections import Counter
from collections.abc import Callable

import pytest
from harness.cluster import Cluster
from harness.store import wait_for

pytestmark = pytest.mark.release_only("counts the heartbeats of four idle nodes")


def calls(cluster: Cluster) -> Counter[str]:
    counts: Counter[str] = Counter()
    for node in cluster.nodes:
        for line in node.get("/_lakeport/metrics")[1].splitlines():
            if line.startswith("lakeport_internode_requests_total{"):
                counts[line.split('rpc="')[1].split('"')[0]] += int(line.split()[-1])
    return counts


def test_confirmations_and_health_polls_add_few_heartbeats(make_cluster: Callable[..., Cluster]) -> None:
    """The polls of drives serve as the clock: four nodes make 24 a second, beside 55 regular heartbeats."""
    cluster = make_cluster(n_nodes=4, n_drives=1).start()

    def is_quiet() -> bool:
        before = calls(cluster)
        wait_for(lambda: (calls(cluster) - before)["shard.ask"] >= 72, "the drives are polled")
        sent = calls(cluster) - before
        return sent["raft.append"] < 5 * sent["shard.ask"]

    wait_for(is_quiet, "there are fewer than five heartbeats per poll")
