"""A company tries the reference deployment: it mirrors tables from its MinIO, and runs the speed test."""

import json
import subprocess

import pytest
import test_reference
from harness import hard_disk
from harness.reference import HERE, OFFSITE
from harness.store import wait_for
from test_reference import reader

pytestmark = [pytest.mark.release_only, *test_reference.pytestmark]
site = test_reference.site
READ_ONLY = json.dumps({"Version": "2012-10-17", "Statement": [
    {"Effect": "Allow", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": ["arn:aws:s3:::source", "arn:aws:s3:::source/*"]}]})
MIRRORS = {"d": "old/source/d here/trial/d", "i": "old here/source --source-uri http://127.0.0.1:8181/api --source-token token"}


def mirror_once(site):
    for arguments in MIRRORS.values():
        print(site.ops.run(f"lakeport table mirror {arguments}"))


@test_reference.needs_spark
def test_a_stream_of_a_mirror_that_is_killed_twice_ends_with_the_rows_of_the_source(site):
    command, streamed = f"PYTHONPATH=$REPOSITORY/tests python3 {HERE}/source_writer.py", {"d": [], "i": []}
    writer = site.ops.spawn(command, OFFSITE, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert writer.stdout.readline()
    site.ops.run("""export MC_HOST_old=https://$OFFSITE_ACCESS_KEY:$OFFSITE_SECRET_KEY@s3.example.net; echo "$POLICY" > policy.json
                    mc admin user svcacct add old $OFFSITE_ACCESS_KEY --access-key reader --secret-key reader-secret --policy policy.json
                    lakeport alias set old https://s3.example.net reader - <<< reader-secret
                    lakeport mb here/trial && lakeport table warehouse create here/source""", OFFSITE | {"POLICY": READ_ONLY})
    mirror_once(site)
    site.ops.run("""lakeport share create here/trial s d:delta:trial:d && lakeport share update here/trial --add s:i:iceberg:source:n:i
                    lakeport share token create here/trial --output trial.share && scp trial.share partner:""")
    with reader(site, "spark_stream", "trial.share") as read:
        for n_batches in 1, 2:
            for name, arguments in MIRRORS.items():
                site.ops.run(f"""start=$(sed -n 's/^ExecStart=//p' $REPOSITORY/deploy/systemd/lakeport-mirror@.service)
                                 bash -c "exec $start" &>> {name}.log & echo $! > {name}.pid""", {"MIRROR": f"{arguments} --interval 1s"})
            for name, ids in streamed.items():
                ids += read(f"trial.s.{name} parquet-{name} {n_batches}")
            site.ops.run("kill -9 $(cat d.pid) && kill -9 $(cat i.pid) && sleep 5")
        site.ops.run("touch stop")
        expected = json.loads(next(line for line in writer.stdout if line.startswith("{")))
        mirror_once(site)
        print(site.ops.run("tail -n 4 d.log i.log"))
        assert all(0 < len(streamed[name]) < len(ids) for name, ids in expected.items())
        assert {name: sorted(ids + read(f"trial.s.{name} parquet-{name} 999")) for name, ids in streamed.items()} == expected
    writer.communicate()


@pytest.mark.skipif(not hard_disk.is_available(), reason="needs FUSE and mkfs.xfs")
def test_the_speed_test_names_a_throttled_drive(site):
    """The other drives share one disk, and can be as slow as an ordinary hard disk.

    This one has no metadata. If it had, its node would refuse requests whenever it can't confirm their permissions in time.
    """
    node = site.nodes[2]
    site.kill(node)
    node.run("""test ! -e /mnt/d4/lakeport/meta/CURRENT
                mkfs.xfs -q -s size=4096 -l size=64m -d file,name=slow.img,size=600g && mkdir below slow
                mount -o loop slow.img slow && cp -a /mnt/d4/. slow && umount slow
                PYTHONPATH=$REPOSITORY/tests daemon slow python3 -m harness.hard_disk slow.img below 10
                until test -e below/disk; do sleep 0.1; done
                device=$(losetup --find --show --direct-io=on --sector-size=4096 below/disk)
                mount $device slow && losetup --detach $device && mount --bind slow /mnt/d4""")
    try:
        site.restart(node)
        wait_for(lambda: all(one["state"] == "ok" for one in json.loads(site.ops.run("lakeport admin info here --json"))["nodes"]),
                 "the other nodes see it")
        print(text := site.ops.run("lakeport admin speedtest here --size 16MiB --max-space 512MiB --concurrency 8 2>&1"))
        assert "Slowest drive: /mnt/d4 of node 3" in text and "Check it" in text and "warning" not in text
    finally:
        site.kill(node)
        node.run("until umount /mnt/d4; do sleep 0.1; done; umount slow && rm slow.img")
