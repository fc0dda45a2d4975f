//! `lakeport table view`: queries with a name.

use super::names::parse_entry;
use super::table::{EntryRoute, list_of, parse_schema};
use super::table_text::{current, definition_lines};
use super::{or_existing, parse_properties};
use crate::admin::{items, text};
use crate::{Advice, ClientError, Context};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

/// The schema of a view whose columns nobody has told.
const NO_COLUMNS: &str = r#"{"type":"struct","fields":[]}"#;

/// Queries with a name
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table view create here/lake/tpch/big --sql \"SELECT * FROM orders WHERE totalprice > 1000\" \\
      --schema \"$(cat schema.json)\"
  lakeport table view list here/lake/tpch
  lakeport table view drop here/lake/tpch/big")]
pub(crate) struct ViewArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a view
    Create(CreateArgs),
    /// List the views of a namespace
    #[command(
        visible_alias = "ls",
        override_usage = "lakeport table view list ALIAS/WAREHOUSE/NAMESPACE",
        before_help = "Examples:\n  lakeport table view list here/lake/tpch"
    )]
    List(super::namespace::NameArgs),
    /// Show a view and its queries
    #[command(
        override_usage = "lakeport table view show ALIAS/WAREHOUSE/NAMESPACE/VIEW",
        before_help = "Examples:\n  lakeport table view show here/lake/tpch/big"
    )]
    Show(NameArgs),
    /// Exit with 0 if the view exists, and with 5 if it does not
    #[command(
        override_usage = "lakeport table view exists ALIAS/WAREHOUSE/NAMESPACE/VIEW",
        before_help = "Examples:\n  lakeport table view exists here/lake/tpch/big"
    )]
    Exists(NameArgs),
    /// Drop a view
    #[command(
        visible_aliases = ["remove", "rm"],
        override_usage = "lakeport table view drop ALIAS/WAREHOUSE/NAMESPACE/VIEW",
        before_help = "Examples:\n  lakeport table view drop here/lake/tpch/big"
    )]
    Drop(NameArgs),
}

#[derive(Args)]
struct NameArgs {
    /// ALIAS/WAREHOUSE/NAMESPACE/VIEW
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE/VIEW")]
    words: Vec<String>,
}

#[derive(Args)]
#[command(
    override_usage = "lakeport table view create ALIAS/WAREHOUSE/NAMESPACE/VIEW --sql [DIALECT:]SQL [--schema JSON]",
    before_help = "Examples:
  lakeport table view create here/lake/tpch/big --sql \"spark:SELECT * FROM orders WHERE totalprice > 1000\" \\
      --sql \"trino:SELECT * FROM orders WHERE totalprice > 1000\" --schema \"$(cat schema.json)\"",
    after_help = "Spark and Trino show only the columns in the schema. Unqualified names in the query resolve
in the view's namespace."
)]
struct CreateArgs {
    /// ALIAS/WAREHOUSE/NAMESPACE/VIEW
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE/VIEW")]
    words: Vec<String>,
    /// Query and its SQL dialect (repeatable, one per dialect)
    #[arg(long, required = true, value_name = "[DIALECT:]SQL")]
    sql: Vec<String>,
    /// Result columns of the query, as an Iceberg schema in JSON
    #[arg(long, value_name = "JSON")]
    schema: Option<String>,
    /// Property to set (repeatable)
    #[arg(long, short, value_name = "KEY=VALUE")]
    attr: Vec<String>,
    /// Succeed if the view already exists
    #[arg(long, short = 'p')]
    ignore_existing: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct NewView<'a> {
    name: &'a str,
    schema: Box<RawValue>,
    view_version: Value,
    properties: Map<String, Value>,
}

pub(crate) async fn run(args: ViewArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Create(args) => create(args, context).await,
        Verb::List(args) => {
            let form = "table view list ALIAS/WAREHOUSE/NAMESPACE";
            list_of("views", "View", &args.words, form, context).await
        }
        Verb::Show(args) => {
            let (name, view) = load(&args, "show", context).await?;
            context.out.result("View", &view, || view_text(&name, &view))
        }
        Verb::Exists(args) => {
            let (name, view) = load(&args, "exists", context).await?;
            let object = json!({ "exists": true, "uuid": view["metadata"]["view-uuid"] });
            let text = format!("View '{name}' exists.");
            context.out.done("ViewExists", &object, &text)
        }
        Verb::Drop(args) => {
            let form = "table view drop ALIAS/WAREHOUSE/NAMESPACE/VIEW";
            let view = parse_entry(&args.words, form)?;
            let (catalog, route) = EntryRoute::open(&view, "views", context).await?;
            let path = route.path();
            catalog.change(Method::DELETE, &path, &[], &()).await?;
            let text = format!("View '{}' removed.", view.rendered());
            context.out.done("ViewRemoved", &view.identifier(), &text)
        }
    }
}

