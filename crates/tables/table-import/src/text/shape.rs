//! The columns of all text files by name, with the nesting that JSON files give them.

use super::choices::Choices;
use super::names::Names;
use super::profile::{Numbers, Position, Profile};
use super::spellings::COMPARED_MAX;
use super::verdict::{Case, Conventions, Reading};
use super::{Cell, Origin, TextOptions};
use crate::columns::{Column, Kind, fold_case};
use crate::inputs::Input;
use crate::notes::Notes;
use crate::types::Types;
use lakeport_diagnostics::Advice;
use std::collections::{BTreeMap, HashMap};

/// What the values of a column, list element or struct field look like.
#[derive(Clone, Debug, Default)]
pub(crate) enum Shape {
    /// No value so far.
    #[default]
    Empty,
    /// Only JSON's `null` so far.
    Nulls,
    Scalar(Box<Profile>),
    List(Box<Shape>),
    Struct(Fields),
    /// Values that have no common structure. They are stored as JSON text, for the reason given.
    Irregular(String),
}

/// Named shapes in the order in which they appeared. Names are case-insensitive.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fields {
    names: Names,
    shapes: Vec<Shape>,
}

/// How each scalar of a column is read, nested like the column.
#[derive(Clone, Debug)]
pub(crate) enum Readings {
    Scalar(Reading),
    /// Every value is kept as JSON text.
    Verbatim,
    /// For the element of a list, the value of a map, or the fields of a struct in the table's order.
    Nested(Vec<Readings>),
}

/// How the text files are read into the table.
pub(crate) struct Resolved {
    /// For each column.
    pub(crate) readings: Vec<Readings>,
    /// The same choices as properties for a new table.
    pub(crate) properties: BTreeMap<String, String>,
}

/// Where a value stands, which decides what `--type` does for it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// In a column that `--type` names.
    Given,
    Top,
    Nested,
}

/// Decides about the columns once all files are read.
pub(crate) struct Inference<'a> {
    fields: &'a Fields,
    conventions: Conventions,
    options: &'a TextOptions,
    notes: &'a Notes,
}

impl Fields {
    pub(super) fn len(&self) -> usize {
        self.shapes.len()
    }

    /// Returns the index of a field, which is added if it is new. See [`Names::find`] for `likely`.
    pub(super) fn index_of(&mut self, name: &str, likely: usize) -> usize {
        self.names.find(name, likely).unwrap_or_else(|| {
            self.shapes.push(Shape::Empty);
            self.names.add(name)
        })
    }

    pub(super) fn at(&mut self, index: usize) -> &mut Shape {
        &mut self.shapes[index]
    }

    /// Returns the shapes with these indices, which are distinct.
    pub(super) fn select(&mut self, indices: &[usize]) -> Vec<&mut Shape> {
        let mut all = Vec::from_iter(self.shapes.iter_mut().map(Some));
        indices.iter().filter_map(|index| all[*index].take()).collect()
    }

    fn iter(&self) -> impl Iterator<Item = (&String, &Shape)> {
        self.names.all().iter().zip(&self.shapes)
    }

    /// Prepares the columns whose numbers must be compared. Returns the copy into which the files are then read again, or
    /// `None` if there are none.
    pub(crate) fn start_comparison(&mut self) -> Option<Self> {
        let mut all = Vec::new();
        for shape in &mut self.shapes {
            shape.find_uncompared(&mut all);
        }
        let limit = COMPARED_MAX.checked_div(all.len())?;
        for numbers in all {
            let is_by_double = numbers.has_exponents();
            numbers.styles.start_comparison(limit, is_by_double);
        }
        Some(self.clone())
    }

    fn get(&self, name: &str) -> Option<&Shape> {
        Some(&self.shapes[self.names.find(name, 0)?])
    }
}

impl Shape {
    fn find_uncompared<'a>(&'a mut self, found: &mut Vec<&'a mut Numbers>) {
        match self {
            Self::Scalar(profile) => {
                let needs_comparison = profile.numbers().map(Numbers::needs_comparison);
                if needs_comparison.contains(&true) {
                    let all = profile.numbers_mut().into_iter().zip(needs_comparison);
                    found.extend(all.filter_map(|(one, is_needed)| is_needed.then_some(one)));
                }
            }
            Self::List(element) => element.find_uncompared(found),
            Self::Struct(fields) => {
                for shape in &mut fields.shapes {
                    shape.find_uncompared(found);
                }
            }
            _ => {}
        }
    }

    /// The profile for a scalar value, unless the shape is nested.
    pub(super) fn profile(&mut self) -> Option<&mut Profile> {
        if matches!(self, Self::Empty | Self::Nulls) {
            let mut profile = Box::<Profile>::default();
            if matches!(self, Self::Nulls) {
                profile.nulls.add_json();
            }
            *self = Self::Scalar(profile);
        }
        match self {
            Self::Scalar(profile) => Some(profile),
            _ => None,
        }
    }
}

impl<'a> Inference<'a> {
    pub(crate) fn new(fields: &'a Fields, options: &'a TextOptions, notes: &'a Notes) -> Self {
        let mut conventions = Conventions::default();
        for shape in &fields.shapes {
            if let Shape::Scalar(profile) = shape {
                conventions.learn(profile);
            }
        }
        Self { fields, conventions, options, notes }
    }

