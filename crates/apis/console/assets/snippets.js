// Code with which a recipient reads a table. Names are quoted for each language, and no snippet has a secret.

import { copyable, select } from "./dialog.js";
import { fill, h, muted, notice, stack } from "./dom.js";

const NEED_CREDENTIALS = ["DuckDB", "Trino"];
const SPARK_OPTIONS = [
  "spark.sql.extensions=io.delta.sql.DeltaSparkSessionExtension",
  "spark.sql.catalog.spark_catalog=org.apache.spark.sql.delta.catalog.DeltaCatalog",
  "spark.sql.parquet.fieldId.read.enabled=true",
];
export const python = JSON.stringify;
const quoted = (mark) => (text) => mark + text.replaceAll(mark, mark + mark) + mark;
export const [literal, identifier, backticks] = ["'", '"', "`"].map(quoted);
export const shell = (text) => `'${text.replaceAll("'", "'\\''")}'`;
const property = (text) => text.replace(/[^ -[\]-~]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** By client: a hint, and blocks of code with their labels. */
function snippets({ share, schema, name }, { file, endpoint, type }) {
  // Clients split the address at its last '#', and the name at dots. Python's client puts the parts into URLs as they are.
  const escaped = (part) => part.replace(/[.#?%]/g, (mark) => `%${mark.charCodeAt(0).toString(16).toUpperCase()}`);
  const address = (parts) => python(`${file}#${parts.join(".")}`);
  const spark = (coordinates, ...options) => ["Give the profile's full path on a cluster.",
    ["Shell", [`pyspark --packages io.delta:delta-sharing-spark_${coordinates}`, ...[...SPARK_OPTIONS, ...options].map((one) => `--conf ${one}`)].join(" \\\n  ")],
    ["Python", `spark.read.format("deltaSharing").load(${address([share, schema, name])}).show()`]];
  const catalog = `${endpoint}/_iceberg-sharing`;
  const token = type === "bearer" ? "the bearerToken of your profile" : "an access token from your profile's tokenEndpoint";
  const query = `SELECT * FROM shared.${identifier(schema)}.${identifier(name)} LIMIT 10;`;
  return {
    pandas: [`Run it in the folder of ${file}.`, ["Python", `import delta_sharing  # pip install delta-sharing\n\ndf = delta_sharing.load_as_pandas(${address([share, schema, name].map(escaped))})\nprint(df)`]],
    "Spark 3.5": spark("2.12:3.3.2"),
    // With vectored reads, the connector makes hundreds of requests for each file.
    "Spark 4.1": spark("4.1_2.13:4.4.0", "spark.hadoop.parquet.hadoop.vectored.io.enabled=false"),
    Databricks: ["As a metastore admin of a workspace with Unity Catalog.",
      ["Shell", `databricks providers create lakeport TOKEN --recipient-profile-str "$(cat ${shell(`./${file}`)})"`],
      ["SQL", `CREATE CATALOG shared USING SHARE lakeport.${backticks(share)};\nSELECT * FROM shared.${backticks(schema)}.${backticks(name)} LIMIT 10;`]],
    "Power BI": [`Choose Get Data, then Delta Sharing. Enter this URL and ${token}. Raise Row Limit for more than a million rows.`,
      ["Server URL", `${endpoint}/_delta-sharing/v1`]],
    DuckDB: [`Replace YOUR_TOKEN with ${token}.`,
      ["SQL", `ATTACH ${literal(share)} AS shared (TYPE iceberg, ENDPOINT ${literal(catalog)}, TOKEN 'YOUR_TOKEN');\n${query}`]],
    Trino: [`Replace YOUR_TOKEN with ${token}.`,
      ["etc/catalog/shared.properties", `connector.name=iceberg
iceberg.catalog.type=rest
iceberg.rest-catalog.uri=${catalog}
iceberg.rest-catalog.warehouse=${property(share)}
iceberg.rest-catalog.security=OAUTH2
iceberg.rest-catalog.oauth2.token=YOUR_TOKEN
iceberg.rest-catalog.oauth2.token-refresh-enabled=false
iceberg.rest-catalog.vended-credentials-enabled=true
fs.native-s3.enabled=true
s3.endpoint=${endpoint}
s3.path-style-access=true
s3.region=us-east-1`],
      ["SQL", query]],
  };
}

/** A choice of clients, and what `render(client)` gives for the chosen one. */
export function clientChoice(clients, render) {
  const code = stack(render(clients[0]));
  return [h("div.row", null, select("Client", "client", clients, { onchange: ({ target }) => fill(code, render(target.value)) })), code];
}

export const codeBlocks = ([hint, ...blocks]) => [muted(hint), blocks.map((block) => copyable(...block))];

/** Why a client can't read a table, if it can't. */
function obstacle(client, { share, schema, name }, { vendsCredentials }) {
  if (vendsCredentials === false && NEED_CREDENTIALS.includes(client)) {
    return `${client} needs temporary storage credentials, which this server does not send over plain HTTP. `
      + "Ask the provider to turn on TLS. Until then, use pandas or Spark, or download the table as Parquet.";
  }
  return client.startsWith("Spark") && /[.#]/.test(share + schema + name)
    && "Spark's connector can't address a name that contains a dot or #. Use pandas, download the table as Parquet, or ask the provider to share it under another name.";
}

export function connectionCode(table, account) {
  const all = snippets(table, account);
  return clientChoice(Object.keys(all), (client) => {
    const text = obstacle(client, table, account);
    return text ? notice("warn", text) : codeBlocks(all[client]);
  });
}
