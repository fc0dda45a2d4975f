//! Tells the audit log which columns of the source a recipient gets, and in which form.

use lakeport_gateway::audit::Columns;
use lakeport_sharing_policy::Policy;
use lakeport_sharing_policy::projection::Shape;
use lakeport_table_read::delta_schema::{self, Field};
use lakeport_table_read::{ColumnMapping, TableSnapshot};

pub(crate) fn of_policy(policy: &Policy) -> Columns {
    let projection = &policy.projection;
    let mut shapes = vec![None; policy.fields.len()];
    for at in &projection.shared {
        shapes[*at] = Some(&projection.shapes[*at]);
    }
    let mut columns = Columns::default();
    for (field, shape) in policy.fields.iter().zip(shapes) {
        add(&mut columns, field.name.clone(), field, shape);
    }
    columns
}

/// Returns the columns of a table that recipients get as it is.
pub(crate) fn of_snapshot(snapshot: &TableSnapshot) -> Columns {
    let fields = delta_schema::parse(&snapshot.metadata.schema_string, ColumnMapping::None);
    Columns::visible(fields.unwrap_or_default().into_iter().map(|field| field.name))
}

/// `shape` is `None` for a column that is not shared.
fn add(columns: &mut Columns, name: String, field: &Field, shape: Option<&Shape>) {
    match shape {
        None => columns.withheld.push(name),
        Some(Shape::Whole) => columns.visible.push(name),
        Some(Shape::Masked(_)) => columns.masked.push(name),
        Some(Shape::Parts(parts)) => {
            for (at, child) in field.children().iter().enumerate() {
                let shape = parts.iter().find(|(own, _)| *own == at).map(|(_, shape)| shape);
                add(columns, format!("{name}.{}", child.name), child, shape);
            }
        }
    }
}
