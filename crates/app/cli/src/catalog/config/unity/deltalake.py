# pip install deltalake
from deltalake import DeltaTable, write_deltalake

storage_options = {
    "unity_workspace_url": {{UNITY}},
    "unity_client_id": {{KEY}},
    "unity_client_secret": {{SECRET}},
    "region": {{REGION}},
{{HTTP?}}    "unity_allow_http_url": "true",
{{HTTP?}}    "allow_http": "true",
}
# DeltaTable({{EXAMPLE_URL}}, storage_options=storage_options)
# write_deltalake({{EXAMPLE_URL}}, rows, mode="append", storage_options=storage_options)
