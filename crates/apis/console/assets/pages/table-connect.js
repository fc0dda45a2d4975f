// Code with which a user reads a table of the catalog. No snippet has a secret. Engines with long set-ups get `lakeport table config`.

import { catalog, query } from "../api.js";
import { isDelta } from "../catalog.js";
import { card, notice } from "../dom.js";
import { backticks, clientChoice, codeBlocks, identifier, literal, python, shell } from "../snippets.js";

/** @typedef {import("./table-names.js").Table} Table */
/** @typedef {{ endpoint: string, vendsCredentials: boolean }} Store */
/** @typedef {Record<string, [string, ...string[][]]>} Snippets A hint and labelled blocks of code, by client. */

const KEYS = 'key, secret = os.environ["LAKEPORT_ACCESS_KEY"], os.environ["LAKEPORT_SECRET_KEY"]';
const SET_KEYS = "Set LAKEPORT_ACCESS_KEY and LAKEPORT_SECRET_KEY to your access key and its secret.";
const WITH_ALIAS = "ALIAS is your name for this store in lakeport alias set. The file contains your access key.";

/** @param {(string | false)[]} all */
const lines = (...all) => all.filter((line) => line !== false).join("\n");

/** @type {(table: Table, flags: string, file: string) => string[]} */
const configCommand = ({ warehouse }, flags, file) => ["Shell", `lakeport table config ${shell(`ALIAS/${warehouse}`)} ${flags} > ${file}`];

/**
 * Through Iceberg's REST API, which serves both formats.
 * @param {Table} table
 * @param {Store} store
 * @returns {Snippets}
 */
function icebergSnippets(table, { endpoint, vendsCredentials }) {
  const { warehouse, namespace } = table;
  const [uri, tokens, levels] = [`${endpoint}/_iceberg`, `${endpoint}/_iceberg/v1/oauth/tokens`, namespace.split(".")];
  const note = isDelta(table) ? " This reads it as an Iceberg table, which can't be written." : "";
  // The name that `table config` gives the catalog.
  const name = warehouse.replaceAll(/[-.]/g, "_").replace(/^\d/, "_$&");
  const load = lines(
    'catalog = load_catalog("lakeport", **{',
    `    "type": "rest", "uri": ${python(uri)}, "warehouse": ${python(warehouse)},`,
    `    "credential": f"{key}:{secret}", "oauth2-server-uri": ${python(tokens)},`,
    !vendsCredentials && '    "s3.access-key-id": key, "s3.secret-access-key": secret,',
    "})",
    `table = catalog.load_table((${[...levels, table.table].map((part) => python(part)).join(", ")}))`);
  const { host, protocol } = new URL(endpoint);
  const duckdb = lines(
    `CREATE SECRET lakeport (TYPE iceberg, CLIENT_ID 'YOUR_ACCESS_KEY', CLIENT_SECRET 'YOUR_SECRET_KEY', OAUTH2_SERVER_URI ${literal(tokens)});`,
    !vendsCredentials && `CREATE SECRET lakeport_files (TYPE s3, KEY_ID 'YOUR_ACCESS_KEY', SECRET 'YOUR_SECRET_KEY', ENDPOINT ${literal(host)}, URL_STYLE 'path', USE_SSL ${protocol === "https:"});`,
    `ATTACH ${literal(warehouse)} AS lakeport (TYPE iceberg, SECRET lakeport, ENDPOINT ${literal(uri)}${vendsCredentials ? "" : ", ACCESS_DELEGATION_MODE 'none'"}${levels.length > 1 ? ", SUPPORT_NESTED_NAMESPACES true" : ""});`,
    `SELECT * FROM lakeport.${identifier(namespace)}.${identifier(table.table)} LIMIT 10;`);
  return {
    PyIceberg: [SET_KEYS + note, ["Python", lines('# pip install "pyiceberg[pyarrow]"', "import os", "from pyiceberg.catalog import load_catalog", "", KEYS, load, "rows = table.scan(limit=10).to_arrow()", "print(rows)")]],
    Polars: [SET_KEYS + note, ["Python", lines('# pip install polars "pyiceberg[pyarrow]"', "import os", "import polars as pl", "from pyiceberg.catalog import load_catalog", "", KEYS, load, "rows = pl.scan_iceberg(table).head(10).collect()", "print(rows)")]],
    DuckDB: [`Replace YOUR_ACCESS_KEY and YOUR_SECRET_KEY.${note}`, ["SQL", duckdb]],
    Spark: [`${WITH_ALIAS} Start spark-sql with --properties-file spark.conf.${note}`, configCommand(table, "--spark", "spark.conf"),
      ["SQL", `SELECT * FROM ${[name, ...levels, table.table].map(backticks).join(".")} LIMIT 10;`]],
    Trino: [WITH_ALIAS + note, configCommand(table, "--trino", shell(`etc/catalog/${name}.properties`)),
      ["SQL", `SELECT * FROM ${[name, namespace, table.table].map(identifier).join(".")} LIMIT 10;`]],
  };
}

