"""One node and its Prometheus on a single host, with the names of the reference deployment. It starts within seconds."""

from pathlib import Path

from harness.reference.hosts import BUNDLE, Host

SET_UP = f"""
apt install -y ./lakeport_*.deb prometheus
rm -f /etc/hosts /etc/resolv.conf && echo 127.0.0.1 localhost ops lake.example.net > /etc/hosts
new="openssl req -x509 -newkey rsa:2048 -nodes -days 30"
$new -subj /CN=ca -addext keyUsage=critical,keyCertSign,cRLSign -keyout ca.key -out ca.crt
mkdir certs && $new -subj /CN=lake -CA ca.crt -CAkey ca.key -keyout certs/private.key -out certs/public.crt \\
  -addext subjectAltName=DNS:lake.example.net -addext basicConstraints=critical,CA:FALSE
install -m 644 ca.crt /etc/lakeport/ca.crt && cat ca.crt >> {BUNDLE}
openssl rand -hex 16 > root-password
LAKEPORT_ROOT_USER=admin LAKEPORT_ROOT_PASSWORD=$(cat root-password) \\
  daemon node lakeport server drive --allow-folders --address :443 --certs-dir certs
curl -fs -o /dev/null --retry 90 --retry-delay 1 --retry-all-errors https://lake.example.net/_lakeport/health/ready
lakeport alias set here https://lake.example.net admin - --ca-file /etc/lakeport/ca.crt < root-password
lakeport admin prometheus generate here > /etc/prometheus/prometheus.yml
echo 'rule_files: [/usr/share/lakeport/monitoring/alerts.yml]' >> /etc/prometheus/prometheus.yml
systemctl restart prometheus
"""


class OneHost:
    def __init__(self, folder: Path) -> None:
        self.ops = self.partner = Host(folder, "ops")

    def set_up(self) -> str:
        return self.ops.run(SET_UP)

    def close(self) -> None:
        self.ops.init.communicate()
