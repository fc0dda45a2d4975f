"""Hosts as Linux namespaces on three networks: inside, DMZ and partner. None has a route off this machine."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from harness.balancer import BALANCERS
from harness.programs import PROGRAMS
from harness.store import BINARY

ROOT = Path(__file__).parents[3]
BUNDLE = "/etc/ssl/certs/ca-certificates.crt"
PUBLIC_ADDRESS, PARTNER_ADDRESS = "203.0.113.1", "203.0.113.9"
# Private copies of the system's folders. The host ends with its standard input, and takes its processes along.
BOOT = """
for folder in etc root usr var; do
  mkdir -p .upper/$folder .work/$folder
  mount -t overlay overlay -o lowerdir=/$folder,upperdir=$PWD/.upper/$folder,workdir=$PWD/.work/$folder /$folder
done
mount -t tmpfs -o mode=755 none /run && mount -t tmpfs -o mode=755 none /mnt
hostname $0 && ip link set lo up && echo up && cat; true
"""


class Host:
    def __init__(self, folder: Path, name: str) -> None:
        self.name, self.home = name, folder / name
        self.home.mkdir()
        command = ["unshare", "--mount-proc", "--net", "--uts", "--pid", "--kill-child", "bash", "-ec", BOOT, name]
        self.init = subprocess.Popen(command, cwd=self.home, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.init.stdout and self.init.stdout.readline() == b"up\n", f"{name} did not start"

    def spawn(self, script: str, env: dict[str, str] | None = None, **options: Any) -> subprocess.Popen[str]:
        """Starts a Bash script as root in the host's home folder, with the functions of stand_ins.sh."""
        path = f"{Path(sys.executable).parent}:{PROGRAMS}:{BALANCERS}:/usr/local/bin:/usr/sbin:/usr/bin"
        base = {"HOME": str(self.home), "PATH": path, "REPOSITORY": str(ROOT), "BINARY": BINARY, "AWS_EC2_METADATA_DISABLED": "true",
                "SSL_CERT_FILE": BUNDLE, "REQUESTS_CA_BUNDLE": BUNDLE, "PYTHONDONTWRITEBYTECODE": "1"}
        enter = ["nsenter", f"--target={self.init.pid}", "--mount", "--net", "--uts", f"--pid=/proc/{self.init.pid}/ns/pid_for_children"]
        script = f"cd && . {Path(__file__).with_name('stand_ins.sh')}\n{script}"
        options.setdefault("stdin", subprocess.DEVNULL)
        return subprocess.Popen([*enter, "bash", "-euo", "pipefail", "-c", script], env=base | (env or {}), text=True, **options)

    def run(self, script: str, env: dict[str, str] | None = None, timeout: float = 300) -> str:
        process = self.spawn(script, env, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        output, errors = process.communicate(timeout=timeout)
        assert process.returncode == 0, f"on {self.name}:\n{script}\n{output[-4000:]}\n{errors[-4000:]}"
        return output


def link(one: Host, one_name: str, other: Host, other_name: str) -> None:
    ends = [one_name, "netns", str(one.init.pid), "type", "veth", "peer", "name", other_name, "netns", str(other.init.pid)]
    subprocess.run(["ip", "link", "add", *ends], check=True)
    one.run(f"ip link set {one_name} up")
    other.run(f"ip link set {other_name} up")


class Network:
    """`inside` is the switch and the firewall of the internal network. Each host's interface is `eth0`."""

    def __init__(self, folder: Path) -> None:
        assert os.geteuid() == 0
        self.hosts = [Host(folder, name) for name in ("inside", "dmz", "partner", "offsite", "ops", "node1", "node2", "node3", "node4")]
        self.inside, self.dmz, self.partner, self.offsite, self.ops, *self.nodes = self.hosts

    def connect(self) -> None:
        self.inside.run("ip link add lan type bridge && ip address add 10.0.0.1/24 dev lan && ip link set lan up")
        names = ["s3.example.net", "lake.example.net", *(f"{node.name}.lake.example.net" for node in self.nodes)]
        # A hosts file has no wildcards.
        dns = [f"{PUBLIC_ADDRESS} {label}share.example.com" for label in ("", *(f"holder-{n}." for n in range(1, len(self.nodes) + 1)))]
        for n, (host, name) in enumerate(zip([self.offsite, self.ops, *self.nodes], names, strict=True), 9):
            link(self.inside, host.name, host, "eth0")
            self.inside.run(f"ip link set {host.name} master lan")
            host.run(f"ip address add 10.0.0.{n}/24 dev eth0 && ip route add default via 10.0.0.1")
            dns.append(f"10.0.0.{n} {name}")
        link(self.inside, "dmz", self.dmz, "eth0")
        link(self.dmz, "wan", self.partner, "eth0")
        self.inside.run(f"""
            ip address add 10.0.1.1/24 dev dmz && ip route add {PUBLIC_ADDRESS} via 10.0.1.10
            echo 1 > /proc/sys/net/ipv4/ip_forward
            ip rule add priority 1 iif dmz ipproto tcp dport 9443 lookup main
            ip rule add priority 2 iif dmz ipproto tcp sport 443 lookup main
            ip rule add priority 3 iif dmz prohibit""")
        self.dmz.run(f"""
            ip address add 10.0.1.10/24 dev eth0 && ip route add 10.0.0.0/24 via 10.0.1.1
            ip address add {PUBLIC_ADDRESS}/24 dev wan && echo 0 > /proc/sys/net/ipv4/ip_forward""")
        self.partner.run(f"ip address add {PARTNER_ADDRESS}/24 dev eth0")
        for host in self.hosts:
            records = "\n".join([f"127.0.0.1 localhost {host.name}", *dns])
            host.run('rm -f /etc/{hosts,resolv.conf} && echo "$RECORDS" > /etc/hosts', {"RECORDS": records})
        for node in self.nodes:
            node.run("for drive in d1 d2 d3 d4; do mkdir $drive && mount --mkdir --bind $drive /mnt/$drive; done")

    def close(self) -> None:
        for host in self.hosts:
            host.init.communicate()
