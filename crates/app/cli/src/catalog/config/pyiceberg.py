# pip install "pyiceberg[pyarrow]"
from pyiceberg.catalog import load_catalog

catalog = load_catalog(
    {{NAME}},
    **{
        "type": "rest",
        "uri": {{CATALOG}},
        "warehouse": {{WAREHOUSE}},
        "credential": {{CREDENTIAL}},
        "oauth2-server-uri": {{TOKENS}},
        "s3.endpoint": {{URL}},
        "s3.region": {{REGION}},
{{KEYS?}}        # Without TLS no credentials come with tables.
{{KEYS?}}        "s3.access-key-id": {{KEY}},
{{KEYS?}}        "s3.secret-access-key": {{SECRET}},
    },
)
print(catalog.list_namespaces())
