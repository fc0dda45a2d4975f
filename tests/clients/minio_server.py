"""A real MinIO on loopback."""

import base64
import json
import subprocess
import zipfile
from pathlib import Path
from typing import Any

import boto3
import requests
from botocore.config import Config
from botocore.handlers import add_expect_header
from harness.programs import PROGRAMS
from harness.store import free_port, wait_for

ROOT = "minio-root", "minio-root-secret"
KMS_KEY = "finance"


class Minio:
    """The server, and mc with the alias `old` for it."""

    def __init__(self, home: Path, region: str = "", env: dict[str, str] | None = None, drives: str = "data") -> None:
        address = f"127.0.0.1:{free_port()}"
        self.home, self.region, self.endpoint = home, region, f"http://{address}"
        self.env = {
            "HOME": str(home),
            "MINIO_UPDATE": "off",
            "MINIO_BROWSER": "off",
            "MINIO_CI_CD": "1",
            "MINIO_ROOT_USER": ROOT[0],
            "MINIO_ROOT_PASSWORD": ROOT[1],
            "MINIO_SITE_REGION": region,
            "MINIO_KMS_SECRET_KEY": f"{KMS_KEY}:{base64.b64encode(bytes(32)).decode()}",
            "MC_HOST_old": f"http://{':'.join(ROOT)}@{address}",
            "MC_CONFIG_DIR": str(home / "mc"),
        } | (env or {})
        command = [str(PROGRAMS / "minio"), "server", "--address", address, str(home / drives)]
        self.process = subprocess.Popen(command, env=self.env, stdout=subprocess.DEVNULL, stderr=subprocess.STDOUT)

    def wait_ready(self) -> None:
        def is_ready() -> bool:
            try:
                return requests.get(f"{self.endpoint}/minio/health/cluster", timeout=30).ok
            except requests.ConnectionError:
                return False

        wait_for(is_ready, "MinIO is up")

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def s3(self, credentials: tuple[str, str] = ROOT) -> Any:
        client = boto3.client(
            "s3",
            endpoint_url=self.endpoint,
            aws_access_key_id=credentials[0],
            aws_secret_access_key=credentials[1],
            region_name=self.region or "us-east-1",
            config=Config(s3={"addressing_style": "path"}),
        )
        # After an empty upload with Expect: 100-continue, boto3's next request to MinIO stalls for 30 s.
        client.meta.events.unregister("before-call.s3", add_expect_header)
        return client

    def mc(self, words: str, *more: str) -> None:
        done = subprocess.run([PROGRAMS / "mc", *words.split(), *more], env=self.env, capture_output=True, timeout=120, check=False)
        assert done.returncode == 0, (words, done.stdout, done.stderr)

    def policy_file(self, *statements: dict[str, Any]) -> str:
        path = self.home / "policy.json"
        path.write_text(json.dumps({"ID": "app", "Version": "2012-10-17", "Statement": statements}))
        return str(path)

    def add_users(self, users: dict[str, str | list[dict[str, Any]]]) -> None:
        """Each with the secret `NAME-secret`, and a named policy or the statements of their own. One import is much faster
        than `mc admin user add`, which derives a key for each request."""
        own = {name: policy for name, policy in users.items() if isinstance(policy, list)}
        files = {
            "policies": {name: {"ID": "app", "Version": "2012-10-17", "Statement": policy} for name, policy in own.items()},
            "users": {name: {"secretKey": f"{name}-secret", "status": "enabled"} for name in users},
            "user_mappings": {name: {"version": 1, "policy": name if name in own else policy} for name, policy in users.items()},
        }
        with zipfile.ZipFile(self.home / "iam.zip", "w") as archive:
            for name, content in files.items():
                archive.writestr(f"iam-assets/{name}.json", json.dumps(content))
        self.mc("admin cluster iam import old", str(self.home / "iam.zip"))
