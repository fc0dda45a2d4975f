# pip install polars deltalake
import json
{{HTTP?}}import os
from urllib.parse import urlencode
from urllib.request import urlopen

import polars as pl

# The client does not renew its token, so this one is valid for 7 days.
form = {"grant_type": "client_credentials", "client_id": {{KEY}}, "client_secret": {{SECRET}}, "expires_in": {{TOKEN_SECONDS}}}
with urlopen({{UNITY_TOKENS}}, urlencode(form).encode()) as response:
    token = json.load(response)["access_token"]

{{HTTP?}}os.environ["AWS_ALLOW_HTTP"] = "true"
unity = pl.Catalog({{UNITY}}, bearer_token=token, require_https={{TLS}})
# unity.scan_table({{WAREHOUSE}}, "NAMESPACE", "TABLE").collect()
print([namespace.name for namespace in unity.list_namespaces({{WAREHOUSE}})])
