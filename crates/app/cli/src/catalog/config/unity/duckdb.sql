INSTALL httpfs;
INSTALL delta;
INSTALL unity_catalog;
LOAD httpfs;
LOAD delta;
LOAD unity_catalog;
-- DuckDB can't renew this token. It is valid for 7 days, unless its access key ends sooner.
SET VARIABLE lakeport_token = {{TOKEN}};
-- The extension sends a table's credentials to AWS, unless a secret with this store's address names that table's folder.
-- Run this script again for tables that are created later. Until then they fail with the region below.
CREATE OR REPLACE SECRET {{NAME}}_unity_lists (TYPE http, BEARER_TOKEN getvariable('lakeport_token'), SCOPE {{UNITY}});
SET VARIABLE lakeport_lists = (SELECT coalesce(list({{UNITY_TABLES}} || url_encode(s.name)), [{{UNITY_SCHEMAS}}])
    FROM (SELECT unnest(schemas) AS s FROM read_json({{UNITY_SCHEMAS}}, columns = {schemas: 'STRUCT(name VARCHAR)[]'})));
SET VARIABLE lakeport_folders = (SELECT coalesce(list(t.storage_location || '/'), [{{BUCKET}} || '/'])
    FROM (SELECT unnest(tables) AS t FROM read_json(getvariable('lakeport_lists'), columns = {tables: 'STRUCT(storage_location VARCHAR)[]'})));
CREATE OR REPLACE SECRET {{NAME}}_unity_files (TYPE s3, KEY_ID {{KEY}}, SECRET {{SECRET}}, REGION {{REGION}}, ENDPOINT {{HOST}}, URL_STYLE 'path', USE_SSL {{TLS}}, SCOPE getvariable('lakeport_folders'));
CREATE OR REPLACE SECRET {{NAME}}_unity (TYPE unity_catalog, TOKEN getvariable('lakeport_token'), ENDPOINT {{UNITY}}, AWS_REGION 'run-the-lakeport-script-again');
RESET VARIABLE lakeport_token;
-- To insert rows, leave out READ_ONLY. Every table that you query then needs write access.
DETACH DATABASE IF EXISTS "{{NAME}}_delta";
ATTACH {{WAREHOUSE}} AS "{{NAME}}_delta" (TYPE unity_catalog, SECRET {{NAME}}_unity, READ_ONLY);
-- Loads the schemas. A first SHOW ALL TABLES would load them from two threads, and sometimes show nothing.
SET VARIABLE lakeport_schemas = (SELECT count(*) FROM duckdb_schemas());
