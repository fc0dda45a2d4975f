//! The part of a recipient's filters that depends on neither the date nor claims.

use super::{Arguments, Condition, parse};
use lakeport_metadata::control::{Properties, TableOptions};
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use serde::{Deserialize, Serialize};

/// A table's filters with the values of their properties. It passes every row that the recipient can get on any day and with
/// any claims.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FixedFilter {
    partition_filter: String,
    row_filter: String,
    properties: Properties,
}

impl FixedFilter {
    /// Fails with [`Error::Parameter`] if the filters name a property that the recipient lacks.
    pub fn of_recipient(options: &TableOptions, properties: &Properties) -> Result<Self, Error> {
        Ok(Self::new(options, Arguments::of_properties(options, properties)?.properties))
    }

    pub fn of_request(options: &TableOptions, arguments: &Arguments) -> Self {
        Self::new(options, arguments.properties.clone())
    }

    fn new(options: &TableOptions, properties: Properties) -> Self {
        Self {
            partition_filter: options.partition_filter.clone(),
            row_filter: options.row_filter.clone(),
            properties,
        }
    }

    /// Binds the filters to a table's top-level columns.
    pub fn conditions(&self, fields: &[Field]) -> Result<Vec<Condition>, Error> {
        let properties = self.properties.clone();
        let values = Arguments { properties, skips_variables: true, ..Arguments::default() };
        let mut conditions = parse(&self.partition_filter, fields, &values)?;
        conditions.extend(parse(&self.row_filter, fields, &values)?);
        Ok(conditions)
    }
}
