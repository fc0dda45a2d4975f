//! `lakeport table namespace`: folders of tables, with properties, in one another.

use super::names::{Namespace, parse, parse_namespace};
use super::{or_existing, parse_properties, property_lines};
use crate::admin::items;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::{Value, json};

/// Folders of tables in a warehouse
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table namespace create here/lake/tpch --attr owner=data-team
  lakeport table namespace list here/lake
  lakeport table namespace update here/lake/tpch --set owner=Ada --remove team")]
pub(crate) struct NamespaceArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a namespace
    Create(CreateArgs),
    /// List the namespaces of a warehouse, or the children of a namespace
    #[command(
        visible_alias = "ls",
        override_usage = "lakeport table namespace list ALIAS/WAREHOUSE[/NAMESPACE]",
        before_help = "Examples:
  lakeport table namespace list here/lake
  lakeport table namespace list here/lake/eu"
    )]
    List(NameArgs),
    /// Show a namespace and its properties
    #[command(
        override_usage = "lakeport table namespace info ALIAS/WAREHOUSE/NAMESPACE",
        before_help = "Examples:\n  lakeport table namespace info here/lake/tpch"
    )]
    Info(NameArgs),
    /// Set and remove properties
    Update(UpdateArgs),
    /// Remove an empty namespace
    #[command(
        visible_aliases = ["rm", "delete"],
        override_usage = "lakeport table namespace remove ALIAS/WAREHOUSE/NAMESPACE",
        before_help = "Examples:\n  lakeport table namespace remove here/lake/tpch"
    )]
    Remove(NameArgs),
}

#[derive(Args)]
pub(super) struct NameArgs {
    /// ALIAS/WAREHOUSE/NAMESPACE
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE")]
    pub(super) words: Vec<String>,
}

#[derive(Args)]
#[command(
    override_usage = "lakeport table namespace create ALIAS/WAREHOUSE/NAMESPACE [--attr KEY=VALUE] [--ignore-existing]",
    before_help = "Examples:
  lakeport table namespace create here/lake/tpch
  lakeport table namespace create here lake tpch --attr owner=data-team --attr env=production"
)]
struct CreateArgs {
    /// ALIAS/WAREHOUSE/NAMESPACE
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE")]
    words: Vec<String>,
    /// Property to set (repeatable)
    #[arg(long, short, value_name = "KEY=VALUE")]
    attr: Vec<String>,
    /// Succeed if the namespace already exists
    #[arg(long, short = 'p')]
    ignore_existing: bool,
}

#[derive(Args)]
#[command(
    override_usage = "lakeport table namespace update ALIAS/WAREHOUSE/NAMESPACE [--set KEY=VALUE] [--remove KEY]",
    before_help = "Examples:
  lakeport table namespace update here/lake/tpch --set owner=Ada --remove team"
)]
struct UpdateArgs {
    /// ALIAS/WAREHOUSE/NAMESPACE
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE")]
    words: Vec<String>,
    /// Property to set (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Property to remove (repeatable)
    #[arg(long, value_name = "KEY")]
    remove: Vec<String>,
}

pub(crate) async fn run(args: NamespaceArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Create(args) => create(&args, context).await,
        Verb::List(args) => list(&args.words, context).await,
        Verb::Info(args) => {
            let form = "table namespace info ALIAS/WAREHOUSE/NAMESPACE";
            let name = parse_namespace(&args.words, form)?;
            let namespace = load(&name, context).await?;
            context.out.result("Namespace", &namespace, || {
                let mut lines = vec![format!("Namespace: {}", name.rendered())];
                lines.extend(property_lines(&namespace["properties"]));
                lines.join("\n")
            })
        }
        Verb::Update(args) => update(&args, context).await,
        Verb::Remove(args) => {
            let form = "table namespace remove ALIAS/WAREHOUSE/NAMESPACE";
            let name = parse_namespace(&args.words, form)?;
            let catalog = context.catalog(&name.alias)?;
            let joined = catalog.joined(&name.warehouse, &name.levels).await?;
            let path = [name.warehouse.as_str(), "namespaces", &joined];
            catalog.change(Method::DELETE, &path, &[], &()).await?;
            let object = json!({ "namespace": name.levels });
            let text = format!("Namespace '{}' removed.", name.rendered());
            context.out.done("NamespaceRemoved", &object, &text)
        }
    }
}

