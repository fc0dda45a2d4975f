//! `lakeport table config`: what an engine needs to work with a warehouse.
//!
//! The templates are beside this file. Names, addresses and credentials are filled in here, quoted for each template's
//! language. The client tests run the results.

use super::names::parse_warehouse;
use crate::alias_file::Alias;
use crate::store::{Ask, REGION, Store, authority, encode, harmless, parse_url};
use crate::{ClientError, Context};
use clap::Args;
use reqwest::Method;
use serde_json::{Value, json};

const USAGE: &str = "table config ALIAS/WAREHOUSE --spark|--trino|--pyiceberg|--duckdb|--polars|--deltalake|--daft [--unity]";

const UNITY_TOKENS: &str = "/_unity/oidc/v1/token";

/// The longest lifetime of a token, for the clients that can't renew one.
const TOKEN_SECONDS: u64 = 7 * 86_400;

#[derive(Args)]
#[command(
    override_usage = "lakeport table config ALIAS/WAREHOUSE --spark|--trino|--pyiceberg|--duckdb|--polars|--deltalake|--daft [--unity]",
    before_help = "Examples:
  lakeport table config here/lake --spark > lake.conf
  lakeport table config here/lake --trino > etc/catalog/lake.properties
  lakeport table config here lake --pyiceberg > lake.py
  lakeport table config here/lake --duckdb > lake.sql && duckdb -init lake.sql
  lakeport table config here/lake --polars > lake.py
  lakeport table config here/lake --spark --unity > lake.conf",
    after_help = "The output contains the alias's credentials."
)]
pub(crate) struct ConfigArgs {
    /// ALIAS/WAREHOUSE
    #[arg(required = true, num_args = 1..=2, value_name = "ALIAS/WAREHOUSE")]
    words: Vec<String>,
    #[command(flatten)]
    engine: EngineArgs,
    /// Connect Spark or DuckDB to the Delta tables, through Unity Catalog's API
    #[arg(long, conflicts_with_all = ["trino", "pyiceberg"])]
    unity: bool,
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
    /// Print a Python script for Polars and the Delta tables
    #[arg(long)]
    polars: bool,
    /// Print a Python script for deltalake
    #[arg(long)]
    deltalake: bool,
    /// Print a Python script for Daft and the Delta tables
    #[arg(long)]
    daft: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Engine {
    Spark,
    Trino,
    PyIceberg,
    DuckDb,
    UnitySpark,
    UnityDuckDb,
    Polars,
    Deltalake,
    Daft,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Language {
    JavaProperties,
    Python,
    Sql,
}

impl ConfigArgs {
    fn engine(&self) -> Engine {
        match self.engine {
            EngineArgs { spark: true, .. } if self.unity => Engine::UnitySpark,
            EngineArgs { spark: true, .. } => Engine::Spark,
            EngineArgs { trino: true, .. } => Engine::Trino,
            EngineArgs { pyiceberg: true, .. } => Engine::PyIceberg,
            EngineArgs { polars: true, .. } => Engine::Polars,
            EngineArgs { deltalake: true, .. } => Engine::Deltalake,
            EngineArgs { daft: true, .. } => Engine::Daft,
            _ if self.unity => Engine::UnityDuckDb,
            _ => Engine::DuckDb,
        }
    }
}

impl Engine {
    fn name(self) -> &'static str {
        match self {
            Self::Spark | Self::UnitySpark => "spark",
            Self::Trino => "trino",
            Self::PyIceberg => "pyiceberg",
            Self::DuckDb | Self::UnityDuckDb => "duckdb",
            Self::Polars => "polars",
            Self::Deltalake => "deltalake",
            Self::Daft => "daft",
        }
    }

    fn template(self) -> &'static str {
        match self {
            Self::Spark => include_str!("config/spark.conf"),
            Self::Trino => include_str!("config/trino.properties"),
            Self::PyIceberg => include_str!("config/pyiceberg.py"),
            Self::DuckDb => include_str!("config/duckdb.sql"),
            Self::UnitySpark => include_str!("config/unity/spark.conf"),
            Self::UnityDuckDb => include_str!("config/unity/duckdb.sql"),
            Self::Polars => include_str!("config/unity/polars.py"),
            Self::Deltalake => include_str!("config/unity/deltalake.py"),
            Self::Daft => include_str!("config/unity/daft.py"),
        }
    }

