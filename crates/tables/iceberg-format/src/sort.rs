use crate::error::Error;
use crate::json::{Json, Object};
use crate::limits::SPEC_FIELDS_MAX;
use crate::schema::ColumnIndex;
use crate::transform;
use std::sync::Arc;

/// A sort order, current or earlier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortOrder {
    id: i32,
    fields: Vec<SortField>,
    json: Arc<Object>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortField {
    /// The field ids of its source columns.
    pub source_ids: Vec<i32>,
    /// Its transform, as in a partition field.
    pub transform: Box<str>,
    /// Whether its `direction` is `desc`.
    pub is_descending: bool,
    /// Whether its `null-order` is `nulls-first`.
    pub has_nulls_first: bool,
}

impl SortOrder {
    /// An order without an id, as requests may have it, gets 0.
    pub(crate) fn read(mut json: Object) -> Result<Self, Error> {
        let id = json.find("order-id")?.unwrap_or(0);
        json.set("order-id", Json::int(id));
        json.need::<&[Json]>("fields")?;
        let fields = json.list("fields", SPEC_FIELDS_MAX, read_field)?;
        Ok(Self { id, fields, json: Arc::new(json) })
    }

    /// The unsorted order. Its id is 0 in every table.
    pub(crate) fn unsorted() -> Self {
        let json = [("order-id", Json::int(0)), ("fields", Json::Array(Vec::new()))];
        Self { id: 0, fields: Vec::new(), json: Arc::new(json.into()) }
    }

    /// Its id, unique in its table.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// Its sort fields, most significant first; none if it is unsorted.
    pub fn fields(&self) -> &[SortField] {
        &self.fields
    }

    /// The order as it is stored.
    pub fn json(&self) -> &Object {
        &self.json
    }

    pub(crate) fn with_id(&self, id: i32) -> Self {
        let mut json = Object::clone(&self.json);
        json.set("order-id", Json::int(id));
        Self { id, fields: self.fields.clone(), json: Arc::new(json) }
    }

    /// Checks that new files can be written in this order.
    pub(crate) fn check(&self, columns: &ColumnIndex<'_>) -> Result<(), String> {
        let mut fields = self.fields.iter();
        fields.try_for_each(|f| transform::check(&f.transform, &f.source_ids, columns))
    }

    /// Checks what must hold even for an order that no new file uses, as for partition specs.
    pub(crate) fn check_historical(&self, columns: &ColumnIndex<'_>) -> Result<(), String> {
        let mut fields = self.fields.iter();
        fields.try_for_each(|f| transform::check_historical(&f.transform, &f.source_ids, columns))
    }
}

fn read_field(field: &Object) -> Result<SortField, Error> {
    let one_of = |name: &str, [no, yes]: [&str; 2]| {
        let found: &str = field.need(name)?;
        match found {
            _ if found.eq_ignore_ascii_case(yes) => Ok(true),
            _ if found.eq_ignore_ascii_case(no) => Ok(false),
            _ => Err(Error::invalid(name, format!("expected {no:?} or {yes:?}"))),
        }
    };
    Ok(SortField {
        source_ids: transform::sources(field)?,
        transform: field.need::<&str>("transform")?.into(),
        is_descending: one_of("direction", ["asc", "desc"])?,
        has_nulls_first: one_of("null-order", ["nulls-last", "nulls-first"])?,
    })
}
