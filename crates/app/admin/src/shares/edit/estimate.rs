//! Tells the owner how many files need a copy, what the copies cost, and what avoids them.

use super::{Edit, Report};
use crate::cluster::rebuild::print_duration;
use crate::shares::terms::Terms;
use crate::shares::view::some_of;
use lakeport_admin_api::TableCheckView;
use lakeport_diagnostics::{Advice, Code, Warning};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Rewrite, TableSource};
use lakeport_settings::SHARING_REWRITE_CACHE;
use lakeport_sharing_pipeline::CopyEstimate;
use lakeport_types::format_size;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long one edit lists files for its estimate.
const ESTIMATING_MAX: Duration = Duration::from_secs(3);
/// The assumed rate of one core, in bytes of source files. It depends on codecs and on how many rows pass.
const BYTES_PER_CORE_SECOND: u64 = 50 << 20;

/// The copies of all tables whose options an edit sets.
#[derive(Default)]
pub(super) struct Copies {
    /// Those that the store will write.
    written: Count,
    /// Those that `--rewrite never` forbids.
    refused: Count,
    /// Names of the tables whose files were not all counted.
    uncounted: Vec<String>,
    spent: Duration,
}

#[derive(Default)]
struct Count {
    /// Names of the tables that need copies.
    tables: Vec<String>,
    estimate: CopyEstimate,
    /// Whether a Delta table has files with deleted rows.
    has_delta_deletes: bool,
    /// Whether an Iceberg table has such files.
    has_iceberg_deletes: bool,
    /// Whether such a table could be served as stored if all its history were shared.
    is_avoided_by_history: bool,
}

impl Edit<'_> {
    /// Counts the files of a table that need a copy for every client.
    pub(super) async fn estimate(&mut self, name: &str, table: &TableSource, terms: &Terms) {
        let options = &terms.options;
        let is_plain = lakeport_table_read::rewrites_files(options);
        let shares_all_history = terms.shares_all_history();
        if shares_all_history && !is_plain {
            return;
        }
        let copies = &mut self.copies;
        let is_refused = Rewrite::of(options) == Rewrite::Never;
        let count = if is_refused { &mut copies.refused } else { &mut copies.written };
        let n_files_before = count.estimate.n_files;
        let n_deleted_before = count.estimate.n_with_deleted_rows;
        let began = Instant::now();
        let left = ESTIMATING_MAX.saturating_sub(copies.spent);
        let validator = &self.admin.sharing.validator;
        let is_counted = !left.is_zero() && {
            let counting =
                validator.estimate_copies(table, options, shares_all_history, &mut count.estimate);
            matches!(timeout(left, counting).await, Ok(Ok(())))
        };
        if !is_counted {
            copies.uncounted.push(name.to_owned());
        }
        copies.spent += began.elapsed();
        if count.estimate.n_files > n_files_before {
            count.tables.push(name.to_owned());
        }
        if count.estimate.n_with_deleted_rows > n_deleted_before {
            count.has_delta_deletes |= table.is_delta();
            count.has_iceberg_deletes |= !table.is_delta();
            count.is_avoided_by_history |= !is_plain;
        }
    }

    /// Reports the copies of the tables in the namespaces and prefixes that the committed edit has set.
    pub(super) async fn estimate_sources(&mut self, report: &mut Report) {
        let sources = self.command.set_sources.iter().filter(|set| set.source.is_some());
        let schemas = Vec::from_iter(sources.map(|set| set.schema.clone()));
        if schemas.is_empty() {
            return;
        }
        // The edit has succeeded, and does not fail for lack of an estimate.
        let Ok(view) = self.admin.control(Freshness::Linearizable).await else {
            return;
        };
        let earlier = std::mem::take(&mut self.copies);
        self.copies.spent = earlier.spent;
        for schema in schemas {
            let tables = view.tables_of_schema(self.id, &schema, None, usize::MAX);
            for table in tables.unwrap_or_default().iter().filter(|table| !table.is_declared()) {
                let name = format!("{schema}.{}", table.name);
                self.estimate(&name, &table.source, &Terms::of_table(table)).await;
            }
        }
        report.notes.extend(self.copies.notes());
        report.warnings.extend(self.copies.warnings(&view));
    }
}

