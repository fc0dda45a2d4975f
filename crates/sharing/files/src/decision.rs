//! Decides for each condition and file whether all rows pass, none, or some (`docs/internals/adr/0038-cost-of-restrictions.md`).
//!
//! **Invariant:** statistics in the log never put a row into a response. Where they or a transform suggest that all rows pass, the
//! file itself has to confirm it, by the bounds and null counts in its footer or else by its values. Likewise a derived
//! partition value takes a file out of a response only if the bounds in its manifest, or else the file, agree with it.

use crate::columns::Columns;
use crate::context::{Context, Found};
use crate::located::Located;
use crate::plan::{Constants, Plan};
use crate::selection::Selection;
use crate::source_file::{Decision, SourceFile};
use crate::tasks::Operation;
use arrow::array::RecordBatch;
use lakeport_sharing_policy::filter::Condition;
use lakeport_sharing_policy::internal;
use lakeport_table_read::low_level::REWRITE_DEADLINE;
use lakeport_table_read::worker::Host;
use lakeport_table_read::{Error, FileRow};
use lakeport_table_write::{DerivedValue, ParquetReader, RowFilter};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LoggedColumns {
    null_count: HashMap<String, Option<IgnoredAny>>,
}

/// Whether all rows with these constant values pass the conditions, or none. `None` if that depends on other columns.
pub(crate) fn decide_by_constants(
    conditions: &[Condition],
    constants: &Constants,
) -> Result<Option<bool>, Error> {
    let mut passes = [true];
    let mut is_decided = true;
    for condition in conditions {
        let mut columns = condition.columns.iter();
        if columns.all(|path| constants[path[0]].is_some()) {
            condition.apply(constants, &mut passes)?;
        } else {
            is_decided = false;
        }
    }
    Ok((is_decided || !passes[0]).then_some(passes[0]))
}

impl Plan {
    /// Whether all rows of a file pass the filters, or none, by its partition alone. `None` if that takes reading it.
    pub fn decide(&self, file: &SourceFile) -> Result<Option<bool>, Error> {
        if self.conditions.is_empty() {
            return Ok(Some(true));
        }
        decide_by_constants(&self.conditions, &self.constants(file)?)
    }

    /// Whether all rows of a file pass by its partition. `None` if its partition or statistics show that none does.
    pub fn all_pass(&self, file: &SourceFile, row: &FileRow<'_>) -> Result<Option<bool>, Error> {
        Ok(match self.decide(file)? {
            Some(passes) => passes.then_some(true),
            None => {
                let mut derived = self.derived_values(file);
                derived.retain(|value| value.is_confirmed);
                let may_pass = |condition: &Condition| {
                    condition.may_be_in_partition(true, &self.fields, &derived)
                };
                (self.pruning.keeps(row) && self.conditions.iter().all(may_pass)).then_some(false)
            }
        })
    }

    fn derived_values(&self, file: &SourceFile) -> Vec<DerivedValue> {
        let iceberg = self.iceberg.as_ref().zip(file.origin.as_ref());
        iceberg.and_then(|(reader, origin)| reader.derived_values(origin)).unwrap_or_default()
    }

    /// Whether a file's derived partition values suggest that no row passes, even if its manifest has no bounds to confirm them.
    pub fn suggests_none(&self, file: &SourceFile) -> bool {
        self.excluding_condition(file).is_some()
    }

    fn excluding_condition(&self, file: &SourceFile) -> Option<&Condition> {
        if self.conditions.is_empty() {
            return None;
        }
        let derived = self.derived_values(file);
        self.conditions.iter().find(|one| !one.may_be_in_partition(true, &self.fields, &derived))
    }

    /// Whether a file's statistics or derived partition values suggest that all its rows pass a condition.
    pub fn suggests_all(
        &self,
        condition: &Condition,
        file: &SourceFile,
        row: &FileRow<'_>,
    ) -> bool {
        !condition.pruning.may_fail(row)
            || !condition.may_be_in_partition(false, &self.fields, &self.derived_values(file))
    }
}

/// Wants the rows that don't pass a condition, in columns without nulls.
struct Failing<'a>(&'a Columns<'a>, &'a Condition);

impl RowFilter for Failing<'_> {
    fn may_pass(&self, lower: RecordBatch, upper: RecordBatch) -> Result<Vec<bool>, Error> {
        let len = lower.num_rows();
        let lower = self.0.of(&lower.into())?;
        let upper = self.0.of(&upper.into())?;
        Ok((0..len).map(|group| self.1.may_be_within(false, [&lower, &upper], group)).collect())
    }

    fn count(&self, rows: RecordBatch) -> Result<usize, Error> {
        Ok(rows.num_rows() - self.0.count(rows)?)
    }
}

/// Finds out whether a file's rows have the derived partition values of the columns that the plan reads.
#[derive(Serialize, Deserialize)]
pub(crate) struct ConfirmPartition;

impl Operation for ConfirmPartition {
    const NAME: &'static str = "partition check";
    type Output = bool;

