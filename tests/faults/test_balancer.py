"""The HAProxy and the nginx of Debian in front of three nodes, as `lakeport admin lb-config` sets them up."""

import io
import json
import re
import signal
import threading
import time
import urllib.request
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pyarrow as pa
import pytest
from pyiceberg.catalog.rest import RestCatalog
from harness.gauges import metric
from harness.balancer import Balancer
from botocore.exceptions import BotoCoreError, ClientError
from harness.cluster import Cluster
from harness.content import body_of
from deltalake import write_deltalake
from harness.store import EXPLICIT_ROOT, wait_for

BUCKET, SHARE = "behind", "it/behind"
# So many that they don't all lie on one node.
N_FILES = 10
# Names of files in the log of a table that has no files: its answer is 20 MB long.
N_LISTED = 40_000
# Longer than a machine may be silent that is only listened to, and shorter than one that takes an upload.
BREATH_S = 5
# nginx asks a node again three seconds after a failure.
BACK_WITHIN_S = 30


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), n_nodes=3, n_drives=2)
    for node in cluster.nodes:
        node.env |= EXPLICIT_ROOT
    try:
        cluster.start()
        fill(cluster.nodes[0])
        yield cluster
    finally:
        cluster.close()


@pytest.fixture(params=["haproxy", "nginx"])
def balancer(request, cluster, tmp_path):
    balancer = Balancer(tmp_path, request.param, cluster.nodes[0])
    try:
        balancer.start()
        cluster.nodes[0].cli("admin", "config", "set", "it", "delta_sharing.endpoint", balancer.endpoint)
        yield balancer
    finally:
        balancer.close()


def fill(node):
    """A table of a few files, and one that only says that it has many; both are shared."""
    s3 = node.s3()
    s3.create_bucket(Bucket=BUCKET)
    for n in range(N_FILES):
        rows = pa.table({"id": range(n * 5_000, (n + 1) * 5_000), "text": [body_of(f"{n}/{i}", 16).hex() for i in range(5_000)]})
        write_deltalake(f"s3://{BUCKET}/few", rows, mode="append", storage_options=node.storage_options())
    log = s3.get_object(Bucket=BUCKET, Key=f"few/_delta_log/{0:020}.json")["Body"].read().splitlines()
    add = next(json.loads(line) for line in log if b'"add"' in line)
    lines = [line for line in log if b'"add"' not in line and b'"commitInfo"' not in line]
    for n in range(N_LISTED):
        add["add"]["path"] = f"part-{n:05}.parquet"
        lines.append(json.dumps(add).encode())
    s3.put_object(Bucket=BUCKET, Key=f"many/_delta_log/{0:020}.json", Body=b"\n".join(lines))
    node.cli("table", "share", "create", SHARE, "s", f"few:delta:{BUCKET}:few")
    node.cli("table", "share", "update", SHARE, "--add", f"s:many:delta:{BUCKET}:many")
    node.token = node.cli_json("table", "share", "token", "create", SHARE)[0]["profile"]["bearerToken"]


def query(cluster, store, table):
    """The open answer to a query."""
    headers = {"Authorization": f"Bearer {cluster.nodes[0].token}", "Content-Type": "application/json"}
    url = f"{store.endpoint}/_delta-sharing/v1/shares/behind/schemas/s/tables/{table}/query"
    return urllib.request.urlopen(urllib.request.Request(url, headers=headers, data=b"{}"), timeout=60)


def files(cluster, store):
    """The files of the small table: URL and size."""
    lines = [json.loads(line) for line in query(cluster, store, "few")]
    return [(line["file"]["url"], line["file"]["size"]) for line in lines if "file" in line]


def files_behind(cluster, balancer, store):
    """The same with URLs that lead through the balancer, which the store may have learned of a moment ago."""
    wait_for(lambda: files(cluster, store)[0][0].startswith(balancer.endpoint), "URLs name the balancer", 10)
    return files(cluster, store)