async fn load(
    args: &NameArgs,
    verb: &str,
    context: &Context,
) -> Result<(String, Value), ClientError> {
    let form = format!("table view {verb} ALIAS/WAREHOUSE/NAMESPACE/VIEW");
    let view = parse_entry(&args.words, &form)?;
    let (catalog, route) = EntryRoute::open(&view, "views", context).await?;
    Ok((view.rendered(), catalog.get(&route.path(), &[]).await?))
}

async fn create(args: CreateArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table view create ALIAS/WAREHOUSE/NAMESPACE/VIEW --sql [DIALECT:]SQL";
    let view = parse_entry(&args.words, form)?;
    if args.schema.is_none() {
        let text =
            "without --schema the view has no columns for Spark and Trino, and can't be shared";
        context.out.warn(Advice::ClientCannotRead, text);
    }
    let catalog = context.catalog(&view.namespace.alias)?;
    let representations: Vec<Value> = args.sql.iter().map(|text| representation(text)).collect();
    let requested = NewView {
        name: &view.name,
        schema: parse_schema(args.schema.unwrap_or_else(|| NO_COLUMNS.to_owned()))?,
        view_version: json!({
            "version-id": 1,
            "schema-id": 0,
            "timestamp-ms": catalog.store().now().0,
            "summary": { "engine-name": "lakeport" },
            "representations": representations,
            "default-namespace": view.namespace.levels,
        }),
        properties: parse_properties("--attr", &args.attr)?,
    };
    let route = EntryRoute::of(&catalog, &view, "views").await?;
    let list_path = route.list();
    let path = route.path();
    let made = catalog.change(Method::POST, &list_path, &[], &requested).await;
    let look = catalog.get(&path, &[]);
    let (made, done) = or_existing(made, args.ignore_existing, look).await?;
    let text = format!("View '{}' {done}.", view.rendered());
    context.out.done("View", &made, &text)
}

/// A query, which may begin with the name of an engine: `spark:SELECT 1`.
fn representation(text: &str) -> Value {
    let is_dialect = |word: &str| {
        let mut chars = word.chars();
        !word.is_empty() && chars.all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    };
    let (dialect, sql) = match text.split_once(':') {
        // `a::int` casts.
        Some((dialect, sql)) if is_dialect(dialect) && !sql.starts_with(':') => (dialect, sql),
        _ => ("generic", text),
    };
    json!({ "type": "sql", "sql": sql.trim_start(), "dialect": dialect })
}

fn view_text(name: &str, view: &Value) -> String {
    let metadata = &view["metadata"];
    let version = current(metadata, "versions", "current-version-id", "version-id");
    let mut schemas = items(metadata, "schemas").into_iter();
    let schema = schemas.find(|s| s["schema-id"] == version["schema-id"]);
    let mut lines = vec![
        format!("View: {name}"),
        format!("ID: {}", text(metadata, "view-uuid")),
        format!("Location: {}", text(metadata, "location")),
    ];
    lines.extend(definition_lines(metadata, &schema.unwrap_or_default()));
    for query in items(&version, "representations") {
        lines.push(format!("Query for {}:", text(&query, "dialect")));
        let sql = text(&query, "sql");
        lines.extend(sql.lines().map(|line| format!("  {line}")));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dialects() {
        for (text, dialect, sql) in [
            ("spark:SELECT 1", "spark", "SELECT 1"),
            ("trino: SELECT 1", "trino", "SELECT 1"),
            ("SELECT 1", "generic", "SELECT 1"),
            ("SELECT a::int FROM t", "generic", "SELECT a::int FROM t"),
            ("SELECT ':' || a", "generic", "SELECT ':' || a"),
        ] {
            let expected = json!({ "type": "sql", "sql": sql, "dialect": dialect });
            assert_eq!(representation(text), expected, "{text}");
        }
    }

    #[test]
    fn a_view_with_its_queries() {
        let view = json!({ "metadata": {
            "view-uuid": "U", "location": "s3://lake/v", "current-version-id": 2, "properties": {},
            "schemas": [{ "schema-id": 0, "fields": [{ "id": 1, "name": "id", "type": "long" }] }],
            "versions": [
                { "version-id": 1, "schema-id": 0, "representations": [] },
                { "version-id": 2, "schema-id": 0, "representations": [
                    { "type": "sql", "dialect": "spark", "sql": "SELECT id\nFROM t" }] },
            ],
        }});
        let text = view_text("n.v", &view);
        assert!(text.starts_with("View: n.v\nID: U\nLocation: s3://lake/v\nColumns:\n"));
        assert!(
            text.ends_with("\n  id    long\nQuery for spark:\n  SELECT id\n  FROM t"),
            "{text}"
        );
    }
}
