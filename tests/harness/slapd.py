"""Debian's OpenLDAP server as a child process on the loopback address, with a few of Active Directory's attributes."""

import base64
import os
import socket
import subprocess
from pathlib import Path
from typing import Any, Self

from harness.store import Store, free_port, wait_for

INSTALLED = Path.home() / ".cache/lakeport-slapd"
SUFFIX = "dc=example,dc=test"
PEOPLE, GROUPS = f"ou=People,{SUFFIX}", f"ou=Groups,{SUFFIX}"
MANAGER, LOOKUP = f"cn=manager,{SUFFIX}", f"cn=lookup,{SUFFIX}"
LOOKUP_PASSWORD = "lookup-s3cr3t"

# With `bind_anon_dn`, a DN and an empty password bind successfully, as they do in Active Directory.
CONFIGURATION = """
include {root}/etc/ldap/schema/core.schema
include {root}/etc/ldap/schema/cosine.schema
include {root}/etc/ldap/schema/inetorgperson.schema
include {root}/etc/ldap/schema/nis.schema
attributetype ( 1.2.840.113556.1.4.8 NAME 'userAccountControl' EQUALITY integerMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.27 )
attributetype ( 1.2.840.113556.1.4.159 NAME 'accountExpires' EQUALITY integerMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.27 )
attributetype ( 1.2.840.113556.1.4.221 NAME 'sAMAccountName' SUP name )
modulepath {root}/usr/lib/ldap
moduleload back_mdb.so
moduleload ppolicy.so
TLSCertificateFile {home}/server.pem
TLSCertificateKeyFile {home}/server.key
allow bind_anon_dn
sasl-host localhost
database mdb
suffix {suffix}
rootdn cn=manager,{suffix}
rootpw manager
directory {home}
dbnosync
sizelimit 50
access to attrs=userPassword by * auth
access to * by dn.exact=cn=lookup,{suffix} read by * auth
overlay ppolicy
ppolicy_default cn=passwords,{suffix}
"""


def user_dn(name: str) -> str:
    return f"uid={name},{PEOPLE}"


def group_dn(name: str) -> str:
    return f"cn={name},{GROUPS}"


def password_of(name: str) -> str:
    """It needs URL encoding, and `s3cr3t` is found in any encoding of it."""
    return f"{name} &+%é=s3cr3t"


def ldif(name: str, values: str | list[str]) -> str:
    return "".join(f"{name}:: {base64.b64encode(value.encode()).decode()}\n" for value in ([values] if isinstance(values, str) else values))


def make_certificates(home: Path) -> None:
    """Writes `ca.pem`, and `server.pem` with `server.key` for 127.0.0.1."""
    signed = "-CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    for name, options in ("ca", ""), ("server", signed):
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN={name} {options}"
        subprocess.run([*command.split(), "-keyout", f"{name}.key", "-out", f"{name}.pem"], cwd=home, check=True, capture_output=True)


