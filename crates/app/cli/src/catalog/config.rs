//! `lakeport table config`: what an engine needs to work with a warehouse.
//!
//! The texts stand beside this file as what they are; only names, places and credentials are filled in
//! here, each as the language of the text wants it. Tests run them.

use super::names::parse_warehouse;
use crate::alias_file::Alias;
use crate::store::{REGION, authority, parse_url};
use crate::{ClientError, Context};
use clap::Args;
use serde_json::{Value, json};

const SPARK: &str = include_str!("config/spark.conf");
const TRINO: &str = include_str!("config/trino.properties");
const PYICEBERG: &str = include_str!("config/pyiceberg.py");
const DUCKDB: &str = include_str!("config/duckdb.sql");

#[derive(Args)]
#[command(
    override_usage = "lakeport table config ALIAS/WAREHOUSE --spark|--trino|--pyiceberg|--duckdb",
    before_help = "Examples:
  lakeport table config here/lake --spark > lake.conf
  lakeport table config here/lake --trino > etc/catalog/lake.properties
  lakeport table config here lake --pyiceberg > lake.py
  lakeport table config here/lake --duckdb > lake.sql && duckdb -init lake.sql",
    after_help = "The output contains the alias's credentials."
)]
pub(crate) struct ConfigArgs {
    /// ALIAS/WAREHOUSE
    #[arg(required = true, num_args = 1..=2, value_name = "ALIAS/WAREHOUSE")]
    words: Vec<String>,
    #[command(flatten)]
    engine: EngineArgs,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
struct EngineArgs {
    /// Print Spark session properties
    #[arg(long)]
    spark: bool,
    /// Print a Trino catalog file
    #[arg(long)]
    trino: bool,
    /// Print a Python script for PyIceberg
    #[arg(long)]
    pyiceberg: bool,
    /// Print SQL for DuckDB
    #[arg(long)]
    duckdb: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Engine {
    Spark,
    Trino,
    PyIceberg,
    DuckDb,
}

impl EngineArgs {
    fn chosen(&self) -> Engine {
        match self {
            Self { spark: true, .. } => Engine::Spark,
            Self { trino: true, .. } => Engine::Trino,
            Self { pyiceberg: true, .. } => Engine::PyIceberg,
            _ => Engine::DuckDb,
        }
    }
}

impl Engine {
    fn name(self) -> &'static str {
        match self {
            Self::Spark => "spark",
            Self::Trino => "trino",
            Self::PyIceberg => "pyiceberg",
            Self::DuckDb => "duckdb",
        }
    }

    fn template(self) -> &'static str {
        match self {
            Self::Spark => SPARK,
            Self::Trino => TRINO,
            Self::PyIceberg => PYICEBERG,
            Self::DuckDb => DUCKDB,
        }
    }

    /// A text as a value in the language of the engine.
    fn value(self, text: &str) -> String {
        match self {
            // Java's properties.
            Self::Spark | Self::Trino => text.replace('\\', "\\\\"),
            // What is a string in JSON is the same in Python.
            Self::PyIceberg => Value::from(text).to_string(),
            Self::DuckDb => format!("'{}'", text.replace('\'', "''")),
        }
    }
}

pub(crate) async fn run(args: &ConfigArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table config ALIAS/WAREHOUSE --spark|--trino|--pyiceberg|--duckdb";
    let (alias, warehouse) = parse_warehouse(&args.words, form)?;
    let catalog = context.catalog(&alias)?;
    // What engines ask first: whether there is such a warehouse for this user.
    let query = [("warehouse", warehouse.as_str())];
    let told = catalog.get(&["config"], &query).await?;
    let engine = args.engine.chosen();
    let config = config(engine, catalog.store().alias(), &warehouse, vends(&told))?;
    let object = json!({ "engine": engine.name(), "warehouse": warehouse, "config": config });
    context.out.verbatim("EngineConfig", &object, || config)
}

/// Whether the store gives credentials with each table: over a connection that others could listen to it doesn't, and
/// engines that were told to use them would fail.
fn vends(told: &Value) -> bool {
    let endpoints = told["endpoints"].as_array();
    let mut endpoints = endpoints.into_iter().flatten().filter_map(Value::as_str);
    endpoints.any(|endpoint| endpoint.ends_with("/credentials"))
}

fn config(
    engine: Engine,
    alias: &Alias,
    warehouse: &str,
    vends: bool,
) -> Result<String, ClientError> {
    let url = parse_url(&alias.url)?;
    let base_url = alias.url.trim_end_matches('/');
    let name = identifier(warehouse);
    let fill_in = |field: &str| {
        let text = match field {
            // Part of other words, but for Python.
            "NAME" if engine != Engine::PyIceberg => return name.clone(),
            "TLS" => return (url.scheme() == "https").to_string(),
            "VENDED" => return vends.to_string(),
            "DELEGATION" if vends => "vended_credentials".to_owned(),
            "DELEGATION" => "none".to_owned(),
            "NAME" => name.clone(),
            "URL" => base_url.to_owned(),
            "HOST" => authority(&url),
            "CATALOG" => format!("{base_url}/_iceberg"),
            "TOKENS" => format!("{base_url}/_iceberg/v1/oauth/tokens"),
            "WAREHOUSE" => warehouse.to_owned(),
            "BUCKET" => format!("s3://{warehouse}"),
            "KEY" => alias.access_key.clone(),
            "SECRET" => alias.secret_key.clone(),
            "CREDENTIAL" => format!("{}:{}", alias.access_key, alias.secret_key),
            _ => REGION.to_owned(),
        };
        engine.value(&text)
    };
    Ok(fill(&way_to_files(engine.template(), vends), fill_in))
}

