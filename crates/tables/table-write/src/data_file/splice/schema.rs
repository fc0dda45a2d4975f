//! The schema of a spliced file. Pages depend on repetitions and physical types, so those are the stored file's.

use arrow::array::ArrayRef;
use parquet::basic::{ConvertedType, Repetition, Type as Physical};
use parquet::schema::types::{SchemaDescPtr, SchemaDescriptor, Type, TypePtr};
use std::sync::Arc;

/// Where the values of a column, or of a field in it, come from.
pub enum ColumnSource {
    /// Its position among its siblings in the stored file, and the sources of its fields, its element, or its key and
    /// value. The caller has checked that the stored values mean the same in the new logical type.
    Stored(usize, Vec<ColumnSource>),
    /// The value of all rows, as an array of one. Only for a top-level column.
    Constant(ArrayRef),
    /// The next top-level column of the patch. While there is none, it is null.
    Patch,
}

pub(super) enum Leaf<'a> {
    Stored(usize),
    Constant(&'a ArrayRef),
    Patch,
}

impl Leaf<'_> {
    pub(super) fn position(&self) -> Option<usize> {
        match self {
            Self::Stored(at) => Some(*at),
            Self::Constant(_) | Self::Patch => None,
        }
    }
}

/// The schema, and the source of each of its leaf columns.
pub(super) fn splice<'a>(
    stored: &Type,
    target: &Type,
    columns: &'a [ColumnSource],
) -> Option<(SchemaDescPtr, Vec<Leaf<'a>>)> {
    let mut leaves = Vec::new();
    let fields = fields(stored, 0, target, columns, &mut leaves)?;
    let root = Type::group_type_builder(target.name()).with_fields(fields).build().ok()?;
    Some((Arc::new(SchemaDescriptor::new(Arc::new(root))), leaves))
}

/// `None` if it has an empty group. Arrow leaves those out, so its positions would be those of other fields here.
fn n_leaves(kind: &Type) -> Option<usize> {
    match kind {
        Type::PrimitiveType { .. } => Some(1),
        Type::GroupType { fields, .. } if fields.is_empty() => None,
        Type::GroupType { fields, .. } => fields.iter().map(|field| n_leaves(field)).sum(),
    }
}

fn repetition(kind: &Type) -> Option<Repetition> {
    let info = kind.get_basic_info();
    info.has_repetition().then(|| info.repetition())
}

fn id(kind: &Type) -> Option<i32> {
    let info = kind.get_basic_info();
    info.has_id().then(|| info.id())
}

/// The fields of a group. A stored type comes with the position of its first leaf.
fn fields<'a>(
    stored: &Type,
    mut next_leaf: usize,
    target: &Type,
    sources: &'a [ColumnSource],
    leaves: &mut Vec<Leaf<'a>>,
) -> Option<Vec<TypePtr>> {
    if sources.is_empty() || sources.len() != target.get_fields().len() {
        return None;
    }
    let mut siblings = Vec::new();
    let mut all = Vec::new();
    for sibling in stored.get_fields() {
        siblings.push((&**sibling, next_leaf));
        next_leaf += n_leaves(sibling)?;
    }
    for (wanted, source) in target.get_fields().iter().zip(sources) {
        all.push(match source {
            ColumnSource::Stored(at, inner) => {
                let (sibling, leaf) = *siblings.get(*at)?;
                field(sibling, leaf, wanted, inner, leaves)?
            }
            ColumnSource::Constant(value) if target.is_schema() => {
                leaves.extend((0..n_leaves(wanted)?).map(|_| Leaf::Constant(value)));
                Arc::clone(wanted)
            }
            ColumnSource::Patch if target.is_schema() => {
                leaves.extend((0..n_leaves(wanted)?).map(|_| Leaf::Patch));
                Arc::clone(wanted)
            }
            ColumnSource::Constant(_) | ColumnSource::Patch => return None,
        });
    }
    Some(all)
}

fn field<'a>(
    stored: &Type,
    first_leaf: usize,
    target: &Type,
    sources: &'a [ColumnSource],
    leaves: &mut Vec<Leaf<'a>>,
) -> Option<TypePtr> {
    let own = repetition(stored)?;
    if (own != Repetition::REQUIRED && Some(own) != repetition(target))
        || stored.is_group() != target.is_group()
    {
        return None;
    }
    if stored.is_primitive() {
        leaves.push(Leaf::Stored(first_leaf));
        return primitive(stored, target, own);
    }
    let inner = match [stored, target].map(|kind| kind.get_basic_info().converted_type()) {
        [ConvertedType::NONE, ConvertedType::NONE] => {
            fields(stored, first_leaf, target, sources, leaves)?
        }
        [ConvertedType::LIST, ConvertedType::LIST] | [ConvertedType::MAP, ConvertedType::MAP] => {
            let stored = entries(stored, sources.len())?;
            let target = entries(target, sources.len())?;
            let inner = fields(stored, first_leaf, target, sources, leaves)?;
            vec![group(target, Repetition::REPEATED, inner)?]
        }
        _ => return None,
    };
    group(target, own, inner)
}

/// The repeated group of a list or a map; `None` for the legacy lists in which that is the element itself.
fn entries(collection: &Type, n_fields: usize) -> Option<&Type> {
    let [entries] = collection.get_fields() else {
        return None;
    };
    let is_standard = entries.is_group()
        && repetition(entries) == Some(Repetition::REPEATED)
        && entries.get_fields().len() == n_fields
        && entries.name() != "array"
        && !entries.name().ends_with("_tuple");
    is_standard.then_some(&**entries)
}

fn group(target: &Type, repetition: Repetition, fields: Vec<TypePtr>) -> Option<TypePtr> {
    let group = Type::group_type_builder(target.name())
        .with_logical_type(target.get_basic_info().logical_type_ref().cloned())
        .with_repetition(repetition)
        .with_id(id(target))
        .with_fields(fields);
    group.build().ok().map(Arc::new)
}

fn primitive(stored: &Type, target: &Type, repetition: Repetition) -> Option<TypePtr> {
    let Type::PrimitiveType { physical_type, type_length, .. } = *stored else {
        return None;
    };
    let mut leaf = Type::primitive_type_builder(target.name(), physical_type)
        .with_repetition(repetition)
        .with_id(id(target));
    let info = target.get_basic_info();
    match (physical_type, info.converted_type()) {
        (Physical::INT96, ConvertedType::TIMESTAMP_MICROS) => {
            return leaf.build().ok().map(Arc::new);
        }
        (Physical::INT32 | Physical::INT64, ConvertedType::DECIMAL) => {}
        (Physical::FIXED_LEN_BYTE_ARRAY, ConvertedType::DECIMAL) => {
            leaf = leaf.with_length(type_length)
        }
        _ if physical_type == target.get_physical_type() => {}
        _ => return None,
    }
    let leaf = leaf
        .with_logical_type(info.logical_type_ref().cloned())
        .with_precision(target.get_precision())
        .with_scale(target.get_scale());
    leaf.build().ok().map(Arc::new)
}