impl Count {
    /// Says how many files need a copy, and how many of them for their deleted rows.
    fn summary(&self) -> String {
        let CopyEstimate { n_files, n_with_deleted_rows, .. } = self.estimate;
        let need = if n_files == 1 { "file needs" } else { "files need" };
        let cause = match n_with_deleted_rows {
            0 => String::new(),
            n if n == n_files => " to withhold deleted rows".to_owned(),
            n => format!(", {n} of them to withhold deleted rows"),
        };
        format!("{}: {n_files} {need} a copy{cause}", some_of(&self.tables))
    }

    /// Says what avoids the copies.
    fn advice(&self) -> String {
        let compactions = [
            (self.has_delta_deletes, "`lakeport table optimize ALIAS/BUCKET/PATH`"),
            (
                self.has_iceberg_deletes,
                "`lakeport table maintenance run ALIAS/WAREHOUSE/NAMESPACE/TABLE --rewrite-all`",
            ),
        ];
        let compactions = compactions.into_iter().filter_map(|(fits, text)| fits.then_some(text));
        let compactions = Vec::from_iter(compactions).join(" or ");
        let mut sentences = Vec::new();
        if !compactions.is_empty() {
            let history = if self.is_avoided_by_history {
                ", or share them and all earlier versions with `--history on --start-version 0`"
            } else {
                ""
            };
            sentences.push(format!(
                "To avoid copies, compact the deleted rows away with {compactions}{history}"
            ));
        }
        let columns = Vec::from_iter(self.estimate.filtered_by.iter().cloned());
        if !columns.is_empty() {
            sentences.push(format!(
                "Partition the data by {}, so that the filter selects whole files",
                some_of(&columns)
            ));
        }
        if sentences.is_empty() {
            return "Share fewer partitions with `--partition-filter` to need fewer".to_owned();
        }
        sentences.join(". ")
    }

    fn cost(&self) -> String {
        let CopyEstimate { n_files, bytes, is_per_recipient, .. } = self.estimate;
        let time = print_duration(Duration::from_secs(bytes.div_ceil(BYTES_PER_CORE_SECOND)));
        let condition = if is_per_recipient {
            ", if they are made together and each row goes to one recipient"
        } else {
            ""
        };
        format!(
            "{}: the copies of {n_files} file{} take an estimated {time} of CPU time, and up to about {} of the rewrite \
             cache{condition}",
            some_of(&self.tables),
            if n_files == 1 { "" } else { "s" },
            format_size(bytes)
        )
    }
}

impl Copies {
    pub(super) fn notes(&self) -> Vec<String> {
        let written = &self.written;
        let mut notes = Vec::new();
        if !written.tables.is_empty() {
            notes.push(format!("{}. {}", written.summary(), written.advice()));
            notes.push(written.cost());
        }
        if !self.uncounted.is_empty() {
            let tables = some_of(&self.uncounted);
            notes.push(format!("{tables}: not all files were examined, and those may need copies"));
        }
        notes
    }

    pub(super) fn warnings(&self, view: &ControlView) -> Vec<Warning> {
        let mut warnings = Vec::new();
        let cache = SHARING_REWRITE_CACHE.get(view);
        if self.written.estimate.bytes > cache {
            warnings.push(Warning::new(Advice::SlowReads, format!(
                "{}: the copies may exceed the rewrite cache of {}, and reads would then make them again and again. \
                 Avoid some of them, or raise the setting {}",
                some_of(&self.written.tables),
                format_size(cache),
                SHARING_REWRITE_CACHE.name()
            )));
        }
        if !self.refused.tables.is_empty() {
            warnings.push(Warning::new(Advice::ClientCannotRead, format!(
                "{}, so `--rewrite never` refuses the queries that list them. Share the table {} to allow copies. {}",
                self.refused.summary(),
                Code::RewriteNeeded.advice(),
                self.refused.advice()
            )));
        }
        warnings
    }

    /// Returns the check of a table, with no reader if `--rewrite never` refuses some of its files to every client.
    pub(super) fn with_refusal(&self, check: &TableCheckView) -> TableCheckView {
        let mut check = check.clone();
        if self.refused.tables.contains(&check.table) {
            check.parquet_clients = false;
            check.delta_clients = false;
            for client in &mut check.clients {
                client.readable = Some(false);
                client.reason = Some("some of its files need a copy".to_owned());
            }
        }
        check
    }
}
