"""The quickstart of AIStor Table Sharing as its users have it, word by word: only the command is `lakeport` instead of
`mc`, and the port is that of the server under test."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from conftest import BINARY, ENDPOINT, empty

pytestmark = pytest.mark.ci

CREATE_TABLE = '''\
#!/usr/bin/env python3
"""Create a bucket and Delta Lake table in AIStor."""
import pandas as pd
from deltalake import write_deltalake
from minio import Minio
# Connection settings
ENDPOINT = "localhost:9000"
ACCESS_KEY = "minioadmin"
SECRET_KEY = "minioadmin"
# Create bucket
client = Minio(ENDPOINT, access_key=ACCESS_KEY, secret_key=SECRET_KEY, secure=False)
if not client.bucket_exists("analytics"):
    client.make_bucket("analytics")
# Sample data
data = {
    "id": [1, 2, 3, 4, 5],
    "name": ["Alice", "Bob", "Carol", "David", "Eve"],
    "department": ["Engineering", "Sales", "Engineering", "Marketing", "Sales"],
    "salary": [95000, 65000, 110000, 72000, 68000],
}
# Write Delta table
write_deltalake(
    "s3://analytics/employees/",
    pd.DataFrame(data),
    mode="overwrite",
    storage_options={
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        "AWS_ENDPOINT_URL": f"http://{ENDPOINT}",
        "AWS_ALLOW_HTTP": "true",
    },
)
print("Delta table created at s3://analytics/employees/")
'''

ALIAS = "mc alias set myaistor http://localhost:9000 minioadmin minioadmin"

CREATE_SHARE = r'''
mc table share create myaistor/analytics-share HR \
"employees:delta:analytics:employees/" \
--description "Analytics for current employees"
'''

CREATE_TOKEN = r'''
mc table share token create myaistor/analytics-share \
--expires 90d \
--description "Access to analytics share for HR-associated tables" \
--json | jq -r '.profile' > profile.share
'''

READ = '''\
#!/usr/bin/env python3
"""Read a Delta table via Delta Sharing."""
import delta_sharing
# Specify the path to the `profile.share` created in the previous step
PROFILE = "profile.share"
# Specify the token share name, schema, and table being read
TABLE = f"{PROFILE}#analytics-share.HR.employees"
# List available shares
client = delta_sharing.SharingClient(PROFILE)
print("Available shares:")
for share in client.list_shares():
    print(f" - {share.name}")
# List tables
print("\\nAvailable tables:")
for table in client.list_all_tables():
    print(f" - {table.share}.{table.schema}.{table.name}")
# Load as DataFrame
print("\\nEmployee data:")
df = delta_sharing.load_as_pandas(TABLE)
print(df)
# Query with filter (client-side)
print("\\nEngineering department:")
eng_df = df[df["department"] == "Engineering"]
print(eng_df)
'''


@pytest.fixture
def step(tmp_path, cli, s3):
    """Runs one step in a folder of its own, as somebody who pastes it."""
    commands = tmp_path / "bin"
    commands.mkdir()
    (commands / "lakeport").symlink_to(Path(BINARY).resolve())
    # Nothing of this machine's own cloud settings, and no proxy before this machine itself.
    env = {k: v for k, v in os.environ.items() if not k.startswith(("AWS_", "MC_"))} | {"PATH": f"{commands}:{os.environ['PATH']}"}

    def run(text):
        text = text.replace("localhost:9000", f"localhost:{ENDPOINT.rsplit(':', 1)[1]}")
        if text.startswith("#!"):
            command = [sys.executable, "-c", text]
        else:
            command = ["bash", "-eu", "-o", "pipefail", "-c", text.replace("mc ", "lakeport ", 1)]
        done = subprocess.run(command, cwd=tmp_path, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, f"{text}\n{done.stdout}\n{done.stderr}"
        return done.stdout

    yield run
    cli.run("table", "share", "remove", "it/analytics-share")
    cli.run("alias", "remove", "myaistor")
    if "analytics" in [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]:
        empty(s3, "analytics")


def test_every_step(step):
    assert step(CREATE_TABLE) == "Delta table created at s3://analytics/employees/\n"
    step(ALIAS)
    step(CREATE_SHARE)
    assert step(CREATE_TOKEN) == ""
    said = step(READ)
    assert "Available shares:\n - analytics-share\n" in said
    assert "Available tables:\n - analytics-share.HR.employees\n" in said
    everybody, engineers = said.split("Employee data:")[1].split("Engineering department:")
    for name in ("Alice", "Bob", "Carol", "David", "Eve"):
        assert name in everybody and (name in engineers) == (name in ("Alice", "Carol")), said
    # Pasted once more, it still works: the table is overwritten, and the token is another.
    step(CREATE_TABLE)
    step(CREATE_TOKEN)
    assert step(READ).count("Alice") == 2