/// Leaves out the lines for the other way to the files of tables: `{{VENDED?}}` stands before those for credentials that
/// come with each table, and `{{KEYS?}}` before those for keys of one's own.
fn way_to_files(template: &str, vends: bool) -> String {
    let (this, other) =
        if vends { ("{{VENDED?}}", "{{KEYS?}}") } else { ("{{KEYS?}}", "{{VENDED?}}") };
    let lines = template.lines().filter(|line| !line.starts_with(other));
    let lines: Vec<_> = lines.map(|line| line.strip_prefix(this).unwrap_or(line)).collect();
    lines.join("\n")
}

/// A warehouse's name as one that no engine wants in quotes.
fn identifier(warehouse: &str) -> String {
    let name = warehouse.replace('-', "_");
    if name.starts_with(|c: char| c.is_ascii_digit()) { format!("_{name}") } else { name }
}

/// Puts something in the place of each `{{NAME}}`.
fn fill(template: &str, fill_in: impl Fn(&str) -> String) -> String {
    let mut filled = String::new();
    let mut rest = template.trim_end();
    while let Some((before, after)) = rest.split_once("{{") {
        let (name, after) = after.split_once("}}").unwrap_or((after, ""));
        filled.push_str(before);
        filled.push_str(&fill_in(name));
        rest = after;
    }
    filled + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_of(engine: Engine, vends: bool) -> String {
        let alias = Alias {
            url: "https://lake.example.net:9000/".into(),
            access_key: "AK".into(),
            secret_key: r#"a'b"c\{{KEY}}"#.into(),
            ca_file: None,
        };
        let config = config(engine, &alias, "2024-lake", vends).unwrap();
        assert!(!config.contains("{{NAME}}"), "{config}");
        config
    }

    #[test]
    fn a_store_says_whether_credentials_come_with_tables() {
        let told = |last: &str| json!({"endpoints": ["GET /v1/{prefix}/namespaces", last]});
        assert!(vends(&told("GET /v1/{prefix}/namespaces/{namespace}/tables/{table}/credentials")));
        assert!(!vends(&told("GET /v1/{prefix}/namespaces/{namespace}/tables/{table}")));
        assert!(!vends(&json!({})));
    }

    #[test]
    fn each_in_its_own_language() {
        let spark = config_of(Engine::Spark, false);
        let line = "\nspark.sql.catalog._2024_lake.uri https://lake.example.net:9000/_iceberg\n";
        assert!(spark.contains(line), "{spark}");
        assert!(spark.ends_with(r#".s3.secret-access-key a'b"c\\{{KEY}}"#));
        let trino = config_of(Engine::Trino, false);
        assert!(trino.contains("\niceberg.rest-catalog.warehouse=2024-lake\n"));
        let python = config_of(Engine::PyIceberg, false);
        let line = r#""credential": "AK:a'b\"c\\{{KEY}}","#;
        assert!(python.contains(line), "{python}");
        assert!(python.contains("\n    \"_2024_lake\",\n"), "{python}");
        let duckdb = config_of(Engine::DuckDb, false);
        assert!(duckdb.contains(r#"SECRET 'a''b"c\{{KEY}}',"#), "{duckdb}");
        assert!(
            duckdb.contains("ENDPOINT 'lake.example.net:9000', URL_STYLE 'path', USE_SSL true")
        );
        assert!(duckdb.contains("\nATTACH '2024-lake' AS \"_2024_lake\" ("));
    }

    /// With the root's own keys, what engines would delete stays.
    #[test]
    fn keys_for_files_only_where_none_come_with_tables() {
        for (engine, asking, keys) in [
            (
                Engine::Spark,
                ".header.X-Iceberg-Access-Delegation vended-credentials\n",
                ".s3.secret-access-key ",
            ),
            (
                Engine::Trino,
                "\niceberg.rest-catalog.vended-credentials-enabled=true\n",
                "\niceberg.rest-catalog.vended-credentials-enabled=false\n",
            ),
            (Engine::PyIceberg, "\"credential\": ", "\n        \"s3.secret-access-key\": "),
            (
                Engine::DuckDb,
                "ACCESS_DELEGATION_MODE 'vended_credentials'",
                "\nCREATE SECRET _2024_lake_files (",
            ),
        ] {
            let vended = config_of(engine, true);
            let own = config_of(engine, false);
            assert!(vended.contains(asking) && !vended.contains(keys), "{vended}");
            assert!(own.contains(keys), "{own}");
            for config in [vended, own] {
                assert!(!config.contains("?}}"), "{config}");
            }
        }
    }
}
