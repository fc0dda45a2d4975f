//! The column list and the masks: which columns and nested fields recipients get, and with which values.

use crate::filter::{ColumnPath, fields_on};
use crate::mask::Mask;
use arrow::array::ArrayRef;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use lakeport_metadata::control::TableOptions;
use lakeport_table_read::delta_schema::{Field, Kind, find};
use lakeport_table_read::matching::children;
use lakeport_table_write::arrays::{child_arrays, with_children};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Whole,
    Masked(Mask),
    /// These of its fields, by their positions.
    Parts(Vec<(usize, Shape)>),
}

/// The options, bound to a schema.
pub(crate) struct Projection {
    /// The top-level columns that recipients get, in their order.
    pub(crate) shared: Vec<usize>,
    /// Of each top-level column of the source: its shape, and itself as recipients get it.
    pub(crate) shapes: Vec<Shape>,
    pub(crate) fields: Vec<Field>,
    /// The columns that the options name.
    pub(crate) named: Vec<ColumnPath>,
}

/// All columns with a dotted name. Names may have dots themselves, so there can be several; the outermost comes first.
fn paths_of(fields: &[Field], name: &str) -> Vec<ColumnPath> {
    let mut paths: Vec<ColumnPath> = find(fields, name).map(|at| vec![at]).into_iter().collect();
    for (dot, _) in name.match_indices('.') {
        let outer = find(fields, &name[..dot]).filter(|at| !fields[*at].is("variant"));
        if let Some(at) = outer {
            let inner = paths_of(fields[at].children(), &name[dot + 1..]).into_iter();
            // Masked keys would not be distinct.
            let inner = inner.filter(|path| !fields[at].is("map") || path[0] > 0);
            paths.extend(inner.map(|path| [vec![at], path].concat()));
        }
    }
    paths
}

fn overlap(a: &[usize], b: &[usize]) -> bool {
    a.starts_with(b) || b.starts_with(a)
}

fn listed(fields: &[Field], names: &[String]) -> Result<Vec<ColumnPath>, String> {
    let mut all: Vec<ColumnPath> = Vec::new();
    for name in names {
        let path = paths_of(fields, name).into_iter().next();
        let path = path
            .ok_or_else(|| format!("the table has no column '{name}' that recipients can read"))?;
        if all.iter().any(|other| overlap(other, &path)) {
            return Err(format!("column '{name}' is named twice"));
        }
        all.push(path);
    }
    Ok(all)
}

struct Named {
    listed: Vec<ColumnPath>,
    masks: Vec<(ColumnPath, Mask)>,
}

impl Named {
    fn add_mask(&mut self, fields: &[Field], name: &str, mask: &str) -> Result<(), String> {
        let mask: Mask = mask.parse()?;
        let path = match &paths_of(fields, name)[..] {
            [path] => path.clone(),
            [] => return Err("the table has no such column that can be masked".to_owned()),
            _ => return Err("a column and a nested field have this name; rename one".to_owned()),
        };
        if self.masks.iter().any(|(other, _)| overlap(other, &path)) {
            return Err("it has another mask, or is part of a column that has one".to_owned());
        }
        mask.retype(&mut fields_on(fields, &path)[path.len() - 1].clone())?;
        self.masks.push((path, mask));
        Ok(())
    }

    /// The shared fields directly below a path, in the order of the list; `None` if it names none there.
    fn listed_in(&self, path: &[usize]) -> Option<Vec<usize>> {
        let mut all = Vec::new();
        for at in self.listed.iter().filter_map(|own| own.strip_prefix(path)?.first()) {
            if !all.contains(at) {
                all.push(*at);
            }
        }
        (!all.is_empty()).then_some(all)
    }

    /// Changes the column at a path into what recipients get.
    fn project(&self, field: &mut Field, path: &[usize]) -> Result<Shape, String> {
        let (listed, mut shape) = (self.listed_in(path), Shape::Whole);
        let mask = self.masks.iter().find(|(own, _)| own.starts_with(path));
        if listed.is_some() || mask.is_some_and(|(own, _)| own != path) {
            let listed = listed.filter(|_| field.is("struct"));
            let mut parts = Vec::new();
            for at in listed.unwrap_or_else(|| (0..field.children().len()).collect()) {
                parts.push((
                    at,
                    self.project(&mut field.children_mut()[at], &[path, &[at]].concat())?,
                ));
            }
            if let Kind::Struct(inner) = &mut field.kind {
                *inner = parts.iter().map(|(at, _)| inner[*at].clone()).collect();
            }
            shape = Shape::Parts(parts);
        }
        if let Some((_, mask)) = mask.filter(|(own, _)| own == path) {
            mask.retype(field)?;
            shape = Shape::Masked(mask.clone());
        }
        Ok(shape)
    }
}

impl Projection {
    /// The error is for the table's owner.
    pub(crate) fn new(source: &[Field], options: &TableOptions) -> Result<Self, String> {
        let listed = listed(source, &options.columns)
            .map_err(|why| format!("invalid column list: {why}"))?;
        let mut named = Named { listed, masks: Vec::new() };
        for (name, mask) in &options.masks {
            named
                .add_mask(source, name, mask)
                .map_err(|why| format!("invalid mask of column '{name}': {why}"))?;
        }
        let mut fields = source.to_vec();
        let shapes = fields.iter_mut().enumerate().map(|(at, field)| named.project(field, &[at]));
        Ok(Self {
            shapes: shapes.collect::<Result<_, _>>()?,
            shared: named.listed_in(&[]).unwrap_or_else(|| (0..source.len()).collect()),
            named: named
                .listed
                .into_iter()
                .chain(named.masks.into_iter().map(|(path, _)| path))
                .collect(),
            fields,
        })
    }

    /// Whether recipients get a top-level column as it is stored, if they get it.
    pub(crate) fn is_whole(&self, at: usize) -> bool {
        self.shapes[at] == Shape::Whole
    }
}

impl Shape {
    /// `key` is that of hash masks.
    pub(crate) fn apply(
        &self,
        values: &ArrayRef,
        target: &DataType,
        key: Option<&[u8; 32]>,
    ) -> Result<ArrayRef, ArrowError> {
        match self {
            Self::Whole => Ok(Arc::clone(values)),
            Self::Masked(mask) => mask.apply(values, target, key),
            Self::Parts(parts) => {
                let (stored, _) = child_arrays(values);
                let parts = parts.iter().zip(children(target));
                let parts = parts
                    .map(|((at, shape), field)| shape.apply(&stored[*at], field.data_type(), key));
                with_children(values, target, parts.collect::<Result<_, _>>()?)
            }
        }
    }
}
