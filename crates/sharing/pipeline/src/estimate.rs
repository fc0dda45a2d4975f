//! Estimates the copies that a table's options need, from its list of files alone.

use crate::open::open_source;
use crate::validator::Validator;
use futures::future::BoxFuture;
use lakeport_metadata::control::{TableOptions, TableSource};
use lakeport_sharing_files::{Plan, SourceFile};
use lakeport_sharing_policy::filter::Condition;
use lakeport_sharing_policy::{Rules, filter};
use lakeport_table_read::{At, Error, Pruning, needs_view, rewrites_files};
use std::collections::BTreeSet;

/// The source files that a Delta Sharing client with every feature gets as copies.
#[derive(Clone, Debug, Default)]
pub struct CopyEstimate {
    pub n_files: u64,
    pub bytes: u64,
    /// Those of the files that hold deleted rows.
    pub n_with_deleted_rows: u64,
    /// Whether recipients get different copies of a file.
    pub is_per_recipient: bool,
    /// The columns of filters that the files' partitions don't decide.
    pub filtered_by: BTreeSet<String>,
}

impl Validator {
    /// Adds the files of a table's latest version to `estimate`. If it is cancelled, that has those so far.
    pub fn estimate_copies<'a>(
        &'a self,
        source: &'a TableSource,
        options: &'a TableOptions,
        shares_all_history: bool,
        estimate: &'a mut CopyEstimate,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if shares_all_history && !needs_view(options) {
                return Ok(());
            }
            let rules = Rules::of_owner(&self.resources.cache.gateway, options)?;
            let (_, snapshot) =
                open_source(&self.versions, &self.resources, source, &rules, At::Latest).await?;
            if !needs_view(options) && !snapshot.may_have_deletion_vectors() {
                return Ok(());
            }
            let mut plan = Plan::unbound(&snapshot, &rules)?;
            // Without a recipient its parameters have no values, and would rule out every file.
            let conditions = plan.conditions.clone();
            plan.conditions.retain(|condition| !condition.arguments.iter().any(Vec::is_empty));
            let predicates = plan.conditions.iter().map(|condition| condition.predicate.clone());
            plan.pruning = Pruning::of_predicates(&snapshot.schema, predicates);
            let is_plain = rewrites_files(options);
            let applies_vectors = is_plain || !shares_all_history;
            let copies_all = is_plain && plan.rewrites_all && !plan.only_drops_columns(options);
            let mut files = self.resources.reader.files(&snapshot).await?;
            while let Some(batch) = files.next().await.transpose()? {
                for row in batch.rows() {
                    let file = SourceFile::of(&row, None);
                    let has_deleted_rows = applies_vectors && file.deleted.is_some();
                    if plan.all_pass(&file, &row)?.is_none()
                        || plan.suggests_none(&file)
                        || (has_deleted_rows && row.n_rows() == Some(0))
                    {
                        continue;
                    }
                    let constants = plan.constants(&file)?;
                    let mut is_copied = copies_all || has_deleted_rows;
                    let is_open = |c: &&Condition| {
                        c.arguments.iter().any(Vec::is_empty) || !plan.suggests_all(c, &file, &row)
                    };
                    for condition in conditions.iter().filter(is_open) {
                        for path in
                            condition.columns.iter().filter(|path| constants[path[0]].is_none())
                        {
                            is_copied = true;
                            estimate.is_per_recipient |=
                                condition.arguments.iter().any(Vec::is_empty);
                            estimate.filtered_by.insert(filter::name_of(&plan.fields, path));
                        }
                    }
                    if is_copied {
                        estimate.n_files += 1;
                        estimate.n_with_deleted_rows += u64::from(has_deleted_rows);
                        estimate.bytes = estimate.bytes.saturating_add(row.size());
                    }
                }
                tokio::task::yield_now().await;
            }
            Ok(())
        })
    }
}
