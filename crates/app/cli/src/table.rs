//! `lakeport table`: the forms of AIStor's `mc table`.

use crate::Task;
use crate::catalog::{
    config, dropped, encrypt, location, maintenance, namespace, parse_warehouse, table, view,
    warehouse,
};
use crate::{ClientError, Context, delta_maintenance, import, share, table_access, table_browse};
use clap::{Args, Subcommand};
use lakeport_transfer::catalogs;

/// Tables and their shares
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table warehouse create here/lake
  lakeport table namespace create here/lake/tpch
  lakeport table import orders.parquet here/lake/tpch/orders
  lakeport table config here/lake --duckdb > lake.sql
  lakeport share create here/sales emea here/lake/tpch/orders
  lakeport share token create here/sales --expires 90d --output profile.share")]
pub struct TableArgs {
    #[command(subcommand)]
    noun: Noun,
}

#[derive(Subcommand)]
enum Noun {
    /// Share tables through Delta Sharing
    Share(share::ShareArgs),
    /// Manage warehouses: buckets that hold Iceberg tables
    Warehouse(warehouse::WarehouseArgs),
    /// Manage the namespaces of a warehouse
    Namespace(namespace::NamespaceArgs),
    /// Create an empty Iceberg table
    Create(table::CreateArgs),
    /// Create or append to a table from Parquet, CSV or JSON files
    Import(import::ImportArgs),
    /// List the tables that you may use, or find them by name or column
    #[command(visible_alias = "ls")]
    List(table_browse::ListArgs),
    /// Show a table's size, properties and columns
    #[command(
        visible_alias = "info",
        before_help = "Examples:
  lakeport table info here/lake/tpch/orders
  lakeport table info s3://analytics/sales
  lakeport table info here/lake/tpch/orders --json | jq '.metadata.snapshots'"
    )]
    Show(table_browse::TableArg),
    /// Print the first rows of a table
    Preview(table_browse::PreviewArgs),
    /// List the commits of a table, newest first
    History(table_browse::HistoryArgs),
    /// Give a user or group access to a table or namespace
    Grant(table_access::GrantArgs),
    /// Take back the grant of a user or group on a table or namespace
    Revoke(table_access::RevokeArgs),
    /// List everybody who can read or write a table, and why
    Access(table_access::AccessArgs),
    /// Change column types or descriptions, or undo the last import
    Update(import::correct::UpdateArgs),
    /// Rename a table, or move it to another namespace
    Rename(table::RenameArgs),
    /// Register an existing Iceberg table by its metadata file
    Register(table::RegisterArgs),
    /// Register the namespaces, tables and views of another Iceberg REST catalog
    Migrate(catalogs::MigrateArgs),
    /// Copy Delta or Iceberg tables from another store, and keep them current
    Mirror(crate::mirror::MirrorArgs),
    /// List the mirrored tables with their sources, lags and errors
    Mirrors(table_browse::MirrorsArgs),
    /// Drop a table; an Iceberg table keeps its files by default
    #[command(visible_alias = "rm")]
    Remove(table::RemoveArgs),
    /// Bring back a dropped table as it was just before the drop
    Undrop(dropped::UndropArgs),
    /// List or release the dropped tables that can be undropped
    Dropped(dropped::DroppedArgs),
    /// Manage the additional locations of a table's files
    Location(location::LocationArgs),
    /// Manage the KMS key of a warehouse or table
    Encrypt(encrypt::EncryptArgs),
    /// Manage Iceberg views
    View(view::ViewArgs),
    /// Configure and run Iceberg compaction, snapshot expiry and orphan file removal
    Maintenance(maintenance::MaintenanceArgs),
    /// Compact the small files of a table
    Optimize(delta_maintenance::OptimizeArgs),
    /// Write a checkpoint of a Delta table, so that readers need not replay its whole log
    Checkpoint(delta_maintenance::CheckpointArgs),
    /// Delete files that no retained version of a Delta table needs
    Vacuum(delta_maintenance::VacuumArgs),
    /// Erase a table's deleted rows for good: from its history, shares, replicas and the drives
    EraseDeleted(crate::erase_deleted::EraseArgs),
    /// Print the catalog configuration for Spark, Trino, PyIceberg or DuckDB
    Config(config::ConfigArgs),
    /// What AIStor's `mc table` can do besides: not part of this version
    // Known, so that a script meets "unsupported" (7) and not "badly written" (2).
    #[command(
        hide = true,
        aliases = ["catalog", "replicate"],
        before_help = "Examples:\n  lakeport table tag list here/warehouse"
    )]
    Tag(OtherArgs),
}

// What scripts for `mc table` may ask for, and is not there.
#[derive(Args)]
pub(crate) struct OtherArgs {
    /// Whatever is written
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

impl OtherArgs {
    pub(crate) fn refused(self) -> ClientError {
        drop(self.words);
        ClientError::NotImplemented { what: "tags and replication of tables" }
    }
}

pub fn run(args: TableArgs, context: &Context) -> Task<'_> {
    Box::pin(async move {
        match args.noun {
            Noun::Share(args) => share::run(args, context).await,
            Noun::Warehouse(args) => warehouse::run(args, context).await,
            Noun::Namespace(args) => namespace::run(args, context).await,
            Noun::Create(args) => table::create(args, context).await,
            Noun::Import(args) => import::run(args, context).await,
            Noun::List(args) => table_browse::list(&args, context).await,
            Noun::Show(args) => table_browse::info(&args, context).await,
            Noun::Preview(args) => table_browse::preview(&args, context).await,
            Noun::History(args) => table_browse::history(&args, context).await,
            Noun::Grant(args) => table_access::grant(args, context).await,
            Noun::Revoke(args) => table_access::revoke(args, context).await,
            Noun::Access(args) => table_access::access(args, context).await,
            Noun::Update(args) => import::correct::update(args, context).await,
            Noun::Rename(args) => table::rename(&args, context).await,
            Noun::Register(args) => table::register(&args, context).await,
            Noun::Migrate(args) => {
                let form = "table migrate ALIAS/WAREHOUSE --source-uri URL";
                let (alias, warehouse) = parse_warehouse(&args.words, form)?;
                Box::pin(catalogs::run(&args, &alias, warehouse, context)).await
            }
            Noun::Mirror(args) => crate::mirror::run(&args, context),
            Noun::Mirrors(args) => table_browse::mirrors(&args, context).await,
            Noun::Remove(args) => Box::pin(table::remove(&args, context)).await,
            Noun::Undrop(args) => dropped::undrop(&args, context).await,
            Noun::Dropped(args) => dropped::run(args, context).await,
            Noun::Location(args) => location::run(args, context).await,
            Noun::Encrypt(args) => encrypt::run(args, context).await,
            Noun::View(args) => view::run(args, context).await,
            Noun::Maintenance(args) => maintenance::run(args, context).await,
            Noun::Optimize(args) => delta_maintenance::optimize(args, context).await,
            Noun::Checkpoint(args) => delta_maintenance::checkpoint(args, context).await,
            Noun::EraseDeleted(args) => Box::pin(crate::erase_deleted::run(args, context)).await,
            Noun::Vacuum(args) => delta_maintenance::vacuum(args, context).await,
            Noun::Config(args) => config::run(&args, context).await,
            Noun::Tag(args) => Err(args.refused()),
        }
    })
}
