//! Lists files in the table's own schema: as they are stored, or trimmed.

use super::Mapping;
use crate::context::{FOOTER_DEADLINE, Found};
use crate::flaws::Flaws;
use crate::footer_checks::{FindLocalTimes, FindTrim};
use crate::job::Job;
use crate::mapped::{Basis, Draft};
use crate::plan::Plan;
use crate::screen::{Findings, has_only_local_times};
use crate::source_file::SourceFile;
use lakeport_sharing_policy::internal;
use lakeport_table_read::delta_schema::{Field, Kind};
use lakeport_table_read::low_level::{VectorContent, ViewFile, ViewVector};
use lakeport_table_read::matching::position;
use lakeport_table_read::{
    DeletionVector, Dropped, Error, FileAction, FileBatch, FileRow, StoreError,
};
use lakeport_table_write::{FileStats, Trim};
use std::sync::Arc;

/// Files that are read to choose a response format, which a client waits for before its query.
const SAMPLED_MAX: usize = 64;

pub(super) const HAS_DELETED_ROWS: &str = "it holds deleted rows";

/// The path in statistics of the leaf with this field id.
fn path_by_id(fields: &[Field], id: i32) -> Option<Vec<String>> {
    fields.iter().find_map(|field| {
        let inner = match &field.kind {
            Kind::Struct(inner) => path_by_id(inner, id)?,
            Kind::Primitive(_) if field.id == Some(id) => Vec::new(),
            _ => return None,
        };
        Some([vec![field.mapping_name().unwrap_or(&field.physical).to_owned()], inner].concat())
    })
}

/// The path in statistics of the leaf that has these names in a file of a Delta table.
fn path_by_names(fields: &[Field], names: &[String]) -> Option<Vec<String>> {
    let (name, rest) = names.split_first()?;
    let field = &fields[position(fields.iter().map(|field| field.physical.as_str()), name)?];
    let inner = match &field.kind {
        Kind::Struct(inner) => path_by_names(inner, rest)?,
        Kind::Primitive(_) if rest.is_empty() => Vec::new(),
        _ => return None,
    };
    Some([vec![field.physical.clone()], inner].concat())
}

impl Mapping {
    /// Whether recipients get all these files of a batch just as the table lists them. It looks at no file.
    pub fn are_stored(
        &self,
        version: u64,
        action: Option<FileAction>,
        batch: &FileBatch,
        rows: &[usize],
    ) -> bool {
        let plan = self.plan_of(version);
        let mut screening = plan.screen.start();
        self.keeps_table()
            && !(action.is_some() && self.erased.covers_changes(version))
            && rows.iter().map(|at| batch.row(*at)).all(|row| {
                let loses_rows = self.applies_vectors
                    && (row.deletion_vector().is_some()
                        || self.is_pair(version, action, row.path()));
                !loses_rows && self.is_cleared(plan, &row, screening.findings(&row))
            })
    }

    /// Whether a file's columns need no change, by its metadata or by an earlier look at it.
    fn is_cleared(&self, plan: &Plan, row: &FileRow<'_>, findings: Findings) -> bool {
        let verdicts = &self.context.resources.checks.verdicts;
        findings.are_none()
            || (findings.dropped != Dropped::Some
                && verdicts.get(&plan.screen.name_of(row)) == Some(true))
    }