/**
 * Through Unity Catalog's API, which serves Delta tables.
 * @param {Table} table
 * @param {Store} store
 * @returns {Snippets}
 */
function unitySnippets(table, { endpoint }) {
  const [url, isPlain, names] = [`${endpoint}/_unity`, endpoint.startsWith("http:"), [table.warehouse, table.namespace, table.table]];
  const polars = lines("# pip install polars deltalake", "import json, os", "from urllib.parse import urlencode", "from urllib.request import urlopen", "import polars as pl", "", KEYS,
    'form = urlencode({"grant_type": "client_credentials", "client_id": key, "client_secret": secret})',
    `token = json.load(urlopen(${python(`${url}/oidc/v1/token`)}, form.encode()))["access_token"]`,
    isPlain && 'os.environ["AWS_ALLOW_HTTP"] = "true"',
    `unity = pl.Catalog(${python(url)}, bearer_token=token${isPlain ? ", require_https=False" : ""})`,
    `rows = unity.scan_table(${names.map((part) => python(part)).join(", ")}).head(10).collect()`, "print(rows)");
  const deltalake = lines("# pip install deltalake", "import os", "from deltalake import DeltaTable, QueryBuilder", "", KEYS,
    `table = DeltaTable(${python(`uc://${names.join(".")}`)}, storage_options={`,
    `    "unity_workspace_url": ${python(url)}, "unity_client_id": key, "unity_client_secret": secret, "region": "us-east-1",`,
    isPlain && '    "unity_allow_http_url": "true", "allow_http": "true",',
    "})", 'rows = QueryBuilder().register("t", table).execute("SELECT * FROM t LIMIT 10").read_all()', "print(rows)");
  return {
    Polars: [`${SET_KEYS} The token lasts an hour.`, ["Python", polars]],
    deltalake: [SET_KEYS, ["Python", deltalake]],
    Spark: [`${WITH_ALIAS} Start spark-sql with --properties-file spark.conf.`, configCommand(table, "--spark --unity", "spark.conf"),
      ["SQL", `SELECT * FROM ${names.map(backticks).join(".")} LIMIT 10;`]],
    Daft: [WITH_ALIAS, configCommand(table, "--daft", "lakeport_daft.py"),
      ["Python", lines("import daft", "from lakeport_daft import load_table", "", `daft.read_deltalake(load_table(${python(names.join("."))})).show()`)]],
  };
}

/**
 * Why Unity's clients can't read a Delta table; false if they can.
 * @param {Table} table
 * @param {Store} store
 */
function unityObstacle({ warehouse, namespace, table }, { vendsCredentials }) {
  if (!vendsCredentials) return "Clients of Unity Catalog need temporary storage credentials, which this server does not send over plain HTTP. Ask an administrator to turn on TLS.";
  if (namespace.includes(".")) return "Clients of Unity Catalog see only namespaces of one level.";
  return !/^[\p{L}\p{N}_-]+$/u.test(warehouse + namespace + table) && "Not all clients of Unity Catalog can address a name with spaces or punctuation.";
}

/** @param {Table} table */
export async function connection(table) {
  /** @type {{ defaults: Record<string, string>, endpoints: string[] }} */
  const { defaults, endpoints } = await catalog("GET", `/config?${query({ warehouse: table.warehouse })}`);
  const store = { endpoint: defaults["s3.endpoint"], vendsCredentials: endpoints.some((route) => route.endsWith("/credentials")) };
  const obstacle = isDelta(table) && unityObstacle(table, store);
  const unity = isDelta(table) && !obstacle ? unitySnippets(table, store) : {};
  // Unity's clients come first, and replace those of the same name.
  const all = { ...unity, ...icebergSnippets(table, store), ...unity };
  return card(null, [obstacle && notice("", obstacle), clientChoice(Object.keys(all), (/** @type {string} */ client) => codeBlocks(all[client]))]);
}
