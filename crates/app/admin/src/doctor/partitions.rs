//! The doctor's check of partitions. It reads manifests, which a recipient's token may not, and names the owner's files.

use lakeport_admin_api::{CheckResult, Finding};
use lakeport_diagnostics::shell_word;
use lakeport_metadata::control::limits::TABLES_PER_SHARE_MAX;
use lakeport_metadata::control::{ControlView, ReadError, Share, TableSource};
use lakeport_table_read::{At, Error, IcebergState, MisplacedFiles, TableReader};
use lakeport_table_store::CatalogTable;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The time for all tables. With that of the other checks, it stays below the five minutes that clients wait.
const TIME_LIMIT: Duration = Duration::from_secs(45);

/// A shared Iceberg table.
pub(super) struct Table {
    /// `SHARE.SCHEMA.TABLE`
    name: String,
    state: IcebergState,
}

/// Returns the Iceberg tables of a share, or those among `wanted`, which are given as `SCHEMA/TABLE`. The other checks
/// report a table that is gone.
pub(super) fn tables(
    view: &ControlView,
    share: &Share,
    wanted: &[String],
) -> Result<Vec<Table>, ReadError> {
    let mut tables = Vec::new();
    for table in view.tables(share.id, None, TABLES_PER_SHARE_MAX as usize)? {
        if super::is_wanted(&table, wanted)
            && let TableSource::Uniform(source) = &table.source
            && let Ok(Some(found)) = CatalogTable::find(view, source)
            && let Ok(state) = found.state(At::Latest)
        {
            let name = format!("{}.{}.{}", share.name, table.schema, table.name);
            tables.push(Table { name, state });
        }
    }
    Ok(tables)
}

/// Returns a finding for each partitioned table.
pub(super) async fn check(reader: &TableReader, tables: &[Table]) -> Vec<Finding> {
    let deadline = Instant::now() + TIME_LIMIT;
    let mut findings = Vec::new();
    for (n_done, table) in tables.iter().enumerate() {
        let Ok(found) = timeout_at(deadline, reader.misplaced_files(&table.state)).await else {
            let n_left = tables.len() - n_done;
            let message = format!("the time limit left {n_left} of the Iceberg tables unchecked");
            let remedy = "check them separately with --table SCHEMA/TABLE".to_owned();
            findings.push(table.finding(CheckResult::Skipped, message, Some(remedy)));
            break;
        };
        findings.extend(found.transpose().map(|found| table.report(found)));
    }
    findings
}

impl Table {
    fn report(&self, found: Result<MisplacedFiles, Error>) -> Finding {
        let MisplacedFiles { n_files, examples, fields } = match found {
            Ok(found) => found,
            Err(error) => {
                let message = format!("its manifests can't be read: {error}");
                return self.finding(CheckResult::Skipped, message, None);
            }
        };
        if n_files == 0 {
            let message = "no file's bounds contradict its partition".to_owned();
            return self.finding(CheckResult::Ok, message, None);
        }
        let files = if n_files == 1 { "file is" } else { "files are" };
        let more = match n_files - examples.len() as u64 {
            0 => String::new(),
            n_more => format!(" and {n_more} more"),
        };
        let message = format!(
            "{n_files} {files} in a wrong partition by '{}', so Iceberg engines that filter on it can miss rows: {}{more}",
            Vec::from_iter(fields).join("', '"),
            examples.join(", ")
        );
        let remedy = format!(
            "partition them again with `lakeport table maintenance run {} --rewrite-all`, and correct their writer; DuckDB \
             needs `SET TimeZone = 'UTC'`",
            shell_word(&format!("ALIAS/{}", self.state.name))
        );
        self.finding(CheckResult::Failed, message, Some(remedy))
    }

    fn finding(&self, result: CheckResult, message: String, remedy: Option<String>) -> Finding {
        Finding {
            check: "partitions".to_owned(),
            subject: self.name.clone(),
            result,
            message,
            remedy,
            diagnostics: Vec::new(),
        }
    }
}