def holder(url):
    return int(re.search(r"[?&]lp_holder=(\d+)", url)[1])


def fetch(url):
    return urllib.request.urlopen(url, timeout=60).read()


def sent_bytes(node):
    """Of shared data files, by this node, since it was started: of those whose URLs name it, and of others."""
    found = dict(re.findall(r'^lakeport_sharing_bytes_sent_total\{at="(\w+)"\} (\d+)', node.get("/_lakeport/metrics")[1], re.M))
    return int(found.get("holder", 0)), int(found.get("other", 0))


@pytest.mark.ci
def test_objects_pass_unchanged(balancer):
    s3 = balancer.s3()
    large = body_of("large", 48 << 20)
    for key, body in (("large", large), ("empty", b""), ("a b/ü+%2F?&=//x", b"odd")):
        s3.put_object(Bucket=BUCKET, Key=key, Body=body, Metadata={"with_underscore": "kept"})
        found = s3.get_object(Bucket=BUCKET, Key=key)
        assert found["Body"].read() == body, key
        assert found["Metadata"] == {"with_underscore": "kept"}
    part = s3.get_object(Bucket=BUCKET, Key="large", Range="bytes=20000000-30000000")["Body"].read()
    assert part == large[20_000_000:30_000_001]
    assert balancer.get("/_lakeport/metrics")[0] == 401


def test_headers_and_pages_pass_unchanged(balancer):
    """As many headers as an object may have, and a body that balancers like to compress."""
    s3, page = balancer.s3(signature_version="s3v4"), b"<p>page</p>" * 2_000
    s3.put_object(Bucket=BUCKET, Key="page.html", Body=page, ContentType="text/html", ContentDisposition=f"inline; filename={'f' * 7_000}")
    url = s3.generate_presigned_url("get_object", Params={"Bucket": BUCKET, "Key": "page.html"})
    with urllib.request.urlopen(urllib.request.Request(url, headers={"Accept-Encoding": "gzip"}), timeout=60) as answer:
        assert answer.read() == page
        assert answer.headers["Content-Length"] == str(len(page)) and answer.headers["ETag"].startswith('"')


def test_a_refused_upload_costs_nothing_else(balancer):
    """A client asks before it uploads. Refused, it sends its next request over the same connection, unless that is closed."""
    s3 = balancer.s3()
    for _ in range(4):
        with pytest.raises(ClientError) as refused:
            s3.put_object(Bucket="not-there", Key="x", Body=b"x" * 300_000)
        assert refused.value.response["Error"]["Code"] == "NoSuchBucket"
        s3.put_object(Bucket=BUCKET, Key="x", Body=b"x" * 300_000)


def test_an_upload_waits_for_its_node(balancer, cluster):
    """A node that takes nothing for some seconds is not gone."""
    class Body(io.BytesIO):
        pause = None

        def read(self, n=-1):
            if self.tell() >= 8 << 20 and not self.pause:
                signal_all(signal.SIGSTOP)
                self.pause = threading.Timer(BREATH_S, signal_all, [signal.SIGCONT])
                self.pause.start()
            return super().read(n)

    def signal_all(number):
        for node in cluster.nodes:
            node.process.send_signal(number)

    data = body_of("breath", 48 << 20)
    body = Body(data)
    url = balancer.s3(signature_version="s3v4").generate_presigned_url("put_object", Params={"Bucket": BUCKET, "Key": "breath"})
    headers = {"Content-Length": str(len(data)), "Content-Type": ""}
    try:
        assert urllib.request.urlopen(urllib.request.Request(url, data=body, headers=headers, method="PUT"), timeout=60).status == 200
    finally:
        body.pause.join()
    # The balancer and the nodes have seen each other silent, and take a moment to find that all is well.
    wait_for(lambda: read(balancer, "breath") == data, "what was written is read", BACK_WITHIN_S)


