"""The chart's pods, started from their rendered arguments, variables and volumes in namespaces. There is no Kubernetes."""

import json
import secrets
import shlex
import shutil

import pytest
import yaml
from test_packages import BINARY, ROOT, as_root, certificate, on_a_copy_of_this_machine, run

CHART = ROOT / "deploy/helm/lakeport"
SECRET = {"rootUser": "admin", "rootPassword": "password1", "joinSecret": secrets.token_hex(32)}
FULL = {"zones": [{"name": f"rack-{name}", "replicas": 1} for name in "abcd"], "drives": {"count": 1}, "tls": {"existingSecret": "tls"},
        "serviceMonitor": {"enabled": True, "existingSecret": "metrics"},
        "public": {"enabled": True, "tlsSecret": "tls", "ingress": {"host": "share.example.com", "tlsSecret": "share"}}}


def pod_script(spec, folder):
    """Its root is a read-only view of this machine's system folders, with an empty file system for each volume."""
    (container,), user = spec["containers"], spec["securityContext"]["runAsUser"]
    env = [f"{one['name']}={one.get('value') or SECRET[one['valueFrom']['secretKeyRef']['key']]}" for one in container["env"]]
    lines = ["mount -t tmpfs -o mode=755 none /mnt && cd /mnt && cp -P /lib /lib64 /bin . && mkdir etc && cp /etc/hosts etc",
             "cp -r /etc/ssl etc", "for name in usr proc sys dev; do mkdir $name && mount --rbind /$name $name; done",
             "for file in $(ldd usr/bin/lakeport | grep -o '/[^ ]*'); do test -e .$file || install -D $file .$file; done"]
    for mount in container["volumeMounts"]:
        lines.append(f"mount --mkdir -t tmpfs -o gid={user},mode=2770 none .{mount['mountPath']}")
        items = [item for one in spec["volumes"] if one["name"] == mount["name"] for item in one.get("secret", {}).get("items", [])]
        lines += [f"install -m 644 {folder}/{item['key']} .{mount['mountPath']}/{item['path']}" for item in items]
    command = ["chroot", f"--userspec={user}:{user}", ".", "env", "-i", *env, "/usr/bin/lakeport", *container["args"]]
    return "\n".join([*lines, "mount -o remount,ro,bind /mnt", f"exec {shlex.join(command)}"])


@as_root
@pytest.mark.skipif(not shutil.which("helm"), reason="needs Helm")
@pytest.mark.parametrize("values", [{}, FULL], ids=["defaults", "zones and TLS"])
def test_the_rendered_pods_form_a_cluster(tmp_path, values):
    (file := tmp_path / "values.json").write_text(json.dumps(values | {"existingSecret": "root"}))
    run("helm", "lint", "--strict", CHART, "--values", file)
    objects = [one for one in yaml.safe_load_all(run("helm", "template", "lake", CHART, "--namespace", "data", "--values", file)) if one]
    pods = {f"{one['metadata']['name']}-{n}.{one['spec']['serviceName']}.data.svc.cluster.local": one["spec"]["template"]
            for one in objects if one["kind"] == "StatefulSet" for n in range(one["spec"]["replicas"])}
    for selector in (one["spec"]["selector"] for one in objects if one["kind"] not in ("StatefulSet", "Ingress")):
        assert all(selector.get("matchLabels", selector).items() <= pod["metadata"]["labels"].items() for pod in pods.values())
    certificate(tmp_path, "DNS:*.lake-nodes.data.svc.cluster.local")
    script = [f"touch /usr/bin/lakeport && mount --bind {BINARY} /usr/bin/lakeport",
              "ip link add pods up type bridge && ip address add 10.98.0.100/24 dev pods",
              *(f"echo 10.98.0.{n} {host} >> /etc/hosts" for n, host in enumerate(pods, 1))]

    def probe(host, name):
        (container,) = pods[host]["spec"]["containers"]
        get, ports = container[name]["httpGet"], {port["name"]: port["containerPort"] for port in container["ports"]}
        url = f"{get['scheme'].lower()}://{host}:{ports[get['port']]}"
        script.append(f"curl -fs --cacert tls.crt --retry 60 --retry-delay 1 --retry-all-errors {url}{get['path']}")
        return url

    for n, (host, pod) in enumerate(pods.items(), 1):
        script.append(f"""ip netns add p{n} && ip link add v{n} up master pods type veth peer eth0 netns p{n}
            ip -n p{n} address add 10.98.0.{n}/24 dev eth0 && ip -n p{n} link set eth0 up && ip -n p{n} link set lo up
            ip netns exec p{n} bash -ec {shlex.quote(pod_script(pod["spec"], tmp_path))} &""")
        # It must pass while the other pods are missing.
        probe(host, "startupProbe")
    urls = [probe(host, name) for host in pods for name in ("readinessProbe", "livenessProbe")]
    if "public" in values:
        published = {one["kind"]: one["spec"] for one in objects if one["metadata"]["name"] == "lake-public"}
        assert published["Ingress"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"] == "lake-public"
        ports = {port["name"]: port["containerPort"] for port in pod["spec"]["containers"][0]["ports"]}
        (port,) = published["Service"]["ports"]
        script.append(f"curl -s --cacert tls.crt https://{host}:{ports[port['targetPort']]}/ | grep 'serves only recipients'")
    script += [f"lakeport alias set {name} {url} admin password1 --ca-file tls.crt" for name, url in (("a", urls[0]), ("b", urls[-1]))]
    script.append("""lakeport admin config set a encryption.default sse-s3; head -c 1M /dev/urandom > object
        lakeport mb a/files; lakeport cp object a/files/o; lakeport cat b/files/o | cmp - object; lakeport admin node list a --json""")
    nodes = [json.loads(line) for line in on_a_copy_of_this_machine(tmp_path, "\n".join(script)).splitlines() if '"kind":"Node"' in line]
    assert sorted(node.get("zone", "") for node in nodes) == ([zone["name"] for zone in values.get("zones", [])] or [""] * 4)
