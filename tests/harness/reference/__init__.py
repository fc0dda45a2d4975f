"""The deployment of docs/operations/reference-deployment.md, set up by that page's commands. It needs root."""

import re
import shutil
import subprocess
from pathlib import Path

from harness.reference.hosts import ROOT, Host, Network
from harness.store import wait_for

PAGE = ROOT / "docs/operations/reference-deployment.md"
HERE = Path(__file__).parent
OFFSITE = {"OFFSITE_ACCESS_KEY": "offsite", "OFFSITE_SECRET_KEY": "offsite-secret"}
# For Python on `ops`.
PRIVATE_CA = {"REQUESTS_CA_BUNDLE": "ca.crt", "SSL_CERT_FILE": "ca.crt"}


class Deployment(Network):
    def set_up(self) -> str:
        """Returns what the page's commands printed."""
        self.connect()
        self.provide_prerequisites()
        places = {"On ops": [self.ops], "On each node": self.nodes, "On dmz": [self.dmz], "At the partner": [self.partner]}
        printed = []
        for place, script in re.findall(r"^```sh\n# (.*?)\n(.*?)^```", PAGE.read_text(), re.S | re.M):
            if place == "At the partner":
                shutil.copy(self.ops.home / "acme.share", self.partner.home)
            printed += [host.run(f"exec 2>&1\n{script}", OFFSITE) for host in places[place]]
        self.wait_for_holder_hosts()
        return "".join(printed)

    def metric(self, name: str) -> list[float]:
        """The value of one series on each node."""
        pages = [node.run("curl -fsk https://localhost:9000/_lakeport/metrics") for node in self.nodes]
        return [sum(float(line.split()[-1]) for line in page.splitlines() if line.startswith(f"{name} ")) for page in pages]

    def wait_for_holder_hosts(self) -> None:
        wait_for(lambda: all(self.metric("lakeport_sharing_holder_hosts")), "file URLs name their holders", 90)

    def terminate_tls(self, rule: str = "") -> None:
        """Replaces the public balancer with one that terminates TLS, and has this further rule."""
        options = "--public --certificate /etc/haproxy/share.pem --tls-name share.example.com"
        config = self.ops.run(f"lakeport admin lb-config haproxy here {options}")
        self.dmz.run("""install -D -m 644 ../offsite/ca.crt /etc/lakeport/ca.crt
                        cat ../ops/share.crt ../ops/share.key > /etc/haproxy/share.pem
                        echo "$CONFIG" > /etc/haproxy/haproxy.cfg && systemctl restart haproxy""",
                     {"CONFIG": config.replace("\nfrontend lakeport\n", f"\nfrontend lakeport\n    {rule}\n")})

    def provide_prerequisites(self) -> None:
        """A CA that all hosts trust, with a certificate that expires in ten days; an S3 service; the files to import."""
        new = "openssl req -x509 -newkey rsa:2048 -nodes -days 10"
        self.offsite.run(f"""
            {new} -subj /CN=public -addext keyUsage=critical,keyCertSign,cRLSign -keyout ca.key -out ca.crt
            {new} -subj /CN=share -CA ca.crt -CAkey ca.key -keyout private.key -out public.crt \\
              -addext subjectAltName='DNS:share.example.com,DNS:*.share.example.com,DNS:s3.example.net' \\
              -addext basicConstraints=critical,CA:FALSE
            cp public.crt {self.ops.home}/share.crt && cp private.key {self.ops.home}/share.key
            mkdir -p data/copies
            MINIO_ROOT_USER=$OFFSITE_ACCESS_KEY MINIO_ROOT_PASSWORD=$OFFSITE_SECRET_KEY MINIO_UPDATE=off \\
              daemon minio minio server data --address :443 --certs-dir .""", OFFSITE)
        for host in self.hosts:
            host.run(f"cat {self.offsite.home}/ca.crt >> /etc/ssl/certs/ca-certificates.crt")
        self.ops.run(f"python3 {HERE}/tpch.py files")

    def load_tpch(self, scale: int) -> None:
        """Creates the Iceberg tables `lake.tpch.*`, and leaves their files in `tpch/` on `ops`. Scale 8 gives over 2 GB."""
        self.ops.run(f"PYTHONPATH=. python3 {HERE}/tpch.py {scale}", PRIVATE_CA, timeout=3600)

    def kill(self, node: Host) -> None:
        node.run("systemctl kill lakeport")

    def restart(self, node: Host) -> None:
        node.run("systemctl restart lakeport")
        may_stop = f"curl -fs --cacert ca.crt https://{node.name}.lake.example.net:9000/_lakeport/health/cluster?maintenance=true"
        wait_for(lambda: self.ops.spawn(may_stop, stdout=subprocess.DEVNULL).wait() == 0, f"{node.name} is back", 180)
