"""A month of 30 customers on the reference deployment, with its Prometheus and the packaged alert rules."""

import shlex
from contextlib import ExitStack

import test_reference
from harness.month.customers import Customers
from harness.month.owner import SCHEMA, SHARE, Owner
from harness.month.remote import remote
from harness.month.story import FULL_MONTH, Month, Site
from harness.prometheus import Prometheus
from harness.reference import PRIVATE_CA

pytestmark = test_reference.pytestmark
site = test_reference.site


def test_a_month_of_30_customers(site):
    """The owner works on `ops` through the internal balancer, and the customers are on `partner`, outside the DMZ."""
    ops, node = site.ops, site.nodes[1]
    password = (ops.home / "root-password").read_text().strip()
    with ExitStack() as stack:
        place = Site(
            owner=stack.enter_context(remote(ops, PRIVATE_CA, Owner, "https://lake.example.net", "admin", password, "ca.crt", ops.home)),
            customers=stack.enter_context(remote(site.partner, {}, Customers, site.partner.home, SHARE, SCHEMA)),
            prometheus=stack.enter_context(remote(ops, {}, Prometheus, "http://localhost:9090")),
            alias="here",
            cli=lambda *words: ops.run(shlex.join(["lakeport", *words])),
            kill_node=lambda: site.kill(node),
            restart_node=lambda: site.restart(node),
            instance=f"{node.name}.lake.example.net:9000",
            n_nodes=len(site.nodes),
        )
        place.prometheus.wait_scraped()
        month = Month(place, n_customers=30)
        month.run(FULL_MONTH)
    print("\nresult note:", ", ".join(f"{alert} fired after {seconds} s" for alert, seconds in month.seconds_to_alert.items()))
