//! `lakeport table import`: creates a table from Parquet, CSV and JSON files, or appends them to one.
//!
//! [`inputs`] finds the files, [`schema`] decides the table's columns, and [`prepare`] converts to Parquet whatever does not
//! have exactly those. Other Parquet files are uploaded as they are, except for their footer ([`ids`]).
//!
//! **Invariant:** nothing is uploaded before every file is checked, and one commit makes all rows visible.

mod args;
mod batch;
mod bound;
mod columns;
mod delta;
mod footer;
mod forms;
mod hive;
mod iceberg;
mod ids;
mod inputs;
mod notes;
mod prepare;
mod problem;
mod progress;
mod report;
mod rewrite;
mod schema;
mod source;
mod text;
mod types;
mod upload;
mod words;

pub(crate) use args::ImportArgs;
pub(super) use progress::Progress;
pub(super) use upload::{Content, Upload, element, plain, refusal};

use super::admin::human_bytes;
use super::{ClientError, Context, alias_of};
use clap::ValueEnum;
use lakeport_env::{Randomness, SystemRandom};
use prepare::{Preparation, Prepared};
use problem::counted;
use serde_json::json;
use std::time::Duration;
use types::Types;

/// How often a commit is tried when other writers keep coming first.
const COMMIT_TRIES: u32 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Iceberg,
    Delta,
}

impl Format {
    /// The least number of parts in a table's name.
    fn n_parts(self) -> usize {
        match self {
            Self::Iceberg => 4,
            Self::Delta => 3,
        }
    }
}

/// What was uploaded and committed.
struct Imported {
    n_files: usize,
    n_bytes: u64,
    location: String,
}

pub(crate) async fn run(args: ImportArgs, context: &Context) -> Result<(), ClientError> {
    let (words, n_parts) = (args.words(), args.format.n_parts());
    let is_alias = |name: &str| alias_of(name).is_ok();
    let (inputs, table) = match args.dry_run {
        true => words::split_optional(&words, n_parts, is_alias),
        false => words::split(&words, n_parts, is_alias),
    };
    // Removed with its contents, also when the command is interrupted.
    let scratch = tempfile::tempdir().map_err(|e| ClientError::local("temporary folder", e))?;
    let preparation = Preparation {
        inputs: inputs.to_vec(),
        options: args.text_options(),
        types: Types::parse(&args.types)?,
        uses_partitions: !args.no_partition_columns,
        format: args.format,
        table: None,
        is_dry: args.dry_run,
        scratch: scratch.path().to_owned(),
        out: context.out,
    };
    let name = table.join("/");
    let (prepared, imported) = match (args.format, args.append) {
        (_, false) if args.dry_run => (prepare(preparation).await?, None),
        (_, true) if table.is_empty() => {
            return Err(ClientError::usage(
                "--append needs a table",
                "name the table after the files",
            ));
        }
        (Format::Iceberg, false) => iceberg::create(table, preparation, context).await?,
        (Format::Iceberg, true) => iceberg::append(table, preparation, context).await?,
        (Format::Delta, false) => delta::create(&name, preparation, context).await?,
        (Format::Delta, true) => delta::append(&name, preparation, context).await?,
    };
    let Some(imported) = imported else {
        return report::dry_run(&prepared, context.out);
    };
    let object = json!({
        "location": imported.location,
        "rows": prepared.n_rows,
        "files": imported.n_files,
        "bytes": imported.n_bytes,
        "appended": args.append,
        "schema": report::schema_json(&prepared.columns),
        "warnings": prepared.warnings,
    });
    let (rows, files) = (
        counted(prepared.n_rows, "row"),
        counted(imported.n_files as u64, "file"),
    );
    let size = human_bytes(imported.n_bytes);
    let text = match args.append {
        true => format!("Appended to table '{name}': {rows} in {files}, {size}."),
        false => format!("Table '{name}' made: {rows} in {files}, {size}."),
    };
    context.out.done("TableImported", &object, &text)
}

/// The converted files, and what became of them; nothing after a dry run.
type Outcome = Result<(Prepared, Option<Imported>), ClientError>;

async fn prepare(preparation: Preparation) -> Result<Prepared, ClientError> {
    aside(move || preparation.run()).await
}

/// Waits a random time before the next try of a commit, so that competing writers spread out.
async fn back_off(n_tries: u32) {
    let longest_ms = 20 << n_tries.min(6);
    tokio::time::sleep(Duration::from_millis(SystemRandom.next_u64() % longest_ms)).await;
}

fn refused(status: u16, code: &str, message: String, remedy: &str) -> ClientError {
    ClientError::Refused {
        status,
        code: code.to_owned(),
        message,
        remedy: remedy.to_owned(),
    }
}

fn exists(name: &str) -> ClientError {
    let message = format!("table '{name}' already exists");
    refused(
        409,
        "AlreadyExistsException",
        message,
        "pass --append to add the rows to it, or choose another name",
    )
}

/// A table that `--append` cannot write correctly.
fn unsupported(name: &str, why: &str) -> ClientError {
    let remedy = "import the files into a new table, then copy the rows with an engine (INSERT INTO ... SELECT)";
    refused(
        501,
        "UnsupportedTable",
        format!("cannot append to table '{name}': {why}"),
        remedy,
    )
}

/// An append that certainly was not committed because of other writers.
fn overtaken(name: &str, why: &str) -> ClientError {
    refused(
        409,
        "Changed",
        format!("nothing was appended to table '{name}': {why}"),
        "run the command again",
    )
}

/// Runs long work on its own thread, so that Ctrl-C still ends the command.
pub(super) async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ClientError> + Send + 'static,
) -> Result<T, ClientError> {
    let (done, finished) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        // Nobody waits any more after an interruption.
        let _ = done.send(work());
    });
    let lost = |_| {
        let error = std::io::Error::other("internal error");
        Err(ClientError::local("reading the files", error))
    };
    finished.await.unwrap_or_else(lost)
}