class Slapd:
    """`with Slapd(folder) as directory` starts it, without users and groups. Its certificate is for 127.0.0.1 only."""

    def __init__(self, home: Path) -> None:
        assert INSTALLED.exists(), "slapd is not there: run `make slapd` first"
        home.mkdir(parents=True)
        self.home, self.ca_file = home, home / "ca.pem"
        self.port, self.tls_port = free_port(), free_port()
        self.env = os.environ | {"LD_LIBRARY_PATH": str(next(INSTALLED.glob("usr/lib/*-linux-gnu"))), "LDAPNOINIT": "1"}
        (home / "slapd.conf").write_text(CONFIGURATION.format(root=INSTALLED, home=home, suffix=SUFFIX))
        make_certificates(home)

    def __enter__(self) -> Self:
        try:
            self.start()
            self.add(SUFFIX, objectClass="domain")
            for unit in PEOPLE, GROUPS:
                self.add(unit, objectClass="organizationalUnit")
            self.add(LOOKUP, objectClass="person", sn="lookup", userPassword=LOOKUP_PASSWORD)
            self.add(f"cn=passwords,{SUFFIX}", objectClass=["device", "pwdPolicy"], pwdAttribute="userPassword", pwdLockout="TRUE")
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        urls = f"ldap://127.0.0.1:{self.port} ldaps://127.0.0.1:{self.tls_port}"
        with open(self.home / "slapd.log", "ab") as log:
            command = [f"{INSTALLED}/usr/sbin/slapd", "-d", "stats", "-s", "0", "-f", f"{self.home}/slapd.conf", "-h", urls]
            # It allocates memory for every descriptor that it may open, and containers allow a billion.
            self.process = subprocess.Popen(["prlimit", "--nofile=1024", *command], env=self.env, stdout=log, stderr=log)
        wait_for(self.is_listening, "slapd listens")

    def is_listening(self) -> bool:
        assert self.process.poll() is None, self.log()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def log(self) -> str:
        return (self.home / "slapd.log").read_text(errors="replace")

    def change(self, dn: str, kind: str, lines: str = "") -> None:
        command = [f"{INSTALLED}/usr/bin/ldapmodify", "-x", "-M", "-H", f"ldap://127.0.0.1:{self.port}", "-D", MANAGER, "-w", "manager"]
        # Otherwise only the server may choose an entry's id.
        command += ["-e", "relax"] if "entryUUID::" in lines else []
        done = subprocess.run(command, input=f"{ldif('dn', dn)}changetype: {kind}\n{lines}", env=self.env, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr

    def add(self, dn: str, **attributes: str | list[str]) -> None:
        self.change(dn, "add", "".join(ldif(name, values) for name, values in attributes.items()))

    def replace(self, dn: str, **attributes: str | list[str]) -> None:
        """An empty list removes the attribute."""
        self.change(dn, "modify", "".join(f"replace: {name}\n{ldif(name, values)}-\n" for name, values in attributes.items()))

    def rename(self, dn: str, to: str) -> None:
        rdn, parent = to.split(",", 1)
        self.change(dn, "modrdn", f"newrdn: {rdn}\ndeleteoldrdn: 1\nnewsuperior: {parent}\n")

    def delete(self, dn: str) -> None:
        self.change(dn, "delete")

    def add_user(self, name: str, dn: str | None = None, **attributes: str) -> str:
        dn, classes = dn or user_dn(name), ["inetOrgPerson", "extensibleObject"]
        self.add(dn, objectClass=classes, uid=name, cn=name, sn=name, userPassword=password_of(name), **attributes)
        return dn

    def add_group(self, name: str, *member_dns: str, **attributes: str) -> str:
        # The schema requires a member.
        self.add(group_dn(name), objectClass="groupOfNames", member=[MANAGER, *member_dns], **attributes)
        return group_dn(name)

    def set_members(self, name: str, *member_dns: str) -> None:
        self.replace(group_dn(name), member=[MANAGER, *member_dns])

    def parameters(self) -> dict[str, str]:
        """The configuration without TLS, in the keys of `mc idp ldap add`."""
        return {"server_addr": f"127.0.0.1:{self.port}", "server_insecure": "on",
                "lookup_bind_dn": LOOKUP, "lookup_bind_password": LOOKUP_PASSWORD,
                "user_dn_search_base_dn": PEOPLE, "user_dn_search_filter": "(uid=%s)",
                "group_search_base_dn": GROUPS, "group_search_filter": "(&(objectClass=groupOfNames)(member=%d))"}

    def configure(self, store: Store, check: bool = True, **changes: str | None) -> Any:
        """Adds it to a store over LDAPS, to be checked every second. `None` leaves a parameter out."""
        store.cli("admin", "config", "set", "it", "ldap.sync_interval", "1s")
        tls = {"server_addr": f"127.0.0.1:{self.tls_port}", "server_insecure": None, "tls_ca_file": str(self.ca_file)}
        words = [f"{key}={value}" for key, value in (self.parameters() | tls | changes).items() if value is not None]
        return store.cli("admin", "idp", "ldap", "add", "it", *words, check=check)
