"""The commands of docs/guides/migrate-from-minio.md, while three jobs write to a MinIO that fails 1 % of Lakeport's requests."""

import json
import os
import re
import shutil
import subprocess
import time
from contextlib import ExitStack, closing

import pytest
from harness.month.remote import remote
from harness.pilot.company import Company
from harness.pilot.nessie import JAR
from harness.pilot.one_host import OneHost
from harness.pilot.partner import Partner
from harness.programs import CLIENTS
from harness.prometheus import Prometheus
from harness.reference import PRIVATE_CA, Deployment
from harness.reference.hosts import ROOT
from harness.store import wait_for

pytestmark = [pytest.mark.release_only("takes minutes, and fetches Nessie"), pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
              pytest.mark.needs("mc", "minio", "prometheus")]
GUIDE = ROOT / "docs/guides/migrate-from-minio.md"
UNITS = "lakeport-mirror@analytics lakeport-mirror@events"
ALERT = "LakeportMirrorGone"
N_TABLES = 3
POLL_S = 0.5


@pytest.fixture(params=[OneHost, Deployment], ids=["one_node", "reference"])
def site(request, tmp_path):
    assert JAR.exists(), "needs Nessie: run `make test-pilot`"
    with closing(request.param(tmp_path)) as site:
        site.set_up()
        site.ops.run("sed -i 's/for: 5m$/for: 1s/' /usr/share/lakeport/monitoring/alerts.yml && systemctl restart prometheus")
        # Nessie does not start without this file.
        site.ops.run("echo nameserver 127.0.0.1 > /etc/resolv.conf")
        yield site
    for pattern in "node*/d?", "offsite/data", "ops/drive", "ops/company/data":
        for folder in tmp_path.glob(pattern):
            shutil.rmtree(folder)


class Operator:
    def __init__(self, host, addresses):
        self.host = host
        self.names = {"https://minio.example.net:9000": addresses["minio"], "https://nessie.example.net/iceberg": addresses["nessie"],
                      "MINIO_USER": addresses["user"], "MINIO_PASSWORD": addresses["password"]}

    def follow(self, heading, may_differ=False):
        """Runs the commands below a heading of the guide. With `may_differ`, a migration may report that the stores differ."""
        section = GUIDE.read_text().split(f"\n## {heading}\n")[1].split("\n##")[0]
        for command in "".join(re.findall(r"^```sh\n(.*?)^```", section, re.S | re.M)).splitlines():
            for name, value in self.names.items():
                command = command.replace(name, value)
            process = self.host.spawn(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
            output = process.communicate("reader-secret\n", timeout=300)[0]
            print(f"$ {command}\n{output}", end="", flush=True)
            assert process.returncode in ((0, 9) if may_differ else (0,)), output

    def mirrors(self):
        return [json.loads(line) for line in self.host.run("lakeport table mirrors here --json").splitlines()]

    def all_are(self, state):
        return [table["state"] for table in self.mirrors()] == [state] * N_TABLES


def test_a_pilot_becomes_production(site):
    ops = site.ops
    with ExitStack() as stack:
        stack.callback(lambda: print(ops.run("tail -n 40 lakeport-mirror@*.log || true")))
        env = PRIVATE_CA | {"LAKEPORT_CLIENTS": str(CLIENTS)}
        company = stack.enter_context(remote(ops, env, Company, ops.home / "company", os.path.realpath(shutil.which("java")), JAR))
        stack.callback(company.close)
        prometheus = stack.enter_context(remote(ops, {}, Prometheus, "http://localhost:9090"))
        operator = Operator(ops, company.addresses())

        def while_following(condition, what, within=120):
            def poll():
                time.sleep(POLL_S)
                partner.follow()
                return condition()

            wait_for(poll, what, within)

        def wait_for_vacuums(count):
            wanted = company.n_vacuums() + count
            while_following(lambda: company.n_vacuums() >= wanted, "the jobs compact and vacuum every table")

        def wait_for_mirrors():
            before = partner.follow()
            while_following(lambda: all(version > before[name] for name, version in partner.follow().items()), "every table advances")
            while_following(lambda: operator.all_are("current"), "all tables are current")

        operator.follow("Mirror tables")
        company.start_writers()
        operator.follow("Keep them current")
        operator.follow("Share them")
        if site.partner is not ops:
            ops.run("scp partners.share partner:")
        partner = stack.enter_context(remote(site.partner, {}, Partner, f"{site.partner.home}/partners.share"))
        wait_for_vacuums(1)
        wait_for_mirrors()

        # The first crash lasts until the alert fires, and until the source has deleted commits that were not mirrored.
        ops.run(f"systemctl kill {UNITS}")
        wait_for_vacuums(2)
        while_following(lambda: operator.all_are("gone"), "the store sees that the mirrors are gone")
        while_following(lambda: prometheus.firing(ALERT), "the alert fires", 240)
        ops.run(f"systemctl restart {UNITS}")
        wait_for_mirrors()
        while_following(lambda: not prometheus.alerts(ALERT), "the alert clears")

        before = company.traffic()
        operator.follow("Migrate the rest", may_differ=True)
        migration = company.traffic() - before

        ops.run(f"systemctl kill {UNITS}")
        while_following(lambda: operator.all_are("gone"), "the store sees the second crash")
        ops.run(f"systemctl restart {UNITS}")
        wait_for_mirrors()

        company.stop_writers()
        company.export()
        source = company.rows()
        operator.follow("Cut over")
        partner.follow()
        assert partner.rows() == source
        assert operator.mirrors() == []
        traffic = company.traffic()
        assert before["faults"] and migration["faults"]

        company.switch_to("https://lake.example.net")
        assert company.differing_files() == []
        ops.run("for namespace in analytics/crm events/web; do lakeport table grant here/$namespace jobs write; done")
        company.start_writers()
        wait_for_vacuums(2)
        company.stop_writers()
        partner.follow()
        assert partner.rows() == company.rows() != source
        assert not prometheus.alerts(ALERT)
    print(f"\nresult note: MinIO failed {traffic['faults']} of {traffic['requests']} requests")
