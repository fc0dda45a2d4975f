//! Creates a table from Parquet, CSV and JSON files, or appends them to one, or replaces its rows with theirs.
//! The same commits correct a table (`correction`).
//!
//! `inputs` finds the files, `schema` decides the table's columns, and `prepare` converts to Parquet whatever does not
//! have exactly those, or does not meet the table's [`WriteSpec`]. Other Parquet files are uploaded as they are, except for their footer (`ids`).
//!
//! The crate has no HTTP client and prints nothing: callers provide the store, the catalog, the clock and the output.
//!
//! **Invariant:** nothing is uploaded before every file is checked and every question is answered (`notes`), and one commit makes all rows visible.

mod ahead;
mod batch;
mod clients;
mod columns;
mod correction;
mod delta;
mod error;
mod exact;
mod footer;
mod forms;
mod hive;
mod iceberg;
mod ids;
mod inputs;
mod int96;
mod notes;
mod objects;
mod partition_by;
mod prepare;
mod problem;
mod rewrite;
mod schema;
mod source;
mod summary;
mod text;
mod time_types;
mod types;

pub use clients::{CatalogClient, Phase, Progress, Reporter};
pub use correction::{Descriptions, Effects, check_version};
pub use delta::DeltaRemoval;
pub use error::{ImportError, RequestError};
pub use iceberg::iceberg_version;
#[doc(hidden)]
pub use inputs::is_pattern;
pub use lakeport_table_read::Content;
pub use objects::ObjectInput;
pub use problem::{Answer, printable};
pub use summary::{Imported, SchemaColumn, Summary};
pub use text::temporal::parse_format as parse_date_format;
pub use text::{Choices, DecimalMark, Escape, Hidden, TextOptions};

use futures::future::LocalBoxFuture;
use lakeport_env::{Clock, Randomness, SystemRandom};
use lakeport_table_read::{TableRef, TableStore};
use lakeport_table_write::WriteSpec;
use partition_by::PartitionBy;
use prepare::{Preparation, Prepared};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use types::Types;
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Iceberg,
    Delta,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// It is created, and must not exist.
    #[default]
    Create,
    /// It exists, and gets more rows.
    Append,
    /// Its rows are replaced. It is created if it does not exist.
    Overwrite,
    /// Its columns get the given types. This mode and the following ones take no files.
    Convert,
    /// It gets the given descriptions.
    Describe,
    /// It gets back the rows and columns from before its last commit, which must be an import or a conversion.
    Undo,
}

#[derive(Debug, Default)]
pub struct ImportOptions {
    /// Files, folders and patterns; `-` is standard input.
    pub inputs: Vec<String>,
    /// Those of the inputs that are in a store.
    pub objects: Vec<ObjectInput>,
    /// How CSV and JSON files are read.
    pub text: TextOptions,
    /// Column types that replace the inferred ones or the table's, each as `COLUMN=TYPE`.
    pub types: Vec<String>,
    /// Whether folders named `KEY=VALUE` become columns.
    pub uses_partitions: bool,
    /// The partition fields, each a column or `TRANSFORM(COLUMN)`. An existing table must have the same.
    pub partition_by: Vec<String>,
    pub mode: Mode,
    pub descriptions: Descriptions,
    /// The version that an existing table must have: see [`check_version`].
    pub if_version: Option<String>,
    /// Whether an existing table gets the columns and nested fields that only the files have.
    pub adds_columns: bool,
    /// Whether files without rows may replace the rows of a table.
    pub may_empty: bool,
    /// Whether the files are only checked and previewed.
    pub is_dry_run: bool,
    /// An empty folder for converted files. The caller removes it.
    pub scratch: PathBuf,
}

/// An import whose options are valid.
pub struct Import {
    preparation: Preparation,
    clock: Arc<dyn Clock>,
}

/// Table properties.
type Properties = BTreeMap<String, String>;
type Outcome = Result<Summary, ImportError>;

impl Import {
    /// Nothing is read yet.
    pub fn new(
        options: ImportOptions,
        clock: Arc<dyn Clock>,
        reporter: Arc<dyn Reporter>,
    ) -> Result<Self, ImportError> {
        let preparation = Preparation {
            inputs: options.inputs,
            objects: options.objects,
            downloaded: Vec::new(),
            partition_by: PartitionBy::parse(&options.partition_by)?,
            mode: options.mode,
            descriptions: options.descriptions,
            if_version: options.if_version,
            effects: Effects::default(),
            stored: None,
            adds_columns: options.adds_columns,
            may_empty: options.may_empty,
            properties: Properties::new(),
            spec_for: None,
            options: options.text,
            types: Types::parse(&options.types)?,
            uses_partitions: options.uses_partitions,
            format: Format::Iceberg,
            table: None,
            spec: WriteSpec::default(),
            is_dry: options.is_dry_run,
            scratch: options.scratch,
            reporter,
        };
        Ok(Self { preparation, clock })
    }

    /// Checks the files for a new table of this format, and writes nothing.
    pub fn preview(mut self, format: Format) -> LocalBoxFuture<'static, Outcome> {
        self.preparation.format = format;
        self.preparation.types.fit(format);
        self.preparation.is_dry = true;
        Box::pin(async { Ok(prepare(self.preparation).await?.summary(None)) })
    }

    /// Imports into a Delta table. Messages call it `name`.
    pub fn into_delta<'a>(
        mut self,
        name: &'a str,
        table: &'a TableRef,
        store: Arc<dyn TableStore>,
    ) -> LocalBoxFuture<'a, Outcome> {
        self.preparation.format = Format::Delta;
        let table = delta::Table { name, folder: table, store, clock: self.clock };
        match self.preparation.mode {
            Mode::Create => Box::pin(table.create(self.preparation)),
            _ => Box::pin(table.update(self.preparation)),
        }
    }

    /// Imports into an Iceberg table. Messages call it `name`.
    pub fn into_iceberg<'a>(
        mut self,
        name: &'a str,
        catalog: &'a dyn CatalogClient,
        store: Arc<dyn TableStore>,
    ) -> LocalBoxFuture<'a, Outcome> {
        self.preparation.types.fit(Format::Iceberg);
        let table = iceberg::Table { name, catalog, store, clock: self.clock };
        match self.preparation.mode {
            Mode::Create => Box::pin(table.create(self.preparation)),
            _ => Box::pin(table.update(self.preparation)),
        }
    }
}

async fn prepare(mut preparation: Preparation) -> Result<Prepared, ImportError> {
    for input in &preparation.objects {
        let download = input.download(&preparation.scratch, &*preparation.reporter);
        preparation.downloaded.push(Box::pin(download).await?);
    }
    aside(move || preparation.run()).await
}

fn new_id() -> Uuid {
    Uuid::from_bytes(SystemRandom.uuid_bytes())
}

/// Runs long work on its own thread, so that the caller can stop waiting for it.
async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ImportError> + Send + 'static,
) -> Result<T, ImportError> {
    let (done, finished) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        // Nobody waits any more after an interruption.
        let _ = done.send(work());
    });
    let lost = |_| {
        let error = std::io::Error::other("internal error");
        Err(ImportError::local("reading the files", error))
    };
    finished.await.unwrap_or_else(lost)
}