def read(balancer, key):
    try:
        return balancer.s3().get_object(Bucket=BUCKET, Key=key)["Body"].read()
    except (BotoCoreError, ClientError):
        return None


class WithoutOneBucket(BaseHTTPRequestHandler):
    """A node that is well, and can't give what is in one bucket."""
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response(503 if self.path.startswith("/lost/") else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.mark.parametrize("kind", ["haproxy", "nginx"])
def test_what_no_node_can_give_takes_down_none(kind, cluster, tmp_path):
    nodes = [ThreadingHTTPServer(("127.0.0.1", 0), WithoutOneBucket) for _ in cluster.nodes]
    places = {f"127.0.0.1:{node.port}": f"127.0.0.1:{stand_in.server_port}" for node, stand_in in zip(cluster.nodes, nodes)}
    balancer = Balancer(tmp_path, kind, cluster.nodes[0], places)
    try:
        [threading.Thread(target=node.serve_forever).start() for node in nodes]
        balancer.start()
        for _ in range(4):
            assert balancer.get("/lost/x")[0] in (502, 503)
            for path in ("/there/x", "/there/x?lp_holder=1"):
                assert balancer.get(path)[0] == 200, path
    finally:
        balancer.close()
        [node.shutdown() for node in nodes]


def test_lines_are_passed_on_as_they_come(balancer, cluster):
    """A reader that stops after the first line holds the node back: nobody between them takes the answer in."""
    def finished():
        metrics = "".join(node.get("/_lakeport/metrics")[1] for node in cluster.nodes)
        counts = re.findall(r'^lakeport_sharing_request_duration_seconds_count\{.*route="query".*\} (\d+)', metrics, re.M)
        return sum(map(int, counts))

    before = finished()
    with query(cluster, balancer, "many") as answer:
        assert "protocol" in json.loads(answer.readline())
        # Longer than the node takes for all of it.
        time.sleep(2)
        assert finished() == before
        n_files = sum(b'"file"' in line for line in answer)
    assert n_files == N_LISTED
    wait_for(lambda: finished() == before + 1, "the node is done", 10)


def test_files_come_from_their_holders(balancer, cluster):
    urls = {holder(url): (url, size) for url, size in files_behind(cluster, balancer, cluster.nodes[0])}
    assert len(urls) > 1, urls
    for place, (url, size) in urls.items():
        before = [sent_bytes(node) for node in cluster.nodes]
        assert len(fetch(url)) == size
        grown = [tuple(now - was for now, was in zip(sent_bytes(node), then)) for node, then in zip(cluster.nodes, before)]
        assert grown == [(size if n == place else 0, 0) for n in range(1, 4)], (place, grown)


@pytest.mark.parametrize("options", [(), ("--columns", "text"), ("--row-filter", "text > '4'")], ids=["plain", "columns", "filter"])
def test_iceberg_clients_read_each_file_from_one_node(balancer, cluster, options):
    node, share = cluster.nodes[0], f"iceberg{balancer.port}"
    node.cli("table", "share", "create", f"it/{share}", "s", f"t:delta:{BUCKET}:few", *options)
    for asked in cluster.nodes:
        files_behind(cluster, balancer, asked)

    def counters(name):
        return [metric(one, name) for one in cluster.nodes]

    def read_files():
        """As a new recipient. Returns the node that sent each file, by its content."""
        profile = node.cli_json("table", "share", "token", "create", f"it/{share}")[0]["profile"]
        table = RestCatalog("c", uri=profile["icebergEndpoint"], warehouse=share, token=profile["bearerToken"]).load_table("s.t")
        senders, sent = {}, 'lakeport_s3_bytes_total{direction="out"}'
        for task in list(table.scan().plan_files()):
            before = counters(sent)
            content = table.io.new_input(task.file.file_path).open().read()
            [senders[hash(content)]] = [n for n, now in enumerate(counters(sent)) if now > before[n]]
        return senders

    def is_local():
        hits, misses = (f'lakeport_local_copy_read_bytes_total{{result="{result}"}}' for result in ("hit", "miss"))
        before = counters(hits), counters(misses)
        assert read_files() == first
        return counters(hits) != before[0] and counters(misses) == before[1]

    first = read_files()
    assert len(first) == N_FILES and len(set(first.values())) > 1
    wait_for(is_local, "all files come from local copies", 20)


def test_a_node_dies_and_returns(balancer, cluster):
    """Reads go on: only what the dead node had been asked may fail, and is there at the next try. So do writes, once
    other nodes lead."""
    url, size = files_behind(cluster, balancer, cluster.nodes[1])[0]
    lost = cluster.nodes[holder(url) - 1]
    whole = fetch(url)
    assert len(whole) == size
    stop, faults, n_read = threading.Event(), [], [0] * 4

    def read(worker):
        while not stop.is_set():
            began = time.monotonic()
            try:
                assert fetch(url) == whole
                assert len(files(cluster, balancer)) == N_FILES
                n_read[worker] += 1
            except (OSError, HTTPException, AssertionError) as e:
                faults.append((began, repr(e)))

    readers = [threading.Thread(target=read, args=[n]) for n in range(len(n_read))]
    [reader.start() for reader in readers]
    try:
        wait_for(lambda: min(n_read) > 3, "all are reading", 30)
        lost.kill()
        killed = time.monotonic()
        wait_for(lambda: writes(balancer, "without"), "writes go on", 15)
        so_far = list(n_read)
        wait_for(lambda: all(now > was + 3 for now, was in zip(n_read, so_far)), "reads go on", 30)
    finally:
        stop.set()
        [reader.join() for reader in readers]
    late = [error for began, error in faults if began > killed]
    assert not late, (len(late), late[:5])
    assert balancer.s3().get_object(Bucket=BUCKET, Key="without")["Body"].read() == b"x" * 300_000

    lost.start()
    wait_for(lambda: fetch(url) == whole and sent_bytes(lost)[0] > 0, "its files come from it again", BACK_WITHIN_S)


def test_nodes_are_restarted_in_turn(balancer, cluster):
    """Clients that ask once, and never again, see nothing of it."""
    if balancer.kind == "nginx":
        pytest.skip("now and then it gives a write to a node that stops: docs/reference/network.md")
    stop, faults, n_done = threading.Event(), [], [0] * 4

    def work(worker):
        s3 = balancer.s3()
        while not stop.is_set() and not faults:
            key = f"turns/{worker}/{n_done[worker]}"
            body = body_of(key, 300_000 if n_done[worker] % 4 == 0 else 200)
            try:
                s3.put_object(Bucket=BUCKET, Key=key, Body=body)
                assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body
                assert key in [row["Key"] for row in s3.list_objects_v2(Bucket=BUCKET, Prefix=key)["Contents"]]
                assert len(files(cluster, balancer)) == N_FILES
                n_done[worker] += 1
            except (BotoCoreError, ClientError, HTTPException, OSError, AssertionError) as e:
                faults.append(f"{key}: {e!r}")

    workers = [threading.Thread(target=work, args=[n]) for n in range(len(n_done))]
    [worker.start() for worker in workers]
    try:
        for node in cluster.nodes:
            may_stop = lambda: node.get("/_lakeport/health/cluster?maintenance=true")[0] == 200
            wait_for(may_stop, "nothing needs the node", 60)
            assert node.terminate(60) == 0, node.log()[-3000:]
            node.start()
            so_far = list(n_done)
            wait_for(lambda: faults or all(now > was for now, was in zip(n_done, so_far)), "all go on", 30)
    finally:
        stop.set()
        [worker.join() for worker in workers]
    assert not faults, faults


def writes(store, key):
    try:
        store.s3().put_object(Bucket=BUCKET, Key=key, Body=b"x" * 300_000)
        return True
    except (BotoCoreError, ClientError):
        return False
