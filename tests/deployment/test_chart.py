"""The Helm chart on a real control plane on loopback, without a default storage class or kubelets: pods are only scheduled."""

import contextlib
import json
import os
import re
import secrets
import shutil
import socket
import subprocess
import time
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
CHART = "deploy/helm/lakeport"
# The last commit whose chart gave the state volume the cluster's default class.
RELEASED = "566f0a91"
PROGRAMS = ["etcd", "helm", "kubectl", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
CONTROLLERS = "statefulset,persistentvolume-binder,serviceaccount,garbagecollector,pvc-protection"
pytestmark = [
    pytest.mark.release_only("needs a Kubernetes control plane"),
    pytest.mark.skipif(not all(map(shutil.which, PROGRAMS)), reason="needs Kubernetes, etcd and Helm"),
]


def wait_for(condition):
    deadline = time.monotonic() + 240
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.5)


class User:
    def __init__(self, folder, url, ca, token, namespace="default"):
        self.url, self.ca = url, ca
        (folder / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": url, "certificate-authority": str(ca)}}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}]}))
        self.env = {"PATH": os.environ["PATH"], "HOME": str(folder), "KUBECONFIG": str(folder / "kubeconfig")}

    def run(self, command, stdin="", check=True):
        done = subprocess.run(["bash", "-ec", command], input=stdin, env=self.env, cwd=ROOT, capture_output=True, text=True)
        assert not (check and done.returncode), done.stderr
        return done

    def get(self, kind):
        return json.loads(self.run(f"kubectl get {kind} -o json").stdout)["items"]

    def create(self, items):
        self.run("kubectl create -f -", json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))

    def helm(self, action, chart=CHART, check=True, **values):
        values = {"existingSecret": "root", "drives": {"storageClass": "other"}} | values
        return self.run(f"helm {action} lake {chart} --values -", json.dumps(values), check)

    def volumes(self):
        return {one["metadata"]["uid"]: one["spec"]["volumeClaimTemplates"] for one in self.get("statefulsets")}

    def refusal(self, **values):
        before, done = self.volumes(), self.helm("upgrade", check=False, **values)
        assert done.returncode and self.volumes() == before
        return done.stderr


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    folder, token = tmp_path_factory.mktemp("kubernetes"), secrets.token_hex(16)
    with contextlib.ExitStack() as stack:
        etcd, peer, api = (stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(3))
    admin = User(folder, f"https://127.0.0.1:{api}", folder / "apiserver.crt", token)
    (folder / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    admin.run(f"openssl genrsa -out {folder}/accounts.key 2048")
    with contextlib.ExitStack() as stack:

        def start(program, options):
            with (folder / f"{program}.log").open("w") as log:
                process = subprocess.Popen([program, *options.split()], cwd=folder, env=admin.env, stdout=log, stderr=log)
            stack.callback(stack.enter_context(process).kill)
            return process

        etcd, peer = f"http://127.0.0.1:{etcd}", f"http://127.0.0.1:{peer}"
        stack.callback(shutil.rmtree, folder / "etcd", ignore_errors=True)
        start("etcd", f"""--data-dir etcd --listen-client-urls {etcd} --advertise-client-urls {etcd} --listen-peer-urls {peer}
            --initial-advertise-peer-urls {peer} --initial-cluster default={peer}""")
        server = start("kube-apiserver", f"""--etcd-servers {etcd} --bind-address 127.0.0.1 --advertise-address 127.0.0.1
            --secure-port {api} --endpoint-reconciler-type none --cert-dir . --token-auth-file tokens --authorization-mode RBAC
            --service-account-key-file accounts.key --service-account-signing-key-file accounts.key --service-account-issuer {admin.url}
            --service-cluster-ip-range 10.96.0.0/16 --disable-admission-plugins TaintNodesByCondition""")
        wait_for(lambda: server.poll() is not None or not admin.run("kubectl get --raw /readyz", check=False).returncode)
        assert server.poll() is None, (folder / "kube-apiserver.log").read_text()[-2000:]
        common = "--kubeconfig kubeconfig --secure-port 0 --leader-elect=false"
        start("kube-controller-manager", f"{common} --controllers {CONTROLLERS}")
        start("kube-scheduler", common)
        yield admin


@pytest.fixture
def user(admin, tmp_path):
    """Has rights only in its own namespace, which enforces the restricted Pod Security profile."""
    name = f"n{secrets.token_hex(4)}"
    kinds = "secrets,services,pods,persistentvolumeclaims,statefulsets,poddisruptionbudgets,ingresses"
    admin.run(f"""kubectl create namespace {name}; kubectl label namespace {name} pod-security.kubernetes.io/enforce=restricted
        kubectl -n {name} create serviceaccount owner; kubectl -n {name} create role owner --verb '*' --resource {kinds}
        kubectl -n {name} create rolebinding owner --role owner --serviceaccount {name}:owner""")
    return User(tmp_path, admin.url, admin.ca, admin.run(f"kubectl -n {name} create token owner").stdout.strip(), name)


@pytest.fixture
def released(user, tmp_path):
    if user.run(f"git archive {RELEASED} {CHART} | tar -x -C {tmp_path}", check=False).returncode:
        pytest.skip("needs the git history")
    return tmp_path / CHART


def machine(name):
    """A node with five local volumes."""
    label, room = "kubernetes.io/hostname", {"cpu": "8", "memory": "64Gi", "pods": "110"}
    yield {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {label: name}}, "status": {"capacity": room}}
    here = {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": label, "operator": "In", "values": [name]}]}]}}
    for n, size in enumerate(["1Gi", *["1Ti"] * 4]):
        yield {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"{name}-{n}"}, "spec": {
            "storageClassName": "local", "capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"],
            "local": {"path": f"/mnt/d{n}"}, "nodeAffinity": here}}