    fn language(self) -> Language {
        match self {
            Self::Spark | Self::UnitySpark | Self::Trino => Language::JavaProperties,
            Self::PyIceberg | Self::Polars | Self::Deltalake | Self::Daft => Language::Python,
            Self::DuckDb | Self::UnityDuckDb => Language::Sql,
        }
    }

    fn uses_unity(self) -> bool {
        !matches!(self, Self::Spark | Self::Trino | Self::PyIceberg | Self::DuckDb)
    }
}

impl Language {
    fn text(self, text: &str) -> String {
        match self {
            Self::JavaProperties => text.replace('\\', "\\\\"),
            // A JSON string is also a Python string.
            Self::Python => Value::from(text).to_string(),
            Self::Sql => format!("'{}'", text.replace('\'', "''")),
        }
    }

    fn boolean(self, value: bool) -> String {
        match self {
            Self::Python if value => "True".to_owned(),
            Self::Python => "False".to_owned(),
            Self::JavaProperties | Self::Sql => value.to_string(),
        }
    }
}

pub(crate) async fn run(args: &ConfigArgs, context: &Context) -> Result<(), ClientError> {
    let (alias, warehouse) = parse_warehouse(&args.words, USAGE)?;
    let catalog = context.catalog(&alias)?;
    // Engines first ask whether there is such a warehouse for this user.
    let query = [("warehouse", warehouse.as_str())];
    let vends = vends(&catalog.get(&["config"], &query).await?);
    let engine = args.engine();
    if warehouse.contains('.') && matches!(engine, Engine::UnitySpark | Engine::Deltalake) {
        return Err(ClientError::usage(
            format!("{} can't address a Unity catalog with a dot in its name", engine.name()),
            "register the Delta tables in a warehouse without a dot; their files can stay in this bucket",
        ));
    }
    let mut token = String::new();
    if engine.uses_unity() {
        if !vends {
            return Err(ClientError::usage(
                "Unity's clients need vended credentials, which the store gives only over TLS",
                "enable TLS, and set the alias to the store's https:// address",
            ));
        }
        // Only DuckDB's script has the token. For the others, this shows that they will get one.
        token = unity_token(catalog.store()).await?;
    }
    let config = config(engine, catalog.store().alias(), &warehouse, vends, &token)?;
    let object = json!({ "engine": engine.name(), "warehouse": warehouse, "config": config });
    context.out.verbatim("EngineConfig", &object, || config)
}

async fn unity_token(store: &Store) -> Result<String, ClientError> {
    let alias = store.alias();
    let form = format!(
        "grant_type=client_credentials&client_id={}&client_secret={}&expires_in={TOKEN_SECONDS}",
        encode(&alias.access_key),
        encode(&alias.secret_key)
    );
    let response =
        store.send(Ask { body: form.into(), ..Ask::s3(&Method::POST, UNITY_TOKENS) }).await?;
    let status = response.status().as_u16();
    let body: Value = store.json(response).await.map_err(harmless)?;
    if let Some(token) = body["access_token"].as_str() {
        return Ok(token.to_owned());
    }
    let (Some(code), Some(message)) = (body["error"].as_str(), body["error_description"].as_str())
    else {
        let message = "the store does not serve Unity Catalog's API";
        return Err(ClientError::refused(status, "NotImplemented", message)
            .with_remedy("upgrade the store"));
    };
    let refused = ClientError::refused(status, code, message);
    Err(match code {
        "not_offered" => refused.with_remedy(
            "Unity's clients need tokens: `lakeport admin config reset ALIAS iceberg.oauth`",
        ),
        _ => refused,
    })
}

