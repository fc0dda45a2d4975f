//! Chooses the statistics by which a recipient's hints may prune a source file before it is copied.
//!
//! **Invariant:** where statistics describe withheld rows too, they prune only files whose copies the hints would prune anyway.

use crate::plan::Plan;
use lakeport_metadata::control::Restrictions;
use lakeport_sharing_policy::Rules;
use lakeport_table_read::delta_schema::LocalTimes;
use lakeport_table_read::{TableSchema, TableSnapshot, rewrites_files};
use std::collections::HashMap;

impl Plan {
    /// The columns of the source that hints are evaluated on. They have the recipient's names, and the physical names of the source.
    pub fn schema_for_hints(
        &self,
        source: &TableSnapshot,
        options: &Rules,
        prunes_before_copy: bool,
    ) -> TableSchema {
        let filters = Restrictions::of(options).filters;
        let projection = &self.projection;
        let hides_rows = rewrites_files(options)
            && (filters.withholds_rows_within_files()
                || (self.iceberg.is_some() && filters.withholds_rows())
                || self.check_partition_filter().is_err()
                || source.may_have_deletion_vectors());
        let mut schema = source.schema.clone();
        let of_copies = self.spec.bound_lengths().collect::<HashMap<_, _>>();
        schema.columns.retain_mut(|column| {
            let is_shared = projection
                .shared
                .iter()
                .any(|at| projection.is_whole(*at) && self.fields[*at].name == column.path[0]);
            let is_retyped = column.type_name == "variant"
                || (column.type_name == "timestamp_ntz" && self.times == LocalTimes::AsUtc);
            column.path[0] = projection.shared_name(&column.path[0]);
            if hides_rows && prunes_before_copy {
                column.subset_prefix = of_copies.get(&column.path[..]).copied().flatten();
            }
            is_shared
                && !is_retyped
                && (!hides_rows || column.is_partition || column.subset_prefix.is_some())
        });
        schema
    }
}
