use crate::error::Error;
use crate::json::{Json, Object};
use crate::limits::SPEC_FIELDS_MAX;
use crate::schema::ColumnIndex;
use crate::transform;
use std::collections::HashSet;
use std::sync::Arc;

/// Partition field ids start here, to keep clear of the field ids of manifests.
pub(crate) const PARTITION_ID_FIRST: i32 = 1000;

/// A partition spec, current or earlier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionSpec {
    id: i32,
    fields: Vec<PartitionField>,
    json: Arc<Object>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionField {
    /// Its partition field id.
    pub id: i32,
    /// The field ids of its source columns.
    pub source_ids: Vec<i32>,
    pub name: Box<str>,
    /// Its transform: `identity`, `day`, `bucket[16]`, or an unknown one.
    pub transform: Box<str>,
}

impl PartitionSpec {
    /// Reads a spec whose fields all have ids.
    pub(crate) fn read(json: Object) -> Result<Self, Error> {
        json.need::<&[Json]>("fields")?;
        let fields = json.list("fields", SPEC_FIELDS_MAX, read_field)?;
        let mut seen = HashSet::new();
        if let Some(twice) = fields.iter().find(|f: &&PartitionField| !seen.insert(f.id)) {
            let reason = format!("duplicate partition field id {}", twice.id);
            return Err(Error::invalid("fields", reason));
        }
        Ok(Self { id: json.need("spec-id")?, fields, json: Arc::new(json) })
    }

    pub(crate) fn unpartitioned() -> Self {
        let json = [("spec-id", Json::int(0)), ("fields", Json::Array(Vec::new()))];
        Self { id: 0, fields: Vec::new(), json: Arc::new(json.into()) }
    }

    /// Its id, unique in its table.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// Its fields, in the order of partition tuples.
    pub fn fields(&self) -> &[PartitionField] {
        &self.fields
    }

    /// The spec as it is stored.
    pub fn json(&self) -> &Object {
        &self.json
    }

    pub(crate) fn field_id_max(&self) -> i32 {
        let ids = self.fields.iter().map(|f| f.id);
        ids.max().unwrap_or(PARTITION_ID_FIRST - 1)
    }

    /// Whether both specs are equivalent, apart from their ids.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let alike =
            |(a, b): (&PartitionField, &PartitionField)| a.is_equivalent(b) && a.name == b.name;
        self.fields.len() == other.fields.len() && self.fields.iter().zip(&other.fields).all(alike)
    }

    /// Checks that new files can be written with this spec. This includes
    /// [`Self::check_historical`].
    pub(crate) fn check(&self, columns: &ColumnIndex<'_>) -> Result<(), String> {
        for field in &self.fields {
            transform::check(&field.transform, &field.source_ids, columns)
                .map_err(|reason| format!("partition field {:?}: {reason}", field.name))?;
        }
        self.check_historical(columns)
    }

    /// Checks what must hold even for a spec that no new file uses. Java, up to 1.10 at least, does not load a table
    /// where a partition field has the name of a column other than its source, or where a transform does not accept its
    /// source type.
    pub(crate) fn check_historical(&self, columns: &ColumnIndex<'_>) -> Result<(), String> {
        let mut names = HashSet::new();
        for field in &self.fields {
            let sources = &field.source_ids;
            let is_of_other = |id| !sources.contains(&id);
            let checked = if field.name.is_empty() || !names.insert(&field.name) {
                Err("the name is empty or a duplicate".to_owned())
            } else if columns.id_of(&field.name).is_some_and(is_of_other) {
                Err("another column has this name".to_owned())
            } else {
                transform::check_historical(&field.transform, sources, columns)
            };
            checked.map_err(|reason| format!("partition field {:?}: {reason}", field.name))?;
        }
        Ok(())
    }
}

impl PartitionField {
    /// Whether both have the same source columns and transform.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        self.source_ids == other.source_ids && self.transform == other.transform
    }
}

fn read_field(field: &Object) -> Result<PartitionField, Error> {
    Ok(PartitionField {
        id: field.need("field-id")?,
        source_ids: transform::sources(field)?,
        name: field.need::<&str>("name")?.into(),
        transform: field.need::<&str>("transform")?.into(),
    })
}
