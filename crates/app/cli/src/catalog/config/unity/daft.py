# pip install "daft[unity]" tenacity
import dataclasses
import json
from urllib.parse import urlencode
from urllib.request import urlopen

import daft
from daft.catalog.__unity import UnityCatalogClient

# The client does not renew its token, so this one is valid for 7 days.
form = {"grant_type": "client_credentials", "client_id": {{KEY}}, "client_secret": {{SECRET}}, "expires_in": {{TOKEN_SECONDS}}}
with urlopen({{UNITY_TOKENS}}, urlencode(form).encode()) as response:
    token = json.load(response)["access_token"]

unity = UnityCatalogClient({{UNITY}}, token=token)


def load_table(name, operation="READ", **options):
    """Adds this store's address, without which Daft sends the table's credentials to AWS. Writers need READ_WRITE."""
    table = unity.load_table(name, operation=operation, **options)
    s3 = table.io_config.s3.replace(endpoint_url={{URL}}, region_name={{REGION}}, use_ssl={{TLS}})
    return dataclasses.replace(table, io_config=table.io_config.replace(s3=s3))


# daft.read_deltalake(load_table({{EXAMPLE}})).show()
print(unity.list_schemas({{WAREHOUSE}}))
