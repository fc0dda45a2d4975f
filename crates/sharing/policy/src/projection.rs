//! The column list, exclusions and masks: which columns and nested fields recipients get, and with which values.
//! All of them name the source's columns. The names and the order of a shared view apply last.

mod withheld;

pub use withheld::WithheldNames;

use crate::filter::{ColumnPath, fields_on};
use crate::mask;
use arrow::array::ArrayRef;
use arrow::datatypes::Field as ArrowField;
use arrow::error::ArrowError;
use lakeport_metadata::control::TableOptions;
use lakeport_proto::control::ViewColumn;
use lakeport_restrictions::Mask;
use lakeport_table_read::delta_schema::{Field, Kind, find};
use lakeport_table_read::matching::children;
use lakeport_table_read::variant;
use lakeport_table_write::arrays::{child_arrays, with_children};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    Whole,
    Masked(Mask),
    /// The shared fields, by their positions.
    Parts(Vec<(usize, Shape)>),
}

/// The options, bound to a schema.
#[derive(Clone)]
pub struct Projection {
    /// The top-level columns that recipients get, in their order.
    pub shared: Vec<usize>,
    /// The shape of each top-level column of the source. `fields` has these columns as recipients get them.
    pub shapes: Vec<Shape>,
    pub fields: Vec<Field>,
    /// The new names of shared columns, by their names in the source.
    pub renamed: BTreeMap<String, String>,
    /// The columns of the column list.
    pub listed: Vec<ColumnPath>,
    /// The masked and the excluded columns, by their names in the options; `None` if the schema lacks one.
    pub hidden: BTreeMap<String, Option<ColumnPath>>,
}

/// The fields without fields of their own, with their dotted names. A variant is one.
pub fn leaves(fields: &[Field]) -> Vec<(ColumnPath, String)> {
    let mut all = Vec::new();
    for (at, field) in fields.iter().enumerate() {
        if field.children().is_empty() || field.is("variant") {
            all.push((vec![at], field.name.clone()));
            continue;
        }
        for (path, name) in leaves(field.children()) {
            all.push(([vec![at], path].concat(), format!("{}.{name}", field.name)));
        }
    }
    all
}

/// Whether a dotted name is that of a column or of a field in it, ignoring case.
pub fn is_within(name: &str, column: &str) -> bool {
    let name = name.to_lowercase();
    let rest = name.strip_prefix(&column.to_lowercase());
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// The column that a mask or an exclusion names; `None` if the schema has no values under that name.
fn hidden_path(fields: &[Field], name: &str) -> Result<Option<ColumnPath>, String> {
    match &paths_of(fields, name)[..] {
        [path] => return Ok(Some(path.clone())),
        [] => {}
        _ => return Err("a column and a nested field have this name; rename one".to_owned()),
    }
    let outer = name.rmatch_indices('.').find_map(|(dot, _)| paths_of(fields, &name[..dot]).pop());
    if outer.is_some_and(|path| !fields_on(fields, &path)[path.len() - 1].is("struct")) {
        return Err(
            "only the fields of a struct, a list's `element` and a map's `value` can be named"
                .to_owned(),
        );
    }
    if leaves(fields).iter().any(|(_, leaf)| is_within(leaf, name)) {
        Err("several columns have this name, ignoring case".to_owned())
    } else {
        Ok(None)
    }
}

/// Returns all columns with a dotted name. Names may have dots themselves, so there can be several; the outermost comes first.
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
    excluded: Vec<ColumnPath>,
    hidden: BTreeMap<String, Option<ColumnPath>>,
}

impl Named {
    fn hide(&mut self, fields: &[Field], name: &str) -> Result<Option<ColumnPath>, String> {
        let path = hidden_path(fields, name)?;
        self.hidden.insert(name.to_owned(), path.clone());
        Ok(path)
    }

    fn exclude(&mut self, fields: &[Field], name: &str) -> Result<(), String> {
        let Some(path) = self.hide(fields, name)? else {
            return Ok(());
        };
        if path.len() > 1 && !fields_on(fields, &path)[path.len() - 2].is("struct") {
            return Err("exclude the whole list or map instead".to_owned());
        }
        self.excluded.push(path);
        Ok(())
    }

    /// Returns the fields directly below a path that are not excluded.
    fn remaining(&self, path: &[usize], mut fields: Vec<usize>) -> Vec<usize> {
        fields.retain(|at| !self.excluded.iter().any(|own| own.split_last() == Some((at, path))));
        fields
    }

    fn add_mask(&mut self, fields: &[Field], name: &str, mask: &str) -> Result<(), String> {
        let mask: Mask = mask.parse()?;
        let Some(path) = self.hide(fields, name)? else {
            return Ok(());
        };
        if self.masks.iter().any(|(other, _)| overlap(other, &path)) {
            return Err("it has another mask, or is part of a column that has one".to_owned());
        }
        mask::retype(&mask, &mut fields_on(fields, &path)[path.len() - 1].clone())?;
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
        let listed = self.listed_in(path);
        let mut shape = Shape::Whole;
        let mask = self.masks.iter().find(|(own, _)| own.starts_with(path));
        let has_excluded = self.excluded.iter().any(|own| own.starts_with(path))
            && !self.excluded.iter().any(|own| own == path);
        if listed.is_some() || has_excluded || mask.is_some_and(|(own, _)| own != path) {
            let listed = listed.filter(|_| field.is("struct"));
            let mut parts = Vec::new();
            let all = listed.unwrap_or_else(|| (0..field.children().len()).collect());
            for at in self.remaining(path, all) {
                parts.push((
                    at,
                    self.project(&mut field.children_mut()[at], &[path, &[at]].concat())?,
                ));
            }
            if parts.is_empty() && has_excluded {
                return Err(format!(
                    "all fields of '{}' are excluded; exclude it as a whole",
                    field.name
                ));
            }
            if let Kind::Struct(inner) = &mut field.kind {
                *inner = parts.iter().map(|(at, _)| inner[*at].clone()).collect();
            }
            shape = Shape::Parts(parts);
        }
        if let Some((_, mask)) = mask.filter(|(own, _)| own == path) {
            mask::retype(mask, field)?;
            shape = Shape::Masked(mask.clone());
        }
        Ok(shape)
    }
}

