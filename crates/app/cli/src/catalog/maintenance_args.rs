//! What `lakeport table maintenance` understands.

use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Map, Value};

/// Configure, run and monitor automatic table maintenance
#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport table maintenance info here/lake/tpch/orders
  lakeport table maintenance set here/lake --type icebergSnapshotManagement --max-age-hours 72
  lakeport table maintenance set here/lake --type compaction --interval 1h
  lakeport table maintenance status here/lake/tpch/orders",
    after_help = "All jobs are disabled by default, because expired snapshots and deleted files cannot be restored.
Warehouse settings apply to the tables that have no settings of their own.
A Delta table has only compaction, which also writes a checkpoint; `lakeport table vacuum` deletes its old files."
)]
pub(crate) struct MaintenanceArgs {
    #[command(subcommand)]
    pub(super) verb: Verb,
}

#[derive(Subcommand)]
pub(super) enum Verb {
    /// Show the job settings in effect, and where each is set
    #[command(
        visible_alias = "get",
        before_help = "Examples:
  lakeport table maintenance info here/lake/tpch/orders
  lakeport table warehouse maintenance info here lake --type icebergSnapshotManagement"
    )]
    #[command(visible_alias = "list")]
    Info(LookArgs),
    /// Enable a job, replacing its settings
    #[command(before_help = "Examples:
  lakeport table maintenance set here/lake/tpch/orders --type icebergSnapshotManagement --max-age-hours 72 --min-snapshots 5
  lakeport table warehouse maintenance set here lake --type icebergUnreferencedFileRemoval --unreferenced-days 3")]
    Set(SetArgs),
    /// Change the given settings of a job and keep the others
    #[command(before_help = "Examples:
  lakeport table maintenance update here/lake/tpch/orders --type icebergSnapshotManagement --status disabled
  lakeport table warehouse maintenance update here lake --type icebergSnapshotManagement --max-age-hours 24")]
    Update(UpdateArgs),
    /// Remove a job's settings: a table then inherits those of its warehouse, and a warehouse those of the server
    #[command(
        visible_alias = "rm",
        before_help = "Examples:
  lakeport table maintenance remove here/lake/tpch/orders --type icebergSnapshotManagement"
    )]
    Remove(OfArgs),
    /// Show the progress of running jobs and the results of the last runs
    ///
    /// For a warehouse or namespace: running, failed and incomplete jobs, newest first.
    #[command(before_help = "Examples:
  lakeport table maintenance status here/lake/tpch/orders
  lakeport table maintenance status here/lake
  lakeport table maintenance status here/lake/tpch --type icebergCompaction")]
    Status(LookArgs),
    /// Run a job on a table now and show its progress; the job need not be enabled
    #[command(before_help = "Examples:
  lakeport table maintenance run here/lake/tpch/orders --type icebergCompaction
  lakeport table maintenance run here/lake/tpch/orders --rewrite-all")]
    Run(RunArgs),
}

/// A maintenance job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Job {
    /// Compact small files and apply deletes, in tables of both formats (short: compaction)
    #[value(name = "icebergCompaction", alias = "compaction")]
    Compaction,
    /// Expire old snapshots
    #[value(name = "icebergSnapshotManagement", alias = "snapshots")]
    Snapshots,
    /// Delete files that no snapshot references
    #[value(name = "icebergUnreferencedFileRemoval", alias = "files")]
    Files,
}

#[derive(Args)]
pub(super) struct LookArgs {
    /// ALIAS/WAREHOUSE/NAMESPACE/TABLE, or ALIAS/WAREHOUSE; for `status` a namespace too
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE/TABLE")]
    pub(super) words: Vec<String>,
    /// Show only this job
    #[arg(long = "type", value_name = "TYPE", value_enum, ignore_case = true)]
    pub(super) job: Option<Job>,
}

#[derive(Args)]
pub(super) struct OfArgs {
    /// ALIAS/WAREHOUSE/NAMESPACE/TABLE, or ALIAS/WAREHOUSE
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE/TABLE")]
    pub(super) words: Vec<String>,
    /// The job
    #[arg(long = "type", value_name = "TYPE", value_enum, ignore_case = true)]
    pub(super) job: Job,
}

#[derive(Args)]
pub(super) struct RunArgs {
    /// The table
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE/TABLE")]
    pub(super) words: Vec<String>,
    /// The job to run (default with --rewrite-all: icebergCompaction)
    #[arg(
        long = "type",
        value_name = "TYPE",
        value_enum,
        ignore_case = true,
        required_unless_present = "rewrite_all"
    )]
    pub(super) job: Option<Job>,
    /// Rewrite every data file with the table's current columns, names and types, and with deletes applied
    #[arg(long)]
    pub(super) rewrite_all: bool,
    /// Truncate nanosecond timestamps to the microseconds of their column, instead of leaving their files alone
    #[arg(long, requires = "rewrite_all")]
    pub(super) truncate_timestamps: bool,
}

