"""Makes the logs in this folder with `deltalake` and `pyarrow`: run it with both installed.

Only logs are kept: nothing here reads data files. Each table ends with the files of its `expected.txt`.
"""

import json
import pathlib
import shutil
import tempfile

import pyarrow as pa
import pyarrow.parquet as pq
from deltalake import DeltaTable, write_deltalake

HERE = pathlib.Path(__file__).parent


def base():
    """Five commits over three partitions with one overwrite, then a checkpoint and two commits."""
    folder = pathlib.Path(tempfile.mkdtemp()) / "t"
    for n in range(5):
        frame = pa.table({"n": [n * 10 + i for i in range(10)], "p": [f"p {n % 3}"] * 10})
        write_deltalake(str(folder), frame, mode="overwrite" if n == 2 else "append", partition_by=["p"])
    DeltaTable(str(folder)).create_checkpoint()
    for n in range(5, 7):
        frame = pa.table({"n": [n * 10 + i for i in range(10)], "p": [f"p {n % 3}"] * 10})
        write_deltalake(str(folder), frame, mode="append", partition_by=["p"])
    return folder


def keep(folder, name):
    target = HERE / name
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(folder / "_delta_log", target / "_delta_log")
    # deltalake decodes the paths of its table; the log has them as they are.
    (target / "expected.txt").write_text("\n".join(sorted(live(folder))) + "\n")
    for version in range(4):
        (target / f"_delta_log/{version:020}.json").unlink(missing_ok=True)


def live(folder):
    paths = {}
    for commit in sorted((folder / "_delta_log").glob("*.json")):
        if commit.stem.isdigit():
            for line in commit.read_text().splitlines():
                action = json.loads(line)
                if "add" in action:
                    paths[action["add"]["path"]] = True
                if "remove" in action:
                    paths.pop(action["remove"]["path"], None)
    return paths


def main():
    folder = base()
    log = folder / "_delta_log"
    keep(folder, "classic")
    [checkpoint] = log.glob("*.checkpoint.parquet")
    whole = pq.read_table(checkpoint)
    version = checkpoint.name.split(".")[0]
    checkpoint.unlink()

    half = whole.num_rows // 2
    parts = [whole.slice(0, half), whole.slice(half)]
    for n, part in enumerate(parts, 1):
        pq.write_table(part, log / f"{version}.checkpoint.{n:010}.{len(parts):010}.parquet")
    hint = {"version": int(version), "size": whole.num_rows, "parts": len(parts)}
    (log / "_last_checkpoint").write_text(json.dumps(hint))
    keep(folder, "multi-part")
    for part in log.glob("*.checkpoint.*.parquet"):
        part.unlink()

    adds = whole.filter(pa.compute.is_valid(whole["add"])).select(["add"])
    (log / "_sidecars").mkdir()
    sidecars = []
    for n, part in enumerate([adds.slice(0, 1), adds.slice(1)]):
        name = f"00000000-0000-0000-0000-00000000000{n}.parquet"
        pq.write_table(part, log / "_sidecars" / name)
        size = (log / "_sidecars" / name).stat().st_size
        sidecars.append({"sidecar": {"path": name, "sizeInBytes": size, "modificationTime": 1}})
    first = [json.loads(line) for line in (log / f"{0:020}.json").read_text().splitlines()]
    metadata = next(a for a in first if "metaData" in a)
    features = {"readerFeatures": ["v2Checkpoint"], "writerFeatures": ["v2Checkpoint"]}
    protocol = {"protocol": {"minReaderVersion": 3, "minWriterVersion": 7, **features}}
    lines = [{"checkpointMetadata": {"version": int(version)}}, protocol, metadata, *sidecars]
    manifest = log / f"{version}.checkpoint.80a083e8-7026-4e79-81be-64bd76c43a11.json"
    manifest.write_text("\n".join(map(json.dumps, lines)))
    (log / "_last_checkpoint").unlink()
    keep(folder, "v2-sidecars")
    v2_parquet()


def v2_parquet():
    """The log of `v2-sidecars` with its manifest as Parquet."""
    source, target = HERE / "v2-sidecars", HERE / "v2-parquet"
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target)
    [manifest] = (target / "_delta_log").glob("*.checkpoint.*.json")
    actions = [json.loads(line) for line in manifest.read_text().splitlines()]
    strings = pa.map_(pa.string(), pa.string())
    types = {
        "protocol": pa.struct([("minReaderVersion", pa.int32()), ("minWriterVersion", pa.int32()),
                               ("readerFeatures", pa.list_(pa.string())), ("writerFeatures", pa.list_(pa.string()))]),
        "metaData": pa.struct([("id", pa.string()),
                               ("format", pa.struct([("provider", pa.string()), ("options", strings)])),
                               ("schemaString", pa.string()), ("partitionColumns", pa.list_(pa.string())),
                               ("configuration", strings), ("createdTime", pa.int64())]),
        "checkpointMetadata": pa.struct([("version", pa.int64()), ("tags", strings)]),
        "sidecar": pa.struct([("path", pa.string()), ("sizeInBytes", pa.int64()), ("modificationTime", pa.int64()),
                              ("tags", strings)]),
    }
    for action in actions:
        if "metaData" in action:
            meta = action["metaData"]
            meta["configuration"] = list(meta.get("configuration", {}).items())
            meta["format"]["options"] = list(meta["format"].get("options", {}).items())
    columns = {name: pa.array([action.get(name) for action in actions], kind) for name, kind in types.items()}
    pq.write_table(pa.table(columns), manifest.with_suffix(".parquet"))
    manifest.unlink()


if __name__ == "__main__":
    main()