impl Projection {
    /// The error is for the table's owner.
    pub fn new(source: &[Field], options: &TableOptions) -> Result<Self, String> {
        let listed = listed(source, &options.columns)
            .map_err(|why| format!("invalid column list: {why}"))?;
        let mut named =
            Named { listed, masks: Vec::new(), excluded: Vec::new(), hidden: BTreeMap::new() };
        for name in &options.excluded_columns {
            named
                .exclude(source, name)
                .map_err(|why| format!("invalid exclusion of column '{name}': {why}"))?;
        }
        for (name, mask) in &options.masks {
            named
                .add_mask(source, name, mask)
                .map_err(|why| format!("invalid mask of column '{name}': {why}"))?;
        }
        let shared = named.listed_in(&[]).unwrap_or_else(|| (0..source.len()).collect());
        let shared = named.remaining(&[], shared);
        if shared.is_empty() && !named.excluded.is_empty() {
            return Err("all columns are excluded; share at least one".to_owned());
        }
        let mut fields = source.to_vec();
        let shapes = fields.iter_mut().enumerate().map(|(at, field)| named.project(field, &[at]));
        let mut projection = Self {
            renamed: BTreeMap::new(),
            shapes: shapes.collect::<Result<_, _>>()?,
            shared,
            listed: named.listed,
            hidden: named.hidden,
            fields,
        };
        if let Some(view) = &options.view {
            projection.apply_view(source, &view.columns)?;
        }
        let mut has_comments = false;
        for field in source {
            field.walk(&mut |field| has_comments |= field.comment().is_some());
        }
        if has_comments {
            let withheld = WithheldNames::new(source, &projection);
            projection.fields.iter_mut().for_each(|field| withheld.remove_comments(field));
        }
        Ok(projection)
    }

    /// Keeps the shared columns that a view selects, with its names and in its order.
    fn apply_view(&mut self, source: &[Field], columns: &[ViewColumn]) -> Result<(), String> {
        let mut allowed = BTreeSet::from_iter(std::mem::take(&mut self.shared));
        for column in columns {
            let Some(at) = find(source, &column.source).filter(|at| allowed.remove(at)) else {
                continue;
            };
            self.shared.push(at);
            if source[at].name != column.name {
                self.fields[at].name.clone_from(&column.name);
                self.renamed.insert(source[at].name.clone(), column.name.clone());
            }
        }
        if self.shared.is_empty() {
            Err("no column of the view is shared; share at least one".to_owned())
        } else {
            Ok(())
        }
    }

    /// The columns as recipients get them. Only among these is a name unique: one may have that of a withheld column.
    pub fn shared_fields(&self) -> Vec<Field> {
        self.shared.iter().map(|at| self.fields[*at].clone()).collect()
    }

    /// The name under which recipients get a top-level column of the source.
    pub fn shared_name(&self, in_source: &str) -> String {
        self.renamed.get(in_source).map_or(in_source, String::as_str).to_owned()
    }

    /// The masked and the excluded columns that the schema lacks.
    pub fn absent(&self) -> impl Iterator<Item = &String> {
        self.hidden.iter().filter(|(_, path)| path.is_none()).map(|(name, _)| name)
    }

    /// Whether recipients get the stored values of a leaf field.
    pub fn is_plain(&self, leaf: &[usize]) -> bool {
        self.shared.contains(&leaf[0]) && self.shapes[leaf[0]].is_plain(&leaf[1..])
    }

    /// Whether recipients get a top-level column as it is stored, if they get it.
    pub fn is_whole(&self, at: usize) -> bool {
        self.shapes[at] == Shape::Whole
    }
}

impl Shape {
    fn is_plain(&self, leaf: &[usize]) -> bool {
        match self {
            Self::Whole => true,
            Self::Masked(_) => false,
            Self::Parts(parts) => parts
                .iter()
                .any(|(at, shape)| leaf.first() == Some(at) && shape.is_plain(&leaf[1..])),
        }
    }

    /// `key` is that of hash masks.
    pub fn apply(
        &self,
        values: &ArrayRef,
        field: &ArrowField,
        key: Option<&[u8; 32]>,
    ) -> Result<ArrayRef, ArrowError> {
        let target = field.data_type();
        match self {
            Self::Whole => variant::convert(field.name(), values, target),
            Self::Masked(mask) => mask::apply(mask, values, target, key),
            Self::Parts(parts) => {
                let (stored, _) = child_arrays(values);
                let parts = parts.iter().zip(children(target));
                let parts = parts.map(|((at, shape), field)| shape.apply(&stored[*at], field, key));
                with_children(values, target, parts.collect::<Result<_, _>>()?)
            }
        }
    }
}