    /// Makes `mapped` describe the stored file, or the trimmed one. Returns `false` if no row is left.
    pub(super) async fn list_stored(
        &self,
        plan: &Arc<Plan>,
        mut file: SourceFile,
        all_pass: bool,
        row: &FileRow<'_>,
        mapped: &mut Draft,
    ) -> Result<bool, Error> {
        if !self.applies_vectors {
            // A copy has its rows in the same positions, so it takes the same vector.
            file.deleted = None;
            mapped.file.vector = row.deletion_vector().map(|own| self.vector(own)).transpose()?;
        } else if file.deleted.is_some() && row.n_rows() == Some(0) {
            return Ok(false);
        }
        if !all_pass && Box::pin(self.context.is_ruled_out(plan, &file)).await? {
            mapped.basis = Basis::Source;
            return Ok(false);
        }
        let findings = if file.is_substitute() {
            plan.screen.doubts()
        } else {
            plan.screen.start().findings(row)
        };
        let loses_rows = file.deleted.is_some() || file.only.is_some() || !all_pass;
        if !loses_rows && !plan.withholds_surplus && self.is_cleared(plan, row, findings) {
            return self.list_unchanged(&file, row, mapped);
        }
        let may_withhold = loses_rows || findings.dropped != Dropped::None;
        let found = match self.context.find(&file).await {
            // Streams list removed files that a vacuum has deleted.
            Err(Error::Store(StoreError::NotFound { .. })) if !may_withhold => {
                mapped.basis = Basis::Transient;
                return self.list_unchanged(&file, row, mapped);
            }
            found => found?,
        };
        mapped.basis = Basis::Source;
        let trim = self.trim(plan, &file, findings, &found).await?;
        let cause = if !all_pass {
            Some("a filter withholds some of its rows")
        } else if loses_rows {
            Some(HAS_DELETED_ROWS)
        } else if trim.converts_times {
            Some("this client would misread its dates or timestamps")
        } else if self.context.has_surplus(plan, &file, &found).await? {
            Some("it holds values of rows that are not shared")
        } else {
            None
        };
        // A dropped column may be only in a file's path or statistics.
        if cause.is_none() && trim == Trim::default() && findings.dropped != Dropped::Some {
            self.context.resources.checks.verdicts.insert(plan.screen.name_of(row), true);
            return self.list_unchanged(&file, row, mapped);
        }
        file.trim = Some(trim);
        file.is_split = !all_pass;
        let job = Job::of_object(&self.context, plan, file, found).await?;
        let to_splice = cause.is_none().then_some("");
        let cause = cause.unwrap_or("its columns can't be spliced");
        let has_rows = Box::pin(self.list_generated(&job, to_splice, cause, mapped)).await?;
        if has_rows && !self.context.options.needs.is_iceberg {
            mapped.file.stats =
                delta_stats(plan, &mapped.file.stats, mapped.file.vector.is_some())?;
        }
        Ok(has_rows)
    }

    /// A file's own vector, without the vectors of other files that share an object with it.
    fn vector(&self, vector: DeletionVector<'_>) -> Result<ViewVector, Error> {
        let content = match self.context.table.own_record(&vector)? {
            Some(location) => VectorContent::Virtual(location.to_string()),
            None => VectorContent::Inline(vector.path_or_inline.to_owned()),
        };
        Ok(ViewVector {
            content,
            size: vector.size_in_bytes.max(0).unsigned_abs().into(),
            cardinality: vector.cardinality.max(0).unsigned_abs(),
        })
    }

    /// Finds out how a file's columns must change. It reads only what the findings leave open.
    async fn trim(
        &self,
        plan: &Arc<Plan>,
        file: &SourceFile,
        findings: Findings,
        found: &Found,
    ) -> Result<Trim, Error> {
        let context = &self.context;
        let mut trim = Trim::default();
        if findings.dropped != Dropped::None || findings.may_lack_columns {
            let name = context.hash(&[&plan.screen.key, found.name().as_bytes()]);
            let read = async {
                let find = FindTrim::of(&plan.screen);
                Box::pin(context.examine(plan, file, found, FOOTER_DEADLINE, find))
                    .await
                    .map(Arc::new)
            };
            let known = context.resources.checks.trims.get_or_insert_async(&name, read).await?;
            trim = Trim::clone(&known);
        }
        trim.converts_times = findings.doubts_times && self.is_misread(plan, file, found).await?;
        if trim.converts_times && plan.fields.iter().any(has_only_local_times) {
            let find = context.examine(plan, file, found, FOOTER_DEADLINE, FindLocalTimes);
            trim.local_times = Box::pin(find).await?;
        }
        Ok(trim)
    }

