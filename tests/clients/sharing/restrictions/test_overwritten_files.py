"""A file is known by its commit order, so writing another one under its name publishes nothing."""

import io

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import convert_to_deltalake, write_deltalake
from harness.movable_clock import MovableClock
from harness.rule_owner import Owner
from harness.rule_readers import data_files, status_of, vended
from harness.store import Store


@pytest.fixture
def store(tmp_path):
    made = Store(tmp_path, n_drives=1)
    made.clock = MovableClock(made)
    yield made.start()
    made.close()


def rows(n, **more):
    return pa.table({"id": [n], "note": [f"note {n}"], **more})


def put(store, url, table):
    pq.write_table(table, file := io.BytesIO())
    store.s3().put_object(Bucket=url.split("/")[2], Key=url.split("/", 3)[3], Body=file.getvalue())


def with_landing_file(store):
    owner = Owner(store, rows(1))
    owner.iceberg().delete()
    put(store, url := f"s3://{owner.name}/landing/daily.parquet", rows(1))
    store.cli("table", "location", "add", f"{owner.path}/n/i", url.rpartition("/")[0])
    owner.iceberg().add_files([url])
    return owner, url


@pytest.mark.parametrize("options", [[], ["--mask", "note=redact"]], ids=["plain", "masked"])
@pytest.mark.parametrize("modes", [["manual"], ["delay:1h"], ["delay:1h", "manual"]], ids="-".join)
def test_published_files_hold_when_they_are_overwritten_and_the_clock_is_set_back(store, modes, options):
    owner, url = with_landing_file(store)
    reader = owner.share_history(*options).recipient()
    for mode in modes:
        owner.update("--publish", mode)
    store.clock.move(seconds=-60)
    owner.iceberg().delete()
    for name in url, *owner.delta().file_uris():
        put(store, name, rows(2))
    owner.iceberg().add_files([url])
    write_deltalake(owner.location, rows(3), mode="append", storage_options=store.storage_options())
    assert (reader.ids("i"), reader.ids("d")) == ([1], [1])
    assert reader.ask("i", version=int(reader.ask("i").headers["delta-table-version"])).ok
    if modes[-1] == "manual":
        store.cli("share", "publish", owner.path)
        assert reader.ids("i") == [2]


@pytest.mark.parametrize("options", [[], ["--mask", "note=redact"]], ids=["plain", "masked"])
def test_time_travel_to_an_overwritten_file_is_refused(store, options):
    owner, url = with_landing_file(store)
    reader = owner.share("--history", "on", *options).recipient()
    version = int(reader.ask("i").headers["delta-table-version"])
    owner.iceberg().delete()
    assert reader.ask("i", version=version).ok
    put(store, url, rows(2))
    owner.iceberg().add_files([url])
    refused = reader.ask("i", version=version)
    assert refused.status_code == 400 and "overwritten" in refused.text, refused.text
    assert reader.ids("i") == [2] and reader.ask("i", version=1).ok


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_checked_version_is_refused_once_its_reusable_name_has_other_rows(store, is_deleted):
    owner = Owner(store, rows(1))
    put(store, url := f"s3://{owner.name}/n/0.parquet", rows(1))
    convert_to_deltalake(location := url.rpartition("/")[0], storage_options=store.storage_options())
    write_deltalake(location, rows(2), mode="append", storage_options=store.storage_options())
    shared = "--add", f"s:n:delta:{owner.name}:n", "--history", "on"
    reader = owner.share_history().recipient()
    owner.update(*shared)
    assert all(reader.ask("n", version=0).ok for _ in range(3))
    if is_deleted:
        # The store keeps no checksum of a file that is deleted while its table is not shared.
        owner.update("--remove", "s.n")
        store.s3().delete_object(Bucket=owner.name, Key="n/0.parquet")
    put(store, url, rows(3).set_column(1, "note", [["a longer note"]]))
    if is_deleted:
        owner.update(*shared)
    refused = reader.ask("n", version=0)
    assert refused.status_code == 400 and "overwritten" in refused.text, refused.text


def upload_again(s3, url, edit=bytes):
    where = {"Bucket": url.split("/")[2], "Key": url.split("/", 3)[3]}
    s3.put_object(**where, Body=edit(s3.get_object(**where)["Body"].read()))


