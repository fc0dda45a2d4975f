//! Tells which recipients the filters of a table refuse, without the table.

use super::{Arguments, Condition, fields_on, parameters, parse};
use lakeport_metadata::control::{Properties, TableOptions};
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::low_level::LiteralType;
use std::collections::BTreeSet;

/// Filters that name properties of the recipient, with the columns that they read.
#[derive(Debug)]
pub struct PropertyUse {
    filters: TableOptions,
    fields: Vec<Field>,
    /// Equal for tables that refuse the same recipients.
    pub key: String,
}

/// Why a recipient is refused a table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PropertyProblem {
    /// Whether the property has a value, which does not fit the filter.
    pub is_set: bool,
    pub property: String,
    /// Such as "has a value of the wrong type".
    pub problem: &'static str,
}

impl PropertyUse {
    /// `conditions` are the filters of the options, bound to `fields`. Returns `None` if they name no property.
    pub fn of(fields: &[Field], conditions: &[Condition], options: &TableOptions) -> Option<Self> {
        if !parameters(options).iter().any(|one| one.written_as == LiteralType::Property) {
            return None;
        }
        let mut key = format!("{:?} {:?}", options.partition_filter, options.row_filter);
        let mut read = BTreeSet::new();
        for condition in conditions {
            for path in &condition.columns {
                read.insert(path[0]);
                for field in fields_on(fields, path) {
                    key.push_str(&format!(" {} {}", field.type_name(), condition.has_source_type));
                }
            }
        }
        let filters = TableOptions {
            partition_filter: options.partition_filter.clone(),
            row_filter: options.row_filter.clone(),
            ..TableOptions::default()
        };
        let fields = read.into_iter().map(|at| fields[at].clone()).collect();
        Some(Self { filters, fields, key })
    }

    /// Binds the filters as a query does. Claims are known only during a request, and are left out.
    pub fn problem(&self, properties: &Properties) -> Option<PropertyProblem> {
        let bound = Arguments::of_properties(&self.filters, properties).and_then(|arguments| {
            parse(&self.filters.partition_filter, &self.fields, &arguments)?;
            parse(&self.filters.row_filter, &self.fields, &arguments)
        });
        let Err(Error::Parameter { name, problem }) = bound else {
            return None;
        };
        let property = name.strip_prefix("property '")?.strip_suffix('\'')?.to_owned();
        Some(PropertyProblem { is_set: problem != super::arguments::NOT_SET, property, problem })
    }
}
