//! The hashes of a plan that the ids of its copies are made of. Format: `docs/internals/formats/rewrite-cache.md`.

use crate::plan::Plan;
use crate::source_file::SourceFile;
use lakeport_sharing_policy::filter::Condition;
use lakeport_sharing_policy::schema::{CacheKey, cache_key};
use lakeport_sharing_policy::{Rules, internal};
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::LocalTimes;
use lakeport_table_write::IcebergReader;
use parquet::schema::printer::print_schema;
use serde::Serialize;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};

/// The input of a fingerprint, which is hashed as JSON with sorted keys.
#[derive(Serialize)]
struct Form<'a> {
    bound_lengths: Vec<(&'a [String], Option<usize>)>,
    columns: Vec<ColumnForm<'a>>,
    iceberg_fallbacks: Option<String>,
    iceberg_layout: Cow<'a, str>,
    is_filtered: bool,
    is_plain: bool,
    /// Entries name versions, which a branch or tag numbers differently.
    is_reference: bool,
    keeps_local_times: bool,
    partitions: Vec<&'a String>,
    table: &'a str,
    withholds_surplus: bool,
    write_properties: &'a BTreeMap<String, String>,
}

#[derive(Serialize)]
struct ColumnForm<'a> {
    shape: String,
    shared: CacheKey<'a>,
    source: CacheKey<'a>,
}

impl Plan {
    /// Computes [`Self::fingerprint`]. It is keyed with the key of hash masks, if there is one.
    pub(crate) fn hash_of_form(&self, rules: &Rules) -> Result<blake3::Hash, Error> {
        let projection = &self.projection;
        let columns = self.written.iter().map(|&at| ColumnForm {
            shape: format!("{:?}", projection.shapes[at]),
            shared: cache_key(&projection.fields[at]),
            source: cache_key(&self.fields[at]),
        });
        let names: HashSet<_> =
            self.written.iter().map(|at| &projection.fields[*at].name).collect();
        let bounds = self.spec.bound_lengths().filter(|(path, _)| names.contains(&path[0]));
        let mut layout = Vec::new();
        if let Some(own) = &self.layout {
            print_schema(&mut layout, own.descriptor.root_schema());
        }
        let form = Form {
            bound_lengths: bounds.collect(),
            columns: columns.collect(),
            iceberg_fallbacks: self.iceberg.as_ref().map(IcebergReader::fallbacks),
            iceberg_layout: String::from_utf8_lossy(&layout),
            is_filtered: self.is_filtered,
            is_plain: self.is_plain,
            is_reference: rules.head.as_ref().is_some_and(|head| head.is_reference),
            keeps_local_times: self.times == LocalTimes::Kept,
            partitions: self.partitions.iter().map(|at| &self.fields[*at].physical).collect(),
            table: self.table_id(),
            withholds_surplus: self.withholds_surplus,
            write_properties: self.spec.properties(),
        };
        let key = self.mask_key.as_ref().map_or(&[0; 32], |key| key.expose());
        Ok(blake3::keyed_hash(key, &serde_json::to_vec(&form).map_err(internal)?))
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
