//! The part of a survey that a worker needs to read some of its data files.

use super::mode::RewriteMode;
use super::survey::{Oldest, Survey, SurveyedFile};
use crate::fault::Fault;
use lakeport_iceberg_format::TableMetadata;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{DeleteIndex, NameMapping, key_columns, split_uri};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

#[derive(Serialize, Deserialize)]
pub(super) struct Excerpt {
    table: TableMetadata,
    mode: RewriteMode,
    names: HashMap<i32, String>,
    files: Vec<SurveyedFile>,
}

impl Excerpt {
    /// For the files at these indexes of the survey. The worker numbers them from 0.
    pub(super) fn of(survey: &Survey, wanted: impl IntoIterator<Item = usize>) -> Self {
        Self {
            table: survey.table.without_history(),
            mode: survey.mode,
            names: survey.names.clone(),
            files: wanted.into_iter().map(|at| survey.files[at].clone()).collect(),
        }
    }

    /// Returns a survey with only these files, and with no snapshot and no delete files.
    pub(super) fn into_survey(self) -> Result<Survey, Error> {
        Ok(Survey {
            snapshot_id: 0,
            sequence_number: 0,
            manifests: HashSet::new(),
            files: self.files,
            has_more: false,
            skipped: BTreeMap::new(),
            mode: self.mode,
            deletes: DeleteIndex::default(),
            columns: key_columns(&self.table),
            mapping: NameMapping::of(&self.table)?,
            names: self.names,
            others: Oldest::default(),
            table: Arc::new(self.table),
        })
    }

    /// Identifies the settings of the table that decide how much memory a file needs.
    pub(super) fn variant(&self) -> String {
        let table = &self.table;
        let properties = table.properties().iter();
        let properties = properties.filter(|(name, _)| name.starts_with("write.parquet."));
        let ids = (table.current_schema().id(), table.default_sort_order().id());
        crate::tasks::variant_of(&(ids, properties.collect::<Vec<_>>()))
    }

    /// Attributes the error of a task to one of the files, if that has ended the worker.
    pub(super) fn blame(&self, error: Error) -> Fault {
        Fault::of_task(error, |key| {
            let has_key = |uri: &str| split_uri(uri).is_some_and(|(_, own)| own == key);
            self.files.iter().position(|file| has_key(&file.uri))
        })
    }
}
