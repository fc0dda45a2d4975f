//! The plan of one file's copy: only the conditions that the file leaves undecided, and the columns that it has.
//!
//! The copy is named by that plan alone, so it outlasts midnight, a new column and a change of another condition.

use crate::copies::{FOOTER_DEADLINE, Found};
use crate::internal;
use crate::plan::Plan;
use crate::rewriter::Context;
use crate::rules::Rules;
use crate::source::{Located, SourceFile};
use lakeport_table_read::Error;
use parking_lot::Mutex;
use parquet::schema::types::{SchemaDescriptor, Type};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Most tables need two or three. Further ones are made again for each file.
const KEPT_MAX: usize = 16;

/// The ids of conditions, and the written columns.
type Choice = (Vec<u64>, Vec<usize>);

/// Those that were derived from a plan. A clone has none.
#[derive(Default)]
pub(crate) struct FilePlans(Mutex<HashMap<Choice, Arc<Plan>>>);

impl Clone for FilePlans {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Plan {
    /// The written columns that a copy may lack if its source does, because clients read them as null.
    pub(crate) fn optional_columns(&self) -> impl Iterator<Item = usize> {
        let may_lack = !self.is_self_contained || self.layout.is_some();
        self.written.iter().copied().filter(move |at| {
            may_lack && self.projection.is_whole(*at) && !self.partitions.contains(at)
        })
    }

    /// The same with only some of its conditions and written columns, but with its own fingerprint.
    pub(crate) fn narrowed(&self, conditions: &[u64], written: Vec<usize>) -> Result<Self, Error> {
        let mut plan = self.clone();
        let mut ids = HashSet::new();
        if let Some(layout) = &mut plan.layout {
            let root = layout.descriptor.root_schema();
            let fields =
                root.get_fields().iter().zip(&self.written).filter(|(_, at)| written.contains(at));
            let root = Type::group_type_builder(root.name())
                .with_fields(fields.map(|(field, _)| Arc::clone(field)).collect());
            layout.descriptor = SchemaDescriptor::new(Arc::new(root.build().map_err(internal)?));
        }
        plan.conditions.retain(|condition| conditions.contains(&condition.id()));
        plan.written = written;
        plan.read = plan.read_columns();
        for at in &plan.read {
            plan.fields[*at].walk(&mut |field| ids.extend(field.id));
        }
        if let Some(reader) = &mut plan.iceberg {
            reader.set_ids(ids);
        }
        Ok(plan)
    }

    /// As [`Self::narrowed`], with a fingerprint of just that.
    pub(crate) fn for_file(
        &self,
        rules: &Rules,
        conditions: &[u64],
        written: Vec<usize>,
    ) -> Result<Arc<Self>, Error> {
        let choice = (conditions.to_vec(), written);
        let mut known = self.file_plans.0.lock();
        if let Some(plan) = known.get(&choice) {
            return Ok(Arc::clone(plan));
        }
        let mut plan = self.narrowed(conditions, choice.1.clone())?;
        plan.fingerprint = plan.hash_of_form(rules);
        let plan = Arc::new(plan);
        if known.len() < KEPT_MAX {
            known.insert(choice, Arc::clone(&plan));
        }
        Ok(plan)
    }
}

impl Located<'_> {
    /// The names of the written columns that it lacks. Reads its footer, and blocks.
    fn absent_columns(&self) -> Result<Arc<[String]>, Error> {
        let positions = self
            .stored_columns(None)?
            .and_then(|stored| self.positions(&stored))
            .unwrap_or_default();
        let absent = self.plan.written.iter().filter(|at| positions.get(**at) == Some(&None));
        Ok(absent.map(|at| self.plan.fields[*at].name.clone()).collect())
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
                Box::pin(self.examine(&unfiltered, file, found, FOOTER_DEADLINE, |source| {
                    source.absent_columns()
                }))
                .await
            };
            let names = self.rewriter.absent_columns.get_or_insert_async(&name, read).await?;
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
