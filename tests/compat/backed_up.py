"""A metadata backup and an off-site backup of a recorded store, in the archive `backups.tar.xz` beside it."""

import contextlib
import secrets
import subprocess
from collections.abc import Iterator
from pathlib import Path

from harness.faulty_s3 import FaultyS3
from harness.sites import replication, status
from harness.store import Store, wait_for

# The feature level that brought off-site backups.
OFF_SITE_LEVEL = 12


def extract(folder: Path, home: Path) -> None:
    subprocess.run(["tar", "--extract", "--no-same-owner", "--file", folder / "backups.tar.xz", "--directory", home], check=True)


def key_option(home: Path) -> list[str]:
    return ["--key-file", str(home / "backup.key")]


@contextlib.contextmanager
def off_site_service(store: Store) -> Iterator[tuple[FaultyS3, list[str]]]:
    """Serves the folder `off-site` as a bucket. Also yields the arguments that name it in a `replication` command."""
    root = store.home / "off-site"
    with contextlib.closing(FaultyS3()) as service:
        service.objects = {str(file.relative_to(root)): file.read_bytes() for file in root.rglob("*") if file.is_file()}
        store.cli("alias", "set", "s3", store.endpoint, store.user, store.password)
        yield service, ["s3/copies", "--endpoint", service.endpoint, *key_option(store.home)]


def wait_off_site(store: Store) -> None:
    """Waits for this replica only, because the store's standby is down."""
    def is_current() -> bool:
        return [one["state"] for one in status(store)["replicas"] if one["name"] == "s3"] == ["current"]

    wait_for(is_current, "the off-site backup is current", 180)


def write(store: Store, folder: Path, level: int) -> None:
    """Backs up a store that was just opened, so that its recorded drives have the shards of the metadata backup."""
    home = store.home
    (home / "backup.key").write_text(secrets.token_hex(32))
    store.cli("admin", "backup", "configure", "it", str(home / "metadata-backup"), *key_option(home), "--every", "off")
    store.cli("admin", "backup", "create", "it")
    store.cli("admin", "backup", "disable", "it")
    members = ["backup.key", "metadata-backup"]
    if level >= OFF_SITE_LEVEL:
        with off_site_service(store) as (service, address):
            replication(store, "add", *address)
            wait_off_site(store)
            assert store.terminate() == 0
        for key, body in service.objects.items():
            file = home / "off-site" / key
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(body)
        members.append("off-site")
    options = ["--create", "--numeric-owner", "--owner=0", "--group=0", "--sort=name", "--use-compress-program", "xz -9"]
    subprocess.run(["tar", *options, "--file", folder.resolve() / "backups.tar.xz", *members], cwd=home, check=True)