    fn run(self, source: &Located<'_>, _: &Selection, _: &Host) -> Result<bool, Error> {
        match source.plan.iceberg.as_ref().zip(source.file.origin.as_ref()) {
            Some((reader, origin)) => reader.is_in_partition(&source.files, &source.object, origin),
            None => Ok(false),
        }
    }
}

/// Finds out whether all rows of a file pass the plan's only condition.
#[derive(Serialize, Deserialize)]
pub(crate) struct ConfirmCondition;

impl Operation for ConfirmCondition {
    const NAME: &'static str = "filter check";
    type Output = bool;

    fn run(self, source: &Located<'_>, _: &Selection, _: &Host) -> Result<bool, Error> {
        source.confirms()
    }
}

impl Located<'_> {
    /// Whether it has rows, and all of them pass the plan's only condition. Blocks.
    fn confirms(&self) -> Result<bool, Error> {
        let plan = self.plan;
        let reader = ParquetReader::open(&self.files, &self.object)?;
        let positions =
            self.stored_columns(Some(&reader))?.and_then(|stored| self.positions(&stored));
        let Some((positions, columns)) =
            positions.zip(Columns::of_filters(self, vec![&plan.conditions])?)
        else {
            return Ok(false);
        };
        let has_no_nulls = |root| {
            reader
                .chunks_of(root)
                .all(|chunk| chunk.statistics().and_then(|s| s.null_count_opt()) == Some(0))
        };
        let failing = Failing(&columns, &plan.conditions[0]);
        let mut has_failed = false;
        let may_skip = plan.read.iter().all(|at| positions[*at].is_some_and(has_no_nulls));
        let read = self.read(
            &columns.fields(),
            may_skip.then_some((&columns.fields()[..], &failing as &dyn RowFilter)),
            &mut |_, rows| {
                has_failed = failing.count(rows)? > 0;
                if has_failed { Err(Error::Cancelled) } else { Ok(()) }
            },
        );
        if has_failed {
            Ok(false)
        } else {
            read.map(|()| reader.footer().file_metadata().num_rows() > 0)
        }
    }
}

impl Context {
    /// Whether a file for which [`Plan::all_pass`] has a result has no passing row, by derived partition values that the file
    /// itself confirms. That is checked once for all recipients and days.
    pub async fn is_ruled_out(&self, plan: &Plan, file: &SourceFile) -> Result<bool, Error> {
        let Some(condition) = plan.excluding_condition(file) else {
            return Ok(false);
        };
        let plan = plan.for_file(&self.options, &[condition.id()], Vec::new())?;
        let found = self.find(file).await?;
        let columns: Vec<_> = plan.read.iter().map(|at| plan.fields[*at].id).collect();
        let partition = serde_json::to_vec(&(columns, &file.origin)).map_err(internal)?;
        let name = self.hash(&[b"partition", found.name().as_bytes(), &partition]);
        let confirm = async {
            Box::pin(self.examine(&plan, file, &found, REWRITE_DEADLINE, ConfirmPartition)).await
        };
        self.resources.checks.verdicts.get_or_insert_async(&name, confirm).await
    }

    /// Gives its decision to a file for which [`Plan::all_pass`] has a result, and returns whether all its rows pass.
    pub async fn decide(
        &self,
        plan: &Plan,
        file: &mut SourceFile,
        row: &FileRow<'_>,
    ) -> Result<bool, Error> {
        let constants = plan.constants(file)?;
        let mut decision = Decision::default();
        let mut found = None;
        for condition in &plan.conditions {
            let mut holds = condition.columns.iter().all(|path| constants[path[0]].is_some());
            if !holds && plan.suggests_all(condition, file, row) {
                let found = match &mut found {
                    Some(found) => found,
                    none => none.insert(self.find(file).await?),
                };
                decision.confirmed_by = Some(found.identity);
                holds = self
                    .is_confirmed(
                        plan.for_file(&self.options, &[condition.id()], Vec::new())?,
                        file,
                        found,
                    )
                    .await?;
            }
            decision.undecided.extend((!holds).then(|| condition.id()));
        }
        let logged =
            row.stats().and_then(|stats| serde_json::from_str::<LoggedColumns>(stats).ok());
        decision.has_all_columns = logged.is_some_and(|logged| {
            plan.optional_columns()
                .all(|at| matches!(logged.null_count.get(&plan.fields[at].physical), Some(Some(_))))
        });
        Ok(file.decision.insert(decision).undecided.is_empty())
    }

    async fn is_confirmed(
        &self,
        plan: Arc<Plan>,
        file: &SourceFile,
        found: &Found,
    ) -> Result<bool, Error> {
        let partition =
            serde_json::to_vec(&(&file.partition_values, &file.origin)).map_err(internal)?;
        let fingerprint = plan.fingerprint_with_conditions();
        let name = self.hash(&[fingerprint.as_bytes(), found.name().as_bytes(), &partition]);
        let confirm = async {
            Box::pin(self.examine(&plan, file, found, REWRITE_DEADLINE, ConfirmCondition)).await
        };
        self.resources.checks.verdicts.get_or_insert_async(&name, confirm).await
    }
}