    /// Whether the client would misread a date or a timestamp in a stored file.
    pub(super) async fn is_misread(
        &self,
        plan: &Plan,
        file: &SourceFile,
        found: &Found,
    ) -> Result<bool, Error> {
        let flaws = Flaws::misread_by(&self.context.options.needs);
        match self.context.has_flaws(flaws, plan, file, found).await {
            // The client reports a damaged file itself.
            Err(Error::InvalidMetadata { .. }) => Ok(false),
            checked => checked,
        }
    }

    /// Whether the client gets converted timestamps for one of the first files whose statistics leave that open.
    pub async fn converts_timestamps(&self) -> Result<bool, Error> {
        let plan = &self.head;
        if plan.screen.times.is_empty() || !self.source.schema.has_type("timestamp") {
            return Ok(false);
        }
        let name = self.context.hash(&[&plan.screen.key, &self.source.listing_id("timestamps")]);
        let look = async {
            let mut doubtful = Vec::new();
            let mut files = self.context.reader.files(&self.source).await?;
            while doubtful.len() < SAMPLED_MAX
                && let Some(batch) = files.next().await.transpose()?
            {
                let rows = batch.rows().filter(|row| !plan.screen.times.are_safe(row.stats()));
                let room = SAMPLED_MAX - doubtful.len();
                doubtful.extend(rows.take(room).map(|row| SourceFile::of(&row, None)));
            }
            drop(files);
            for file in doubtful {
                // A query reports what is wrong with a file.
                let Ok(found) = self.context.find(&file).await else {
                    continue;
                };
                match self.is_misread(plan, &file, &found).await {
                    Ok(false) | Err(Error::Undecodable { .. }) => {}
                    other => return other,
                }
            }
            Ok(false)
        };
        self.context.resources.checks.verdicts.get_or_insert_async(&name, Box::pin(look)).await
    }

    /// Refuses a whole snapshot at once if the owner forbids copies, and a file needs one for its deleted rows.
    pub async fn check_copies(&self) -> Result<(), Error> {
        let is_whole = self.head.conditions.is_empty();
        if !(self.context.options.forbids_copies() && self.applies_vectors && is_whole) {
            return Ok(());
        }
        let mut files = self.context.reader.files(&self.source).await?;
        while let Some(batch) = files.next().await.transpose()? {
            if batch.rows().any(|row| row.deletion_vector().is_some() && row.n_rows() != Some(0)) {
                return Err(Error::CopyRefused { cause: HAS_DELETED_ROWS });
            }
        }
        Ok(())
    }

    /// Makes `mapped` describe the table's own file.
    pub(super) fn list_unchanged(
        &self,
        file: &SourceFile,
        row: &FileRow<'_>,
        mapped: &mut Draft,
    ) -> Result<bool, Error> {
        file.locate(&self.context.table)?;
        let ViewFile { path, size, stats, .. } = &mut mapped.file;
        path.clone_from(&file.path);
        *size = row.size();
        row.stats().unwrap_or_default().clone_into(stats);
        Ok(true)
    }
}

/// Gives the statistics of a trimmed file the names of a plan's columns.
fn delta_stats(plan: &Plan, of_file: &str, has_vector: bool) -> Result<String, Error> {
    let stats = FileStats::from_json(of_file);
    let stats = stats.ok_or_else(|| internal("the statistics of a trimmed file can't be read"))?;
    if has_vector {
        // Its bounds would pass for those of the remaining rows.
        return Ok(serde_json::json!({ "numRecords": stats.n_rows }).to_string());
    }
    let dropped = plan.screen.dropped.as_ref();
    Ok(stats.into_delta(|names, id| {
        let id = id.or_else(|| dropped?.columns.mapped_id(names));
        match id.filter(|_| plan.fields.iter().any(|field| field.id.is_some())) {
            Some(id) => path_by_id(&plan.fields, id),
            None if plan.iceberg.is_none() => path_by_names(&plan.fields, names),
            None => None,
        }
    }))
}