    fn case<'b>(&'b self, name: &'b str, is_nested: bool, profile: &'b Profile) -> Case<'b> {
        Case { name, is_nested, profile, conventions: self.conventions, options: self.options }
    }

    /// The type that the text files' values suggest for a column.
    pub(crate) fn kind(&self, name: &str) -> Kind {
        let shape = self.fields.get(name);
        shape.map_or(Kind::Unknown, |shape| self.kind_of(name, false, shape))
    }

    fn kind_of(&self, path: &str, is_nested: bool, shape: &Shape) -> Kind {
        match shape {
            Shape::Empty | Shape::Nulls => Kind::Unknown,
            Shape::Scalar(profile) => self.case(path, is_nested, profile).infer(self.notes),
            Shape::List(element) => Kind::List(Box::new(self.kind_of(path, true, element))),
            // Parquet has no struct without fields.
            Shape::Struct(fields) if fields.shapes.is_empty() => Kind::Text,
            Shape::Struct(fields) => {
                let columns = fields.iter().map(|(name, shape)| Column {
                    name: name.clone(),
                    kind: self.kind_of(&format!("{path}.{name}"), true, shape),
                });
                Kind::Struct(columns.collect())
            }
            Shape::Irregular(why) => {
                let text = format!("column '{path}' is stored as JSON text: {why}");
                self.notes.warn(Advice::ColumnStaysText, text);
                Kind::Text
            }
        }
    }

    /// Checks the values of text files and folder names against the table's columns, and decides
    /// how they are read. Asks if they can be read in two ways, or would change.
    pub(crate) fn resolve(&self, columns: &[Column], types: &Types, inputs: &[&Input]) -> Resolved {
        let mut shapes = self.fields.shapes.iter();
        let delimiter = shapes.find_map(|shape| match shape {
            Shape::Scalar(profile) => profile.delimiters.first().copied(),
            _ => None,
        });
        let mut choices = Choices::new(self.options, delimiter.flatten());
        let mut readings = Vec::new();
        let folders = self.folder_profiles(inputs);
        for Column { name, kind } in columns {
            let is_given = types.get(name).is_some();
            let is_text = matches!(kind, Kind::Text | Kind::Binary);
            if let Some(profile) = folders.get(&fold_case(name)).filter(|_| !is_text) {
                let (_, choice) =
                    self.case(name, false, profile).reading(kind, is_given, self.notes);
                choices.set_column(name, choice);
            }
            let place = if is_given { Place::Given } else { Place::Top };
            readings.push(self.readings_of(name, kind, self.fields.get(name), place, &mut choices));
        }
        Resolved { readings, properties: choices.into_properties() }
    }

    /// The values of `KEY=VALUE` folders, by key.
    fn folder_profiles(&self, inputs: &[&Input]) -> HashMap<String, Profile> {
        let mut profiles = HashMap::<String, Profile>::new();
        for input in inputs {
            let position = Position { file: &input.name, line: 0, delimiter: None };
            for partition in &input.partitions {
                let cell = Cell {
                    text: partition.value.as_deref().unwrap_or_default(),
                    origin: match partition.value {
                        Some(_) => Origin::Literal,
                        None => Origin::Bare,
                    },
                };
                let profile = profiles.entry(fold_case(&partition.name)).or_default();
                profile.add(cell, position, self.options);
            }
        }
        profiles
    }

    fn readings_of(
        &self,
        path: &str,
        kind: &Kind,
        shape: Option<&Shape>,
        place: Place,
        choices: &mut Choices,
    ) -> Readings {
        let mut nested = |path: &str, kind: &Kind, shape: Option<&Shape>| {
            self.readings_of(path, kind, shape, Place::Nested, choices)
        };
        match (kind, shape) {
            (Kind::Struct(columns), _) => {
                let fields = columns.iter().map(|Column { name, kind }| {
                    let shape = match shape {
                        Some(Shape::Struct(fields)) => fields.get(name),
                        _ => None,
                    };
                    nested(&format!("{path}.{name}"), kind, shape)
                });
                Readings::Nested(fields.collect())
            }
            (Kind::List(kind), Some(Shape::List(element))) => {
                Readings::Nested(vec![nested(path, kind, Some(element))])
            }
            (Kind::List(kind) | Kind::Map(_, kind), _) => {
                // The values of a map were profiled by key.
                if let Some(Shape::Struct(fields)) = shape {
                    for (key, shape) in fields.iter() {
                        nested(&format!("{path}.{key}"), kind, Some(shape));
                    }
                }
                Readings::Nested(vec![nested(path, kind, None)])
            }
            (_, Some(Shape::Scalar(profile))) => {
                let case = self.case(path, place == Place::Nested, profile);
                let (reading, choice) = case.reading(kind, place == Place::Given, self.notes);
                choices.set_column(path, choice);
                Readings::Scalar(reading)
            }
            (Kind::Text, Some(Shape::Irregular(_))) => Readings::Verbatim,
            _ => Readings::Scalar(Reading::default()),
        }
    }
}

impl Readings {
    pub(crate) fn scalar(&self) -> Reading {
        match self {
            Self::Scalar(reading) => *reading,
            _ => Reading::default(),
        }
    }

    pub(super) fn nested(&self, at: usize) -> &Self {
        match self {
            Self::Nested(inner) => inner.get(at).unwrap_or(self),
            _ => self,
        }
    }
}
