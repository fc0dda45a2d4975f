//! `lakeport table encrypt set|info|clear`: the KMS key of a warehouse or table.

use super::EntryRoute;
use super::names::parse;
use crate::table_path::{catalog_table, is_location};
use crate::{ClientError, Context};
use clap::{Args, Subcommand, ValueEnum};
use reqwest::Method;
use serde_json::{Value, json};

const TARGET: &str = "ALIAS/WAREHOUSE[/NAMESPACE/TABLE]";

#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table encrypt set SSE-KMS --sse-kms-key-id finance here/lake/tpch/orders
  lakeport table encrypt info here/lake/tpch/orders")]
pub(crate) struct EncryptArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Set the key that every new file of a warehouse or table gets
    #[command(
        before_help = "Examples:
  lakeport table encrypt set SSE-S3 here/lake
  lakeport table encrypt set SSE-KMS --sse-kms-key-id finance here/lake/tpch/orders",
        after_help = "A table's key replaces that of its warehouse. Uploads that ask for another encryption are refused. \
                      Existing files keep theirs."
    )]
    Set(SetArgs),
    /// Show the key of a warehouse or table
    #[command(before_help = "Examples:
  lakeport table encrypt info here/lake/tpch/orders")]
    Info(TargetArgs),
    /// Remove the key of a warehouse or table; existing files keep it
    #[command(before_help = "Examples:
  lakeport table encrypt clear here/lake")]
    Clear(TargetArgs),
}

#[derive(Clone, Copy, ValueEnum)]
enum SseType {
    /// The default master key
    #[value(name = "SSE-S3")]
    S3,
    /// The key that --sse-kms-key-id names
    #[value(name = "SSE-KMS")]
    Kms,
}

#[derive(Args)]
struct SetArgs {
    /// Type of encryption
    #[arg(value_enum, ignore_case = true, value_name = "TYPE")]
    sse_type: SseType,
    #[command(flatten)]
    target: TargetArgs,
    /// Master key, from `lakeport admin kms create`
    #[arg(long, value_name = "KEY")]
    sse_kms_key_id: Option<String>,
}

#[derive(Args)]
struct TargetArgs {
    /// A warehouse or a table
    #[arg(required = true, value_name = TARGET)]
    words: Vec<String>,
}

pub(crate) async fn run(args: EncryptArgs, context: &Context) -> Result<(), ClientError> {
    let (method, target, body) = match &args.verb {
        Verb::Set(args) => (Method::PUT, &args.target, args.body()?),
        Verb::Info(target) => (Method::GET, target, Value::Null),
        Verb::Clear(target) => (Method::DELETE, target, Value::Null),
    };
    let form = format!("table encrypt set|info|clear ... {TARGET}");
    let warehouse = if is_location(&target.words) {
        None
    } else {
        Some(parse(&target.words, &form)?).filter(|parsed| parsed.levels.is_empty())
    };
    let (catalog, table, route);
    let (mut path, name): (Vec<&str>, String) = if let Some(parsed) = &warehouse {
        catalog = context.catalog(&parsed.alias)?;
        (vec!["warehouses", parsed.warehouse.as_str()], format!("Warehouse '{}'", parsed.warehouse))
    } else {
        table = catalog_table(&target.words, &form, context).await?;
        (catalog, route) = EntryRoute::open(&table, "tables", context).await?;
        (route.path().to_vec(), format!("Table '{}'", table.rendered()))
    };
    path.push("encryption");
    if method == Method::GET {
        let state = catalog.get(&path, &[]).await?;
        return context.out.result("TableEncryption", &state, || describe(&name, &state));
    }
    let state = catalog.change(method, &path, &[], &body).await?;
    let text = format!("{} Existing files stay as they are.", describe(&name, &state));
    context.out.done("TableEncryption", &state, &text)
}

impl SetArgs {
    fn body(&self) -> Result<Value, ClientError> {
        let configuration = match (self.sse_type, &self.sse_kms_key_id) {
            (SseType::S3, None) => json!({ "sseAlgorithm": "AES256" }),
            (SseType::Kms, Some(key)) => json!({ "sseAlgorithm": "aws:kms", "kmsKeyArn": key }),
            _ => {
                return Err(ClientError::usage(
                    "SSE-KMS needs a key, and SSE-S3 takes none",
                    "write SSE-KMS --sse-kms-key-id KEY, or SSE-S3",
                ));
            }
        };
        Ok(json!({ "encryptionConfiguration": configuration }))
    }
}

fn describe(name: &str, state: &Value) -> String {
    match state["encryptionConfiguration"]["kmsKeyArn"].as_str() {
        None => format!("{name} has no KMS key."),
        Some(key) if state["inherited"] == true => {
            format!("{name} has the KMS key '{key}' of its warehouse.")
        }
        Some(key) => format!("{name} has the KMS key '{key}'."),
    }
}
