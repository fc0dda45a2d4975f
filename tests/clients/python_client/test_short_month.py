"""The events of the simulated month with four customers, one node, and alert rules whose delays are shortened."""

import pytest
from harness import prometheus
from harness.month.customers import Customers
from harness.month.owner import SCHEMA, SHARE, Owner
from harness.month.story import SHORT_MONTH, Month, Site

pytestmark = [
    pytest.mark.release_only("waits for alerts and erasures"),
    pytest.mark.needs("prometheus"),
    pytest.mark.filterwarnings("ignore::lakeport.LakeportWarning"),
]


def test_a_short_month(own_store, tmp_path):
    store = own_store(n_drives=1)
    with prometheus.watch(store) as server:
        site = Site(
            owner=Owner(store.endpoint, store.user, store.password, None, tmp_path),
            customers=Customers(tmp_path, SHARE, SCHEMA),
            prometheus=server,
            alias="it",
            cli=lambda *words: store.cli(*words).stdout,
            kill_node=store.kill,
            restart_node=store.start,
            instance=f"127.0.0.1:{store.port}",
            n_nodes=1,
        )
        Month(site, n_customers=4).run(SHORT_MONTH)
