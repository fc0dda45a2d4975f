//! Collects the description and the masks that a person may be told of a restricted table.

use super::Previews;
use crate::open::open_source;
use futures::future::BoxFuture;
use lakeport_sharing_history::ResolvedTable;
use lakeport_sharing_policy::filter::name_of;
use lakeport_sharing_policy::projection::{WithheldNames, is_within, leaves};
use lakeport_table_read::{At, Error};
use serde::Serialize;

#[derive(Debug)]
pub struct TableNotes {
    /// The table's description, unless it names a withheld column.
    pub description: Option<String>,
    /// The masks of shared columns.
    pub masks: Vec<MaskedField>,
}

#[derive(Debug, Serialize)]
pub struct MaskedField {
    /// The top-level column.
    column: String,
    /// The dotted name of what is masked of it.
    field: String,
    mask: String,
}

impl Previews {
    /// Returns the notes of a version that the recipient may read.
    pub fn notes<'a>(
        &'a self,
        table: &'a ResolvedTable,
        version: u64,
    ) -> BoxFuture<'a, Result<TableNotes, Error>> {
        Box::pin(async move {
            let (context, snapshot) = open_source(
                &self.versions,
                &self.resources,
                &table.source,
                &table.rules,
                At::Version(version),
            )
            .await?;
            let plan = context.plan(&snapshot).await?;
            let projection = &plan.projection;
            let shared = leaves(&projection.shared_fields());
            let withheld = WithheldNames::new(&plan.fields, projection);
            let description = snapshot.metadata.description.clone();
            let description = description.filter(|text| !withheld.occur_in(text));
            let masks = table.options.masks.iter().filter_map(|(name, mask)| {
                let path = projection.hidden.get(name)?.as_ref()?;
                let column = projection.fields[path[0]].name.clone();
                let field =
                    name_of(&plan.fields, path).replacen(&plan.fields[path[0]].name, &column, 1);
                let is_shared = projection.shared.contains(&path[0])
                    && shared.iter().any(|leaf| is_within(&leaf.1, &field));
                is_shared.then(|| MaskedField { column, field, mask: mask.clone() })
            });
            Ok(TableNotes { description, masks: masks.collect() })
        })
    }
}