@pytest.mark.parametrize("table", ["d", "i"])
@pytest.mark.parametrize("keeps_size", [False, True], ids=["resized", "same-size"])
def test_an_engines_file_is_refused_only_if_its_content_changed(store, table, keeps_size):
    first = 0x1122334455
    owner = Owner(store, rows(first))
    reader = owner.share("--history", "on").recipient()
    version = int(reader.ask(table).headers["delta-table-version"])
    (url,) = owner.delta().file_uris() if table == "d" else data_files(owner.iceberg())
    owner.delete(f"id = {first}")
    owner.append(rows(3))
    s3 = store.s3() if table == "d" else vended(owner.iceberg())
    upload_again(s3, url)
    assert reader.pandas(table, version=version) == rows(first).to_pylist()
    assert table == "i" or reader.ask(table, startingVersion=version).ok

    if keeps_size:
        upload_again(s3, url, lambda body: body.replace(first.to_bytes(8, "little"), (first + 1).to_bytes(8, "little")))
    else:
        pq.write_table(rows(2), file := io.BytesIO())
        upload_again(s3, url, lambda _: file.getvalue())
    with pytest.raises(requests.HTTPError, match="overwritten"):
        reader.pandas(table, version=version)
    refused = reader.ask(table, startingVersion=version)
    assert refused.status_code == 400 and "overwritten" in refused.text, refused.text
    assert reader.ids(table) == [3] and reader.ask(table, startingVersion=version + 2).ok


def test_the_iceberg_endpoint_refuses_a_snapshot_with_an_overwritten_file(store):
    owner, url = with_landing_file(store)
    reader = owner.share("--history", "on").recipient()
    past = owner.iceberg().current_snapshot()
    owner.iceberg().delete()
    upload_again(store.s3(), url)
    assert reader.iceberg("i").scan(snapshot_id=past.snapshot_id).to_arrow()["id"].to_pylist() == [1]
    put(store, url, rows(2))
    owner.iceberg().add_files([url])
    assert reader.ids("i") == [2]
    loaded = reader.iceberg("i")
    with pytest.raises(OSError):
        loaded.scan(snapshot_id=past.snapshot_id).to_arrow()
    s3, manifest = vended(loaded), past.manifests(loaded.io)[0].manifest_path
    with pytest.raises(s3.exceptions.ClientError, match="overwritten"):
        s3.get_object(Bucket=owner.name, Key=manifest.split("/", 3)[3])


@pytest.mark.ci
def test_a_column_list_holds_for_an_overwritten_file(store):
    owner, url = with_landing_file(store)
    reader = owner.share_history("--columns", "id,note").recipient()
    assert reader.ids("i") == reader.ids("d") == [1]
    loaded, urls = reader.iceberg("i"), [file["url"] for table in "id" for file in reader.lines(table)]
    listed = data_files(loaded)
    for name in url, *owner.delta().file_uris():
        put(store, name, rows(1, salary=["withheld"]))
    urls += [file["url"] for table in "id" for file in reader.lines(table)]
    assert not any(b"salary" in requests.get(one, timeout=60).content for one in urls)
    assert url not in listed and status_of(vended(loaded), url) == 403


@pytest.mark.parametrize("options", [["--columns", "id,client"], ["--rewrite", "on"]], ids=lambda words: words[0])
def test_no_copy_of_a_large_file_has_an_unused_category(store, tmp_path, options):
    owner, path = Owner(store, rows(1)), tmp_path / "export.parquet"
    query = "SELECT range AS id, 'kept'::ENUM('kept', 'unused') AS client, md5(range::TEXT) AS pad FROM range(50000)"
    duckdb.sql(query).write_parquet(str(path))
    store.s3().upload_file(str(path), owner.name, "large/export.parquet")
    convert_to_deltalake(f"s3://{owner.name}/large", storage_options=store.storage_options())
    store.cli("share", "create", owner.path, "s", f"t:delta:{owner.name}:large", *options)
    loaded = (reader := owner.recipient()).iceberg("t")
    bodies = [requests.get(file["url"], timeout=60).content for file in reader.lines("t")]
    bodies += [loaded.io.new_input(name).open().read() for name in data_files(loaded)]
    found = [pq.read_table(io.BytesIO(body), read_dictionary=["client"])["client"].chunk(0).dictionary.to_pylist() for body in bodies]
    assert path.stat().st_size > 1 << 20 and found == [["kept"]] * 2 and "unused" not in str(reader.lines("t"))
