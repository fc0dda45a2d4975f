//! The arguments of `lakeport table mirror`.

use crate::catalogs::connection::SourceArgs;
use crate::catalogs::selection::SelectionArgs;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgAction, Args};
use lakeport_client::region::parse_region;
use lakeport_client::store::REGION;
use lakeport_settings::parse;
use lakeport_table_read::TableRef;
use std::time::Duration;

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport table mirror old/analytics/sales here/trial/sales
  lakeport table mirror old/lake here/lake --register lake/sales --exclude tmp --follow
  lakeport table mirror old/lake/crm.db/customer/metadata/v7.metadata.json here/lake
  lakeport table mirror old here/lake --source-uri https://catalog.example.com/iceberg --namespaces sales --follow",
    after_help = "The source is only read. Run the command again to resume. If a table is skipped or can't be brought up to date, \
                  the others go on, and the exit code is 9.",
    mut_arg("uri", |uri| uri.required(false))
)]
pub struct MirrorArgs {
    /// ALIAS/BUCKET[/PREFIX] with Delta or Iceberg tables, or an Iceberg metadata file; with --source-uri, the alias of the store with the files
    pub(super) source: String,
    /// ALIAS/BUCKET[/PREFIX]; Iceberg tables keep their paths, in a warehouse with the name of the source's bucket
    pub(super) target: String,
    /// Keep the tables current, and add new ones, until the command is stopped
    #[arg(long)]
    pub(super) follow: bool,
    /// Run for the last time: if all tables are current, the store stops monitoring them
    #[arg(long, conflicts_with = "follow")]
    pub(super) finish: bool,
    /// Pause between two rounds of a table
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = |text: &str| parse::duration(text, "1s", "1d"))]
    pub(super) interval: Duration,
    /// Whether a first copy includes the files of earlier versions
    #[arg(long, default_value = "on", value_name = "on|off", hide_possible_values = true, action = ArgAction::Set, value_parser = PossibleValuesParser::new(["on", "off"]).map(|text| text == "on"))]
    pub(super) history: bool,
    /// Leave out a folder below PREFIX, or with --source-uri a namespace, table or view; * matches any text (repeatable)
    #[arg(long, value_name = "PATH|NAME")]
    pub(super) exclude: Vec<String>,
    /// Give the Delta tables names in this namespace of the target's catalog
    #[arg(long, value_name = "WAREHOUSE/NAMESPACE", conflicts_with = "uri")]
    pub(super) register: Option<String>,
    /// Name of the Iceberg table whose folder or metadata file is the source (default: from its path)
    #[arg(long, value_name = "NAMESPACE.TABLE", conflicts_with_all = ["uri", "register"])]
    pub(super) name: Option<String>,
    /// File with a line `NAMESPACE.TABLE METADATA-FILE` for each table of a SQL or Hive catalog, which gives Iceberg folders their names and confirms their last commits
    #[arg(long, value_name = "FILE", conflicts_with = "uri")]
    pub(super) catalog_export: Option<String>,
    /// Follow the newest metadata file of an Iceberg folder, although its catalog may not have committed it
    #[arg(long, conflicts_with = "uri")]
    pub(super) newest_metadata: bool,
    /// How often a table's files are listed, to delete those that the source has vacuumed
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = |text: &str| parse::duration(text, "1s", "30d"))]
    pub(super) vacuum_interval: Duration,
    /// Neither list nor delete files
    #[arg(long, conflicts_with = "vacuum_interval")]
    pub(super) no_vacuum: bool,
    /// Copy files that the source encrypts into a bucket that has no default encryption
    #[arg(long)]
    pub(super) allow_unencrypted: bool,
    /// Files, and tables, to work on at a time
    #[arg(long, default_value_t = 16, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(super) parallel: u16,
    /// Region of the source's bucket; the alias's own region replaces the default
    #[arg(long, default_value = REGION, value_name = "NAME", value_parser = parse_region)]
    pub(super) source_region: String,
    #[command(flatten)]
    pub(super) catalog: Option<SourceArgs>,
    #[command(flatten)]
    pub(super) selection: SelectionArgs,
}

/// Splits `ALIAS[/BUCKET[/PREFIX]]` into the alias and the rest.
pub(super) fn parse_place(word: &str) -> (&str, TableRef) {
    let (alias, path) = word.split_once('/').unwrap_or((word, ""));
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    (alias, TableRef::new(bucket, prefix))
}
