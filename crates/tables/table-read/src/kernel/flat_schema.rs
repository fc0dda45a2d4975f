//! A schema of the kernel as a list, for messages to and from workers. As nested JSON, the struct statistics of a deeply
//! nested table would exceed the parser's depth limit.

use delta_kernel::schema::{DataType, StructField, StructType};
use serde::{Deserialize, Serialize};

/// The fields in post-order: each struct follows its own fields.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FlatSchema(Vec<FlatField>);

#[derive(Clone, Serialize, Deserialize)]
struct FlatField {
    /// The type of a struct is a placeholder.
    field: StructField,
    /// The number of fields of a struct.
    n_fields: Option<usize>,
}

impl FlatSchema {
    pub(super) fn of(schema: &StructType) -> Self {
        let mut flat = Self(Vec::new());
        flat.add_fields(schema);
        flat
    }

    fn add_fields(&mut self, parent: &StructType) {
        for field in parent.fields() {
            let DataType::Struct(inner) = field.data_type() else {
                self.0.push(FlatField { field: field.clone(), n_fields: None });
                continue;
            };
            self.add_fields(inner);
            let field = StructField {
                name: field.name.clone(),
                data_type: DataType::BOOLEAN,
                nullable: field.nullable,
                metadata: field.metadata.clone(),
            };
            self.0.push(FlatField { field, n_fields: Some(inner.fields().count()) });
        }
    }

    /// Identifies the selection of columns by their names.
    pub(super) fn digest(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        for FlatField { field, .. } in &self.0 {
            hasher.update(field.name.as_bytes()).update(&[0]);
        }
        hex::encode(&hasher.finalize().as_bytes()[..8])
    }

    pub(super) fn into_schema(self) -> StructType {
        let mut fields: Vec<StructField> = Vec::new();
        for FlatField { mut field, n_fields } in self.0 {
            if let Some(n_fields) = n_fields {
                let inner = fields.split_off(fields.len().saturating_sub(n_fields));
                field.data_type = StructType::new_unchecked(inner).into();
            }
            fields.push(field);
        }
        StructType::new_unchecked(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deep_schema_survives_json() {
        let leaf = |name| StructField::not_null(name, DataType::LONG);
        let mut schema = StructType::new_unchecked([]);
        for _ in 0..64 {
            let inner = StructField::nullable("inner", schema).with_metadata([("key", "value")]);
            schema = StructType::new_unchecked([leaf("before"), inner, leaf("after")]);
        }
        let json = serde_json::to_string(&FlatSchema::of(&schema)).unwrap();
        assert_eq!(serde_json::from_str::<FlatSchema>(&json).unwrap().into_schema(), schema);
    }
}