/// Whether the store gives credentials with each table. It does not over a connection that others could listen to, and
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
    token: &str,
) -> Result<String, ClientError> {
    let url = parse_url(&alias.url)?;
    let is_tls = url.scheme() == "https";
    let base_url = alias.url.trim_end_matches('/');
    let unity_api = format!("{base_url}/_unity/api/2.1/unity-catalog");
    let name = identifier(warehouse);
    let language = engine.language();
    let fill_in = |field: &str| {
        let text = match field {
            // The name is a part of other words, except in Python.
            "NAME" if language != Language::Python => return name.clone(),
            "TLS" => return language.boolean(is_tls),
            "VENDED" => return language.boolean(vends),
            "TOKEN_SECONDS" => return TOKEN_SECONDS.to_string(),
            "DELEGATION" if vends => "vended_credentials".to_owned(),
            "DELEGATION" => "none".to_owned(),
            "NAME" => name.clone(),
            "URL" => base_url.to_owned(),
            "HOST" => authority(&url),
            "CATALOG" => format!("{base_url}/_iceberg"),
            "TOKENS" => format!("{base_url}/_iceberg/v1/oauth/tokens"),
            "UNITY" => format!("{base_url}/_unity"),
            "UNITY_TOKENS" => format!("{base_url}{UNITY_TOKENS}"),
            "UNITY_SCHEMAS" => format!("{unity_api}/schemas?catalog_name={warehouse}"),
            "UNITY_TABLES" => {
                format!(
                    "{unity_api}/tables?omit_columns=true&catalog_name={warehouse}&schema_name="
                )
            }
            "EXAMPLE" => format!("{warehouse}.NAMESPACE.TABLE"),
            "EXAMPLE_URL" => format!("uc://{warehouse}.NAMESPACE.TABLE"),
            "WAREHOUSE" => warehouse.to_owned(),
            "BUCKET" => format!("s3://{warehouse}"),
            "KEY" => alias.access_key.clone(),
            "SECRET" => alias.secret_key.clone(),
            "CREDENTIAL" => format!("{}:{}", alias.access_key, alias.secret_key),
            "TOKEN" => token.to_owned(),
            _ => REGION.to_owned(),
        };
        language.text(&text)
    };
    let conditions = [("{{VENDED?}}", vends), ("{{KEYS?}}", !vends), ("{{HTTP?}}", !is_tls)];
    Ok(fill(&select_lines(engine.template(), &conditions), fill_in))
}

/// Leaves out the lines that begin with the marker of a false condition, and removes the other markers.
fn select_lines(template: &str, conditions: &[(&str, bool)]) -> String {
    let lines = template.lines().filter_map(|line| {
        match conditions.iter().find(|(marker, _)| line.starts_with(marker)) {
            Some((marker, holds)) => holds.then(|| &line[marker.len()..]),
            None => Some(line),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// A warehouse's name as one that no engine wants in quotes.
fn identifier(warehouse: &str) -> String {
    let name = warehouse.replace(['-', '.'], "_");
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
            ..Alias::default()
        };
        let config = config(engine, &alias, "2024-lake", vends, "t'").unwrap();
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

    #[test]
    fn unity_clients_over_tls() {
        let spark = config_of(Engine::UnitySpark, true);
        assert!(
            spark.contains(
                "\nspark.sql.catalog.2024-lake.uri https://lake.example.net:9000/_unity\n"
            ),
            "{spark}"
        );
        assert!(config_of(Engine::UnityDuckDb, true).contains("lakeport_token = 't''';"));
        assert!(config_of(Engine::Polars, true).contains("require_https=True"));
        for engine in [Engine::Polars, Engine::Deltalake, Engine::Daft] {
            let script = config_of(engine, true).to_lowercase();
            assert!(!script.contains("allow_http") && !script.contains("?}}"), "{script}");
        }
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
