"""Apache Kafka on loopback, from Maven Central's jars."""

import hashlib
import json
import subprocess
from pathlib import Path
from typing import Any

from harness.store import free_port, wait_for

HERE = Path(__file__).parent
PASSWORD = "kafka-secret-7"
LISTENERS = {"PLAIN": "PLAINTEXT", "TLS": "SSL", "MTLS": "SSL", "SASL": "SASL_PLAINTEXT", "BOTH": "SASL_SSL"}


def java() -> list[str]:
    pom = HERE / "pom.xml"
    folder = Path.home() / ".cache/lakeport-kafka" / hashlib.sha256(pom.read_bytes()).hexdigest()[:12]
    if not folder.exists():
        partial = folder.with_suffix(".new")
        command = ["mvn", "--batch-mode", "--quiet", "--file", str(pom), "dependency:copy-dependencies", "-DincludeScope=runtime"]
        subprocess.run([*command, f"-DoutputDirectory={partial}"], check=True)
        partial.rename(folder)
    return ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-cp", f"{folder}/*"]


def make_certificates(home: Path) -> None:
    """NAME.crt and NAME.key of `ca`, of `broker` and `client`, which it has signed, and of `stranger`."""
    leaf = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    signed = f"{leaf} -CA ca.crt -CAkey ca.key"
    for name, options in ("ca", ""), ("broker", signed), ("client", signed), ("stranger", leaf):
        line = f"openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN={name} -keyout {name}.key -out {name}.crt {options}"
        subprocess.run(line.split(), cwd=home, check=True, capture_output=True)
    (home / "broker.pem").write_text((home / "broker.key").read_text() + (home / "broker.crt").read_text())


class Broker:
    """Number 1 is also the controller. Only number 2 creates topics on demand."""

    def __init__(self, home: Path, number: int, controller: str) -> None:
        self.home, self.controller = home, controller
        self.addresses = {name: f"127.0.0.1:{free_port()}" for name in LISTENERS}
        self.address, self.config, self.log = self.addresses["PLAIN"], home / f"{number}.properties", home / f"{number}.log"
        listeners = self.addresses | ({"CONTROLLER": controller} if number == 1 else {})
        settings = {
            "node.id": number,
            "process.roles": "broker,controller" if number == 1 else "broker",
            "controller.quorum.voters": f"1@{controller}",
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "PLAIN",
            "listeners": ",".join(f"{name}://{address}" for name, address in listeners.items()),
            "listener.security.protocol.map": ",".join(map(":".join, (LISTENERS | {"CONTROLLER": "PLAINTEXT"}).items())),
            "log.dirs": home / f"data{number}",
            "log.cleaner.dedupe.buffer.size": 2 << 20,
            "num.network.threads": 1,
            "auto.create.topics.enable": number == 2,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "allow.everyone.if.no.acl.found": True,
            "super.users": "User:ANONYMOUS",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": home / "broker.pem",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": home / "ca.crt",
            "listener.name.mtls.ssl.client.auth": "required",
            "listener.name.sasl.sasl.enabled.mechanisms": "PLAIN",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        }
        plain = f'plain.PlainLoginModule required user_lake="{PASSWORD}" user_limited="{PASSWORD}"'
        for name in "sasl.plain", "both.plain", "both.scram-sha-256", "both.scram-sha-512":
            module = plain if name.endswith("plain") else "scram.ScramLoginModule required"
            settings[f"listener.name.{name}.sasl.jaas.config"] = f"org.apache.kafka.common.security.{module};"
        self.config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        users = [f"--add-scram=SCRAM-SHA-{bits}=[name=lake,password={PASSWORD}]" for bits in (256, 512)]
        command = [*java(), "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "kafka.tools.StorageTool", "format"]
        subprocess.run([*command, "-t", "lakeportlakeportlakepQ", "-c", self.config, *users], check=True)

    def start(self) -> None:
        with self.log.open("wb") as log:
            self.process = subprocess.Popen([*java(), "kafka.Kafka", self.config], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_for(lambda: self.process.poll() is not None or "Kafka Server started" in self.log.read_text(), "Kafka is up", 240)
        assert self.process.poll() is None, self.log.read_text()[-3000:]

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


class Tool:
    def __init__(self, broker: Broker) -> None:
        command = [*java(), "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", str(HERE / "Tool.java"), broker.address]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")

    def __call__(self, *words: object) -> Any:
        assert self.process.stdout
        print(*words, file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())

    def records(self, topic: str) -> list[Any]:
        return [record for _, _, value in self("read", topic) for record in json.loads(value)["Records"]]

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
