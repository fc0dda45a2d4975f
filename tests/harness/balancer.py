"""HAProxy or nginx in front of a store, set up as `lakeport admin lb-config` says."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import requests

from harness.store import Store

BALANCERS = Path.home() / ".cache/lakeport-balancers/usr/sbin"
# What distributions start nginx with, as far as it matters here.
NGINX_MAIN = """
daemon off;
pid {home}/nginx.pid;
error_log stderr;
events {{ worker_connections 1024; }}
http {{
    client_body_temp_path {home}/body;
    proxy_temp_path {home}/proxy;
    fastcgi_temp_path {home}/fastcgi;
    uwsgi_temp_path {home}/uwsgi;
    scgi_temp_path {home}/scgi;
    include {home}/lakeport.conf;
}}
"""


class Balancer(Store):
    """To clients it is a store like any other. `places` are nodes that something else stands in for."""

    def __init__(self, home, kind, node, places=None, options=()):
        super().__init__(home, n_drives=0)
        self.kind, self.node, self.places, self.options = kind, node, places or {}, options

    def configuration(self):
        address = f"{self.address}:{self.port}"
        text = self.node.cli("admin", "lb-config", self.kind, "it", "--address", address, *self.options).stdout
        for node, place in self.places.items():
            text = text.replace(node, place)
        return text

    def spawn(self):
        text, config = self.configuration(), self.home / "lakeport.conf"
        if self.kind == "haproxy":
            # Its package makes them.
            config.write_text(re.sub(r"^ +(user|group) haproxy\n", "", text, flags=re.M))
            command = ["-db", "-f", config]
        else:
            config.write_text(text.replace("/var/log/nginx/", f"{self.home}/"))
            (self.home / "nginx.conf").write_text(NGINX_MAIN.format(home=self.home))
            command = ["-p", self.home, "-c", self.home / "nginx.conf"]
        program = shutil.which(self.kind, path=f"{os.environ['PATH']}:{BALANCERS}")
        assert program, f"{self.kind} is not there: run `make balancers` first"
        self.log_from = 0
        with open(self.log_file, "wb") as log:
            self.process = subprocess.Popen([program, *command], stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def close(self):
        # Both end their workers when asked, and leave them behind when killed.
        if self.process and self.process.poll() is None:
            self.terminate()


class Authority:
    def __init__(self, home):
        self.home, self.file, self.n = home, home / "ca.crt", 0
        home.mkdir()
        self.openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "ca.key",
                     "-out", "ca.crt", "-days", "2", "-subj", "/CN=test authority",
                     "-addext", "basicConstraints=critical,CA:TRUE", "-addext", "keyUsage=critical,keyCertSign,cRLSign")

    def openssl(self, *args):
        subprocess.run(["openssl", *args], cwd=self.home, check=True, capture_output=True)

    def issue(self, certs, names=(), days=2):
        """Puts a new pair into `certs` as an operator's tool would: by renaming. It is valid for loopback, and for `names`."""
        self.n += 1
        more = "".join(f",DNS:{name}" for name in names)
        (self.home / "ext").write_text(f"subjectAltName=DNS:localhost,IP:127.0.0.1{more}\nbasicConstraints=CA:FALSE\n")
        self.openssl("req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "new.key",
                     "-out", "new.csr", "-subj", f"/CN=server {self.n}")
        self.openssl("x509", "-req", "-in", "new.csr", "-CA", "ca.crt", "-CAkey", "ca.key", "-set_serial", str(self.n),
                     "-days", str(days), "-extfile", "ext", "-out", "new.crt")
        certs.mkdir(exist_ok=True)
        (self.home / "new.key").rename(certs / "private.key")
        (self.home / "new.crt").rename(certs / "public.crt")
        return self.n


class HttpsBalancer(Balancer):
    """An HAProxy behind which clients find a certificate of `authority`. With the option `--public` it passes TLS through."""

    def __init__(self, home, node, authority, options):
        super().__init__(home, "haproxy", node, options=options)
        self.endpoint, self.authority = f"https://127.0.0.1:{self.port}", authority

    def get(self, path):
        try:
            answer = requests.get(f"{self.endpoint}{path}", verify=self.authority.file, timeout=5)
        except requests.RequestException:
            return 0, ""
        return answer.status_code, answer.text


class TlsBalancer(HttpsBalancer):
    """Terminates TLS."""

    def __init__(self, home, node, authority, options=()):
        super().__init__(home, node, authority, ["--certificate", str(home / "both.pem"), *options])
        authority.issue(home)
        (home / "both.pem").write_text((home / "public.crt").read_text() + (home / "private.key").read_text())
