//! The hashes of a plan that the ids of its copies are made of. Format: `docs/internals/formats/rewrite-cache.md`.

use crate::plan::Plan;
use crate::source_file::SourceFile;
use lakeport_sharing_policy::Rules;
use lakeport_sharing_policy::filter::Condition;
use lakeport_sharing_policy::schema::cache_key;
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::LocalTimes;
use lakeport_table_write::IcebergReader;
use parquet::schema::printer::print_schema;
use serde_json::{Value, json};
use std::collections::HashSet;

impl Plan {
    /// Computes [`Self::fingerprint`]. It is keyed with the key of hash masks, if there is one.
    pub(crate) fn hash_of_form(&self, rules: &Rules) -> blake3::Hash {
        let projection = &self.projection;
        let columns = self.written.iter().map(|&at| {
            json!({
                "source": cache_key(&self.fields[at]),
                "shape": format!("{:?}", projection.shapes[at]),
                "shared": cache_key(&projection.fields[at]),
            })
        });
        let partitions = self.partitions.iter().map(|at| &self.fields[*at].physical);
        let names: HashSet<_> =
            self.written.iter().map(|at| &projection.fields[*at].name).collect();
        let bounds = self.spec.bound_lengths().filter(|(path, _)| names.contains(&path[0]));
        let mut layout = Vec::new();
        if let Some(own) = &self.layout {
            print_schema(&mut layout, own.descriptor.root_schema());
        }
        let form = json!({
            "table": self.table_id(),
            "columns": Vec::from_iter(columns),
            "partitions": Vec::from_iter(partitions),
            "iceberg_layout": String::from_utf8_lossy(&layout),
            "iceberg_fallbacks": self.iceberg.as_ref().map(IcebergReader::fallbacks),
            "bound_lengths": Vec::from_iter(bounds),
            "write_properties": self.spec.properties(),
            "keeps_local_times": self.times == LocalTimes::Kept,
            "is_plain": self.is_plain,
            "is_filtered": self.is_filtered,
            "withholds_surplus": self.withholds_surplus,
            // Entries name versions, which a branch or tag numbers differently.
            "is_reference": rules.head.as_ref().is_some_and(|head| head.is_reference),
        });
        let key = self.mask_key.as_ref().map_or(&[0; 32], |key| key.expose());
        blake3::keyed_hash(key, form.to_string().as_bytes())
    }

    /// Extends the fingerprint by all conditions, with the values of their parameters.
    pub fn fingerprint_with_conditions(&self) -> blake3::Hash {
        self.extend_fingerprint(&self.keys_of(self.conditions.iter()))
    }

    /// Extends the fingerprint by what decides the rows of a file that may have passing ones. A parameter that its partition
    /// satisfies changes no row, so recipients and days share that copy.
    pub(crate) fn fingerprint_of(
        &self,
        file: &SourceFile,
        rules: &Rules,
    ) -> Result<blake3::Hash, Error> {
        // The plan of a file with a decision has only the conditions that the file leaves undecided.
        if file.decision.is_some() {
            return Ok(self.fingerprint_with_conditions());
        }
        let constants = self.constants(file)?;
        let undecided = self
            .conditions
            .iter()
            .filter(|condition| condition.columns.iter().any(|path| constants[path[0]].is_none()));
        Ok(self.extend_fingerprint(&json!({
            "filters": [&rules.partition_filter, &rules.row_filter],
            "undecided": self.keys_of(undecided),
        })))
    }

    /// Describes all that determines which rows pass these conditions.
    fn keys_of<'a>(&self, conditions: impl Iterator<Item = &'a Condition>) -> Value {
        let key_of = |condition: &Condition| {
            let columns = condition.columns.iter().map(|path| cache_key(&self.fields[path[0]]));
            json!([condition.hash.to_hex().as_str(), Vec::from_iter(columns)])
        };
        conditions.map(key_of).collect()
    }

    fn extend_fingerprint(&self, more: &Value) -> blake3::Hash {
        blake3::keyed_hash(self.fingerprint.as_bytes(), more.to_string().as_bytes())
    }
}
