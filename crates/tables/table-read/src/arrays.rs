//! Takes nested Arrow arrays apart and rebuilds them, for conversions to a table's types.

use crate::matching::children;
use arrow::array::{Array, ArrayRef, AsArray, ListArray, MapArray, StructArray, UInt32Array};
use arrow::compute::take;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use std::sync::Arc;

/// The fields of a struct, the elements of a list, or the keys and values of a map, and the length of each.
pub fn child_arrays(array: &ArrayRef) -> (&[ArrayRef], usize) {
    if let Some(list) = array.as_list_opt::<i32>() {
        return (std::slice::from_ref(list.values()), list.values().len());
    }
    let entries = array.as_map_opt().map(MapArray::entries);
    let rows = entries.or(array.as_struct_opt());
    rows.map_or((&[][..], 0), |rows| (rows.columns(), rows.len()))
}

/// An array of type `target` with the nulls and offsets of `array`, and `new` in place of its
/// [`child_arrays`]. Fails if `array` is not nested like `target`, or a child does not fit its
/// field.
pub fn with_children(
    array: &ArrayRef,
    target: &DataType,
    new: Vec<ArrayRef>,
) -> Result<ArrayRef, ArrowError> {
    let nulls = array.nulls().cloned();
    Ok(match (array.data_type(), target, &new[..]) {
        (DataType::Struct(_), DataType::Struct(fields), _) => {
            Arc::new(StructArray::try_new(fields.clone(), new, nulls)?)
        }
        (DataType::List(_), DataType::List(element), [values]) => {
            let offsets = array.as_list::<i32>().offsets().clone();
            Arc::new(ListArray::try_new(Arc::clone(element), offsets, Arc::clone(values), nulls)?)
        }
        (DataType::Map(..), DataType::Map(entry, _), [_, _]) => {
            let entries = StructArray::try_new(children(target).into(), new, None)?;
            let offsets = array.as_map().offsets().clone();
            Arc::new(MapArray::try_new(Arc::clone(entry), offsets, entries, nulls, false)?)
        }
        (found, ..) => {
            return Err(ArrowError::CastError(format!("{found} is not nested like {target}")));
        }
    })
}

/// The one row of `value`, `n_rows` times.
pub fn repeat(value: &ArrayRef, n_rows: usize) -> Result<ArrayRef, ArrowError> {
    take(value, &UInt32Array::from_value(0, n_rows), None)
}
