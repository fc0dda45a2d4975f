//! The plan of one file's copy: only the conditions that the file leaves undecided, and the columns that it has.
//!
//! The copy is named by that plan alone, so it outlasts midnight, a new column and a change of another condition.

use crate::context::{Context, FOOTER_DEADLINE, Found};
use crate::located::Located;
use crate::plan::Plan;
use crate::selection::Selection;
use crate::source_file::SourceFile;
use crate::tasks::Operation;
use lakeport_table_read::Error;
use lakeport_table_read::worker::Host;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::sync::Arc;

/// Finds in a footer the names of the written columns that the file lacks.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindAbsentColumns;

impl Operation for FindAbsentColumns {
    const NAME: &'static str = "column check";
    type Output = Arc<[String]>;

    fn run(self, source: &Located<'_>, _: &Selection, _: &Host) -> Result<Arc<[String]>, Error> {
        let plan = source.plan;
        let positions = source
            .stored_columns(None)?
            .and_then(|stored| source.positions(&stored))
            .unwrap_or_default();
        let absent = plan.written.iter().filter(|at| positions.get(**at) == Some(&None));
        Ok(absent.map(|at| plan.fields[*at].name.clone()).collect())
    }
}

impl Context {
    pub(crate) async fn file_plan(
        &self,
        plan: &Arc<Plan>,
        file: &SourceFile,
        found: &Found,
    ) -> Result<Arc<Plan>, Error> {
        let (Some(decision), mut written) = (&file.decision, plan.written.clone()) else {
            return Ok(Arc::clone(plan));
        };
        if !decision.has_all_columns && !file.is_change_data {
            // Without the filters' columns, whose defaults would count too.
            let unfiltered = plan.for_file(&self.options, &[], written.clone())?;
            let name = self.hash(&[unfiltered.fingerprint.as_bytes(), found.name().as_bytes()]);
            let read = async {
                Box::pin(self.examine(&unfiltered, file, found, FOOTER_DEADLINE, FindAbsentColumns))
                    .await
            };
            let names =
                self.resources.checks.absent_columns.get_or_insert_async(&name, read).await?;
            let absent: HashSet<_> = plan
                .optional_columns()
                .filter(|at| names.contains(&plan.fields[*at].name))
                .collect();
            // A file needs a column to have rows.
            written.retain(|at| !absent.contains(at) || absent.len() == plan.written.len());
        }
        plan.for_file(&self.options, &decision.undecided, written)
    }
}