async fn load(name: &Namespace, context: &Context) -> Result<Value, ClientError> {
    let catalog = context.catalog(&name.alias)?;
    let joined = catalog.joined(&name.warehouse, &name.levels).await?;
    let path = [name.warehouse.as_str(), "namespaces", &joined];
    catalog.get(&path, &[]).await
}

async fn create(args: &CreateArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table namespace create ALIAS/WAREHOUSE/NAMESPACE";
    let name = parse_namespace(&args.words, form)?;
    let properties = parse_properties("--attr", &args.attr)?;
    let requested = json!({ "namespace": name.levels, "properties": properties });
    let catalog = context.catalog(&name.alias)?;
    let path = [name.warehouse.as_str(), "namespaces"];
    let made = catalog.change(Method::POST, &path, &[], &requested).await;
    let look = load(&name, context);
    let (namespace, done) = or_existing(made, args.ignore_existing, look).await?;
    let text = format!("Namespace '{}' {done}.", name.rendered());
    context.out.done("Namespace", &namespace, &text)
}

async fn list(words: &[String], context: &Context) -> Result<(), ClientError> {
    let parent = parse(words, "table namespace list ALIAS/WAREHOUSE[/NAMESPACE]")?;
    let catalog = context.catalog(&parent.alias)?;
    let joined = catalog.joined(&parent.warehouse, &parent.levels).await?;
    let query = (!joined.is_empty()).then_some(("parent", joined.as_str()));
    let path = [parent.warehouse.as_str(), "namespaces"];
    let answer = catalog.get(&path, query.as_slice()).await?;
    let namespaces = items(&answer, "namespaces").into_iter();
    let namespaces: Vec<Value> = namespaces.map(|levels| json!({ "namespace": levels })).collect();
    context.out.list("Namespace", &namespaces, &["NAMESPACE"], |namespace| {
        vec![format_levels(&namespace["namespace"])]
    })
}

/// Levels of an answer as people write them.
pub(super) fn format_levels(levels: &Value) -> String {
    let levels = levels.as_array().map(Vec::as_slice).unwrap_or_default();
    let levels: Vec<&str> = levels.iter().filter_map(Value::as_str).collect();
    levels.join(".")
}

async fn update(args: &UpdateArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table namespace update ALIAS/WAREHOUSE/NAMESPACE ...";
    let name = parse_namespace(&args.words, form)?;
    let updates = parse_properties("--set", &args.set)?;
    if updates.is_empty() && args.remove.is_empty() {
        let remedy = "give --set KEY=VALUE or --remove KEY";
        return Err(ClientError::usage("nothing to change", remedy));
    }
    if let Some(both) = args.remove.iter().find(|key| updates.contains_key(*key)) {
        let what = format!("'{both}' is in both --set and --remove");
        return Err(ClientError::usage(what, "leave one of them out"));
    }
    let requested = json!({ "updates": updates, "removals": args.remove });
    let catalog = context.catalog(&name.alias)?;
    let joined = catalog.joined(&name.warehouse, &name.levels).await?;
    let path = [name.warehouse.as_str(), "namespaces", &joined, "properties"];
    let changed = catalog.change(Method::POST, &path, &[], &requested).await?;
    for missing in items(&changed, "missing") {
        let missing = missing.as_str().unwrap_or_default();
        context.out.note(&format!("property '{missing}' was not set"));
    }
    let text = format!("Namespace '{}' updated.", name.rendered());
    context.out.done("NamespaceUpdated", &changed, &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels() {
        assert_eq!(format_levels(&json!(["eu", "tpch"])), "eu.tpch");
        assert_eq!(format_levels(&Value::Null), "");
    }
}
