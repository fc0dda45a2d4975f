"""The server's image, built by Buildah and run in a chroot without a network. No registry is used: debootstrap makes the base."""

import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
import yaml
from harness.store import BINARY

CONTAINER = Path(__file__).parents[2] / "deploy/container"
DEBIAN = Path(os.environ.get("LAKEPORT_CLIENTS", Path.home() / ".cache/lakeport-clients")) / "debian"
ISOLATED = "unshare --mount --net --pid --fork --kill-child --mount-proc"
# By default, Buildah raises these limits, which not every machine permits.
LIMITS = "--ulimit nofile=$(ulimit -Hn) --ulimit nproc=4096"
pytestmark = [
    pytest.mark.release_only("builds an image"),
    pytest.mark.skipif(not all(map(shutil.which, ["buildah", "debootstrap"])), reason="needs Buildah and debootstrap"),
]


def run(folder, script, prefix=""):
    """Buildah keeps its images in the folder."""
    buildah = f'buildah() {{ command buildah --root {folder}/images --runroot {folder}/run --storage-driver vfs "$@"; }}'
    done = subprocess.run([*prefix.split(), "bash", "-euc", f"umask 022; {buildah}\n{script}"], cwd=folder, text=True,
                          env=os.environ | {"BUILDAH_ISOLATION": "chroot"}, stdin=subprocess.DEVNULL, capture_output=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def folder():
    if subprocess.run([*ISOLATED.split(), "true"], capture_output=True).returncode:
        pytest.skip("needs permission to create namespaces")
    with tempfile.TemporaryDirectory() as folder:
        if not DEBIAN.exists():
            run(folder, f"debootstrap --variant=minbase bookworm debian; mv debian {DEBIAN}")
        # Unlike the binary of `make dist`, that of `make build` may link conda-forge's RocksDB.
        libraries = [path for path in re.findall(r"(/\S+) \(", run(folder, f"ldd {BINARY}")) if not path.startswith(("/lib", "/usr/lib"))]
        run(folder, f"""
            mkdir -p dist lakeport-0/bin lakeport-0/share/doc/lakeport
            objcopy --strip-all {BINARY} lakeport-0/bin/lakeport; touch lakeport-0/share/doc/lakeport/THIRD-PARTY-NOTICES
            tar -c lakeport-0 | gzip -1 > dist/lakeport-0.tar.gz
            base=$(buildah from scratch); root=$(buildah mount $base); cp -a {DEBIAN}/. $root
            for file in {shlex.join(libraries)}; do install -D $file $root$file; chmod 755 $root/root; done
            buildah commit --rm $base debian:12-slim
            buildah build --pull=never {LIMITS} --format docker --file {CONTAINER}/Containerfile \
              --build-arg COMMIT=0123abcd --tag lakeport dist""")
        yield Path(folder)


def in_new_container(folder, volumes, env, arguments, script):
    """Runs the script as the image's user, with its entry point as `serve` and its health check as `healthy`."""
    config = json.loads(run(folder, "buildah inspect --type image lakeport"))["Docker"]["config"]
    kind, check = config["Healthcheck"]["Test"]
    assert kind == "CMD-SHELL" and set(config["Volumes"]) == set(volumes)
    script = f"""
        serve() {{ exec {shlex.join(config["Entrypoint"] + (arguments or config["Cmd"]))}; }}
        healthy() {{ sh -c {shlex.quote(check)}; }}
        start() {{ serve >&2 & until healthy; do kill -0 $!; sleep 0.2; done; }}
        cd /tmp
        {script}"""
    env = {"LAKEPORT_ROOT_USER": "admin", "LAKEPORT_ROOT_PASSWORD": "password1"} | env
    options = [*(f"--volume={outer}:{inner}" for inner, outer in volumes.items()), *(f"--env={key}={env[key]}" for key in env)]
    # As in Docker, a new volume starts as a copy of the image's folder.
    copies = "; ".join(f"test -e {outer} || cp -a $root{inner} {outer}" for inner, outer in volumes.items())
    return run(folder, f"""
        ip link set lo up
        container=$(buildah from --pull=never {LIMITS} lakeport); root=$(buildah mount $container); {copies}
        buildah run {shlex.join(options)} $container timeout 300 bash -euxc {shlex.quote(script)}
        buildah rm $container""", ISOLATED)


@pytest.fixture
def service():
    return yaml.safe_load((CONTAINER / "compose.yaml").read_text())["services"]["lakeport"]


@pytest.fixture
def volumes(folder, service):
    parent = Path(tempfile.mkdtemp(dir=folder))
    return {path: parent / name for name, path in (one.split(":") for one in service["volumes"])}


def test_a_table_and_the_state_outlive_the_container(folder, service, volumes):
    def container(script):
        return in_new_container(folder, volumes, {}, service["command"], script)

    container("""test $(id -u) = 10001; start
        lakeport alias set here http://localhost:9000 admin password1; lakeport mb here/lake
        printf 'id,city\\n1,Lisbon\\n' | lakeport table import - here/lake/cities --format delta; kill $!; wait $!""")
    assert "Lisbon" in container("start; lakeport table preview here/lake/cities; kill $!; wait $!")
    shutil.rmtree(volumes["/data"])
    assert "--force-init" in container("if (serve 2>&1); then exit 1; fi")


def test_the_labels_name_the_version_and_commit(folder):
    labels = json.loads(run(folder, "buildah inspect --type image lakeport"))["Docker"]["config"]["Labels"]
    assert labels["org.opencontainers.image.version"] == run(folder, f"{BINARY} --version").split()[1]
    assert labels["org.opencontainers.image.revision"] == "0123abcd"


def test_the_health_check_with_tls_on_another_port(folder, volumes):
    in_new_container(folder, volumes, {"LAKEPORT_ADDRESS": ":9443", "LAKEPORT_CERTS_DIR": "/config"}, [], """
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=lake -addext subjectAltName=DNS:lake.example.net \\
          -keyout /config/private.key -out /config/public.crt
        start; curl --fail --insecure https://localhost:9443/_lakeport/health/ready
        if curl --fail http://localhost:9443/_lakeport/health/ready; then exit 1; fi
        kill $!; wait $!
        status=0; healthy || status=$?; test $status = 1""")