#[derive(Args)]
pub(super) struct SetArgs {
    #[command(flatten)]
    pub(super) of: OfArgs,
    #[command(flatten)]
    pub(super) numbers: NumberArgs,
}

#[derive(Args)]
pub(super) struct UpdateArgs {
    #[command(flatten)]
    pub(super) of: OfArgs,
    #[command(flatten)]
    pub(super) numbers: NumberArgs,
    /// Enable or disable the job
    #[arg(long, value_parser = ["enabled", "disabled"])]
    pub(super) status: Option<String>,
}

#[derive(Args, Default)]
pub(super) struct NumberArgs {
    /// Keep snapshots up to this age, such as 3d; a plain number means hours
    #[arg(long, visible_alias = "max-age", value_name = "DURATION", value_parser = hours)]
    max_age_hours: Option<u64>,
    /// Minimum number of snapshots to keep, regardless of age
    #[arg(long, value_name = "N")]
    min_snapshots: Option<u64>,
    /// Mark files that have been unreferenced for this long; a plain number means days
    #[arg(long, value_name = "DURATION", value_parser = days)]
    unreferenced_days: Option<u64>,
    /// Delete marked files after this long; a plain number means days
    #[arg(long, value_name = "DURATION", value_parser = days)]
    noncurrent_days: Option<u64>,
    /// Target size of compacted files
    #[arg(long, value_name = "MB")]
    target_file_size_mb: Option<u64>,
    /// Time between runs, such as 1h; a plain number means minutes
    #[arg(long, value_name = "DURATION", value_parser = minutes)]
    interval: Option<u64>,
}

fn minutes(text: &str) -> Result<u64, String> {
    whole_units(text, 60, "minutes")
}

fn hours(text: &str) -> Result<u64, String> {
    whole_units(text, 3_600, "hours")
}

fn days(text: &str) -> Result<u64, String> {
    whole_units(text, 86_400, "days")
}

/// Reads a duration or a plain number, in the unit that the catalog stores.
fn whole_units(text: &str, unit_secs: u64, units: &str) -> Result<u64, String> {
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    let secs = lakeport_types::parse_duration(text).map_err(|error| error.to_string())?.as_secs();
    if secs.is_multiple_of(unit_secs) {
        Ok(secs / unit_secs)
    } else {
        Err(format!("it must be a whole number of {units}"))
    }
}

impl Job {
    const ALL: [Self; 3] = [Self::Compaction, Self::Snapshots, Self::Files];

    /// As the catalog names it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Compaction => "icebergCompaction",
            Self::Snapshots => "icebergSnapshotManagement",
            Self::Files => "icebergUnreferencedFileRemoval",
        }
    }
}

impl Verb {
    /// The arguments that name the warehouse, namespace or table.
    pub(super) fn words(&self) -> &[String] {
        match self {
            Self::Info(args) | Self::Status(args) => &args.words,
            Self::Set(SetArgs { of, .. })
            | Self::Update(UpdateArgs { of, .. })
            | Self::Remove(of) => &of.words,
            Self::Run(args) => &args.words,
        }
    }
}

impl LookArgs {
    pub(super) fn jobs(&self) -> Vec<&'static str> {
        let jobs = self.job.map_or_else(|| Job::ALL.to_vec(), |job| vec![job]);
        jobs.into_iter().map(Job::name).collect()
    }
}

impl NumberArgs {
    /// Those that were given, as the catalog names them.
    pub(super) fn given(&self) -> Map<String, Value> {
        let numbers = [
            ("maxSnapshotAgeHours", self.max_age_hours),
            ("minSnapshotsToKeep", self.min_snapshots),
            ("unreferencedDays", self.unreferenced_days),
            ("noncurrentDays", self.noncurrent_days),
            ("interval", self.interval),
            ("targetFileSizeMB", self.target_file_size_mb),
        ];
        let given = numbers.into_iter();
        given.filter_map(|(name, number)| Some((name.to_owned(), number?.into()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn numbers_have_the_names_of_the_catalog() {
        let numbers =
            NumberArgs { max_age_hours: Some(72), interval: Some(5), ..NumberArgs::default() };
        let expected = json!({ "maxSnapshotAgeHours": 72, "interval": 5 });
        assert_eq!(Value::Object(numbers.given()), expected);
    }

    #[test]
    fn durations_and_plain_numbers() {
        assert_eq!(["90", "1h30m", "1d"].map(minutes), [Ok(90), Ok(90), Ok(1_440)]);
        assert_eq!((hours("3d"), days("2w")), (Ok(72), Ok(14)));
        assert!(minutes("90s").is_err() && days("36h").is_err() && hours("soon").is_err());
    }

    #[test]
    fn jobs() {
        let jobs = |job| LookArgs { words: Vec::new(), job }.jobs();
        assert_eq!(jobs(None).len(), 3);
        assert_eq!(jobs(Some(Job::Files)), ["icebergUnreferencedFileRemoval"]);
    }
}
