"""What a recipient waits for across a link with 40 ms of round trip and TLS, beside MinIO's presigned URLs."""

import json
import os
import subprocess
import sys
from typing import Any

from runner import peers
from runner.context import Context, Fault, median
from runner.distant import distant
from runner.results import short, table

from parts.filtered import ROWS, write_table

SAYS = "a listing, downloads and a full read by pandas through a link with 40 ms of round trip (about 2 minutes)"
ROUND_TRIP_S, N_FILES, LARGE_BYTES = 0.040, 10, 64 << 20
PANDAS = {"default": {}, "in batches": {"convert_in_batches": True}, "delta format": {"use_delta_format": True}}
READ = """import delta_sharing, json, sys, time
began = time.perf_counter()
print(len(delta_sharing.load_as_pandas(sys.argv[1], **json.loads(sys.argv[2]))), time.perf_counter() - began)"""


def presigned(context: Context, store: peers.Store) -> list[str]:
    """Writes the table and a large object. Returns the URL of that, then those of the data files."""
    s3 = store.s3()
    write_table(s3, folder := context.home / store.name, N_FILES)
    s3.put_object(Bucket="sales", Key="large", Body=os.urandom(LARGE_BYTES))
    keys = ["large", *(f"t/{file.name}" for file in folder.glob("*.parquet"))]
    return [s3.generate_presigned_url("get_object", {"Bucket": "sales", "Key": key}) for key in keys]


def measure(ca: str, profile: Any, path: str, ours: list[str], theirs: list[str]) -> dict[str, float]:
    env = {"PATH": os.environ["PATH"], "SSL_CERT_FILE": ca, "REQUESTS_CA_BUNDLE": ca}

    def curl(*words: str, keep: bool = False) -> tuple[float, bytes]:
        """All URLs in turn on one new connection."""
        done = subprocess.run(["curl", "-sf", "--fail-early", "--cacert", ca, "-w", "%{stderr}%{time_total} ", *words], env=env,
                              stdout=subprocess.PIPE if keep else subprocess.DEVNULL, stderr=subprocess.PIPE)
        if done.returncode:
            raise Fault(f"curl ended with {done.returncode}")
        return sum(map(float, done.stderr.split())), done.stdout

    took, listing = curl("--compressed", "--json", "{}", "--oauth2-bearer", profile["bearerToken"],
                         f"{profile['endpoint']}/shares/far/schemas/s/tables/t/query", keep=True)
    urls = [line["file"]["url"] for line in map(json.loads, listing.splitlines()) if "file" in line]
    figures = {"listing on a new connection, round trips": took / ROUND_TRIP_S,
               "4 KiB of a file on a new connection, round trips": curl("--range", "-4096", urls[0])[0] / ROUND_TRIP_S}
    for name, protocol, own, peer in [("all files", "1.1", urls, theirs[1:]), *(("64 MiB", p, ours[:1], theirs[:1]) for p in ("1.1", "2"))]:
        took = figures[f"{name}, HTTP/{protocol}, s"] = curl(f"--http{protocol}", *own)[0]
        figures[f"{name}, HTTP/{protocol} ÷ MinIO"] = took / curl(f"--http{protocol}", *peer)[0]
    for name, options in PANDAS.items():
        output = subprocess.check_output([sys.executable, "-c", READ, f"{path}#far.s.t", json.dumps(options)], env=env)
        n_rows, seconds = output.splitlines()[-1].split()
        if int(n_rows) != N_FILES * ROWS:
            raise Fault(f"pandas got {int(n_rows)} rows")
        figures[f"load_as_pandas, {name}, s"] = float(seconds)
    return figures


def run(context: Context) -> dict[str, Any] | None:
    if reason := peers.unavailable():
        context.say(f"skipped: {reason}")
        return None
    n_rounds = context.options.rounds or (1 if context.quick else 3)
    with peers.own_network(), peers.both_stores(context, 1, True) as (store, peer):
        ours, theirs = presigned(context, store), presigned(context, peer)
        store.cli(context, "share", "create", "it/far", "s", "t:delta:sales:t")
        profile = json.loads(store.cli(context, "share", "token", "create", "it/far", "--json"))["profile"]
        (path := context.home / "far.share").write_text(json.dumps(profile))
        with distant(ROUND_TRIP_S):
            rounds = [measure(str(store.ca), profile, str(path), ours, theirs) for _ in range(n_rounds)]
    lines = [[figure, short(median([one[figure] for one in rounds]))] for figure in rounds[0]]
    return {"rounds": rounds, "markdown": table([f"{N_FILES} files", f"median of {n_rounds}"], lines)}