def zones(**replicas):
    return [{"name": name, "replicas": count} for name, count in replicas.items()]


def test_the_manuals_commands_work_without_a_default_storage_class(admin, user):
    local = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "local"},
             "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    admin.create([local, *(one for name in "abcd" for one in machine(name))])
    for commands in re.findall(r"```sh\n(.*?)```", (ROOT / "docs/operations/kubernetes.md").read_text(), re.S):
        user.run(commands.replace("=CLASS", "=local").replace("REGISTRY", "localhost"))
    wait_for(lambda: sorted(pod["spec"].get("nodeName", "") for pod in user.get("pods")) == list("abcd"))
    assert [claim["status"]["phase"] for claim in user.get("pvc")] == ["Bound"] * 20
    assert len(user.get("ingresses")) == 1


def test_an_upgrade_keeps_the_volumes_or_is_refused(user):
    user.helm("install")
    assert "replace the volumes of lake " in user.refusal(zones=zones(a=2, b=2))
    assert "drives.count to 4" in user.refusal(drives={"storageClass": "other", "count": 2})
    assert 'drives.storageClass to "other"' in user.refusal(drives={})
    assert 'state.storageClass to "other"' in user.refusal(state={"storageClass": "fast"})
    assert "Forbidden" in user.refusal(state={"size": "2Gi"})
    before = user.volumes()
    user.helm("upgrade", replicas=5, image={"tag": "next"})
    user.helm("upgrade", replicas=0)
    assert "replace the volumes" in user.refusal(zones=zones(a=4))
    assert user.volumes() == before
    user.run(f"helm install second {CHART} --set existingSecret=root")


def test_a_zone_is_removed_only_without_nodes(user):
    user.helm("install", zones=zones(a=1, b=1))
    assert "abandon the volumes of lake-b" in user.refusal(zones=zones(a=1, c=1))
    assert "replace the volumes of lake-a, lake-b" in user.refusal()
    assert "replace the volumes" in user.refusal(zones=zones(a=0, b=0, c=2))
    user.helm("upgrade", zones=zones(a=1, b=0, c=1))
    user.helm("upgrade", zones=zones(a=1, c=1))
    assert [one["metadata"]["name"] for one in user.get("statefulsets")] == ["lake-a", "lake-c"]


@pytest.mark.parametrize("values", [{}, {"zones": zones(a=1, b=1), "state": {"storageClass": "small"}}])
def test_the_released_chart_is_upgraded(user, released, values):
    user.helm("install", released, **values)
    before = user.volumes()
    assert "replace the volumes" in user.refusal(zones=zones(c=4))
    user.helm("upgrade --reuse-values")
    user.helm("upgrade --reuse-values", ingress={"enabled": True, "host": "lake.example.net"})
    user.helm("upgrade", **values)
    user.run("helm rollback lake 1")
    assert user.volumes() == before


def test_the_schema_accepts_released_values_and_no_unknown_ones(user, released):
    values = yaml.safe_load((released / "values.yaml").read_text()) | {"existingSecret": "root"}
    others = {
        "image": {"tag": 7, "pullSecrets": [{"name": "a"}]}, "replicas": "5", "zones": [{"name": 1, "replicas": 2}], "resources": None,
        "drives": {"storageClass": "other"}, "state": {"useDefaultStorageClass": True, "storageClass": None}, "global": {"a": 1},
        "service": {"type": "NodePort", "annotations": {"a": "b"}}, "nodeSelector": {"a": "b"}, "extraEnv": [{"name": "A", "value": "b"}],
        "serviceMonitor": {"enabled": True, "existingSecret": "a", "labels": {"a": "b"}, "tlsConfig": {"serverName": "a"}}}
    old, new = (yaml.safe_load(user.run(f"helm show chart {chart}").stdout)["appVersion"] for chart in (released, CHART))
    for one in values, others:
        expected = user.helm("template", released, **one).stdout.replace(f"lakeport:{old}", f"lakeport:{new}")
        assert user.helm("template", **one).stdout == expected
    user.run(f"helm lint --strict {CHART} --set existingSecret=root")
    for wrong in "replicaCount=3", "drives.class=a", "drives.count=0", "replicas=many", "zones[0].name=a", "ingress.hosts=a":
        assert "schema" in user.helm(f"install --set '{wrong}'", check=False).stderr, wrong


def test_the_ingress_names_ports_that_the_services_have(user):
    ingress = {"enabled": True, "host": "lake.example.net", "consoleHost": "console.example.net", "tlsSecret": "public"}
    user.helm("install", ingress=ingress, tls={"existingSecret": "nodes"}, service={"port": 443})
    (found,) = user.get("ingresses")
    ports = {(one["metadata"]["name"], port["name"]): port["port"] for one in user.get("services") for port in one["spec"]["ports"]}
    backends = {rule["host"]: rule["http"]["paths"][0]["backend"]["service"] for rule in found["spec"]["rules"]}
    assert [ports[one["name"], one["port"]["name"]] for one in backends.values()] == [443, 9001]
    assert found["spec"]["tls"] == [{"secretName": "public", "hosts": list(backends)}]
    assert found["metadata"]["annotations"]["nginx.ingress.kubernetes.io/backend-protocol"] == "HTTPS"
    assert "set ingress.host" in user.refusal(ingress={"enabled": True})
    assert "another name" in user.refusal(ingress=ingress | {"consoleHost": ingress["host"]})
