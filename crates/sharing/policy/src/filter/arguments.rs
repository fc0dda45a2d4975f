//! The values of a filter's parameters for one request. They replace literals of the parsed filter, and never its text.

use super::bind::resolve;
use super::literal::{Literal as Typed, comparable};
use crate::kept_types::{KeptTypes, NeededLayout};
use arrow::datatypes::DataType;
use arrow::temporal_conversions::date32_to_datetime;
use lakeport_gateway::Attributes;
use lakeport_metadata::control::{Properties, TableOptions};
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::low_level::{Literal, LiteralType, Predicate, parse_filter};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const NOT_SET: &str = "is not set";

/// The values of the parameters that a table's filters name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arguments {
    pub properties: Properties,
    pub claims: Properties,
    /// `current_date`, in days since the epoch.
    pub day: Option<i32>,
    /// The properties that replace the write properties of an Iceberg table. No filter names it, but a copy depends on it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_properties: Option<BTreeMap<String, String>>,
    /// The types that the client reads, on which a copy depends likewise.
    #[serde(default, skip_serializing_if = "KeptTypes::is_empty")]
    pub kept_types: KeptTypes,
    #[serde(default, skip_serializing_if = "NeededLayout::is_any")]
    pub layout: NeededLayout,
    /// Whether there is no recipient, and the filters are only validated. Their parameters then have no values.
    #[serde(skip)]
    pub lacks_recipient: bool,
    /// Whether conditions on the date or on claims are left out. Such a filter must never select rows.
    #[serde(skip)]
    pub skips_variables: bool,
    /// Whether they are those of a cached copy, which has the values only for its own conditions.
    #[serde(skip)]
    pub are_partial: bool,
}

fn is_parameter(literal: &Literal) -> bool {
    matches!(
        literal.written_as,
        LiteralType::Property | LiteralType::Claim | LiteralType::CurrentDate
    )
}

pub(super) fn parameters_of(predicate: &Predicate) -> Vec<Literal> {
    let literals = match predicate {
        Predicate::And(all) | Predicate::Or(all) => {
            return all.iter().flat_map(parameters_of).collect();
        }
        Predicate::Not(inner) => return parameters_of(inner),
        Predicate::Compare { literal, .. } => std::slice::from_ref(literal),
        Predicate::In(_, literals) => literals,
        _ => &[],
    };
    literals.iter().filter(|literal| is_parameter(literal)).cloned().collect()
}

/// The parameters of a table's filters. One that can't be parsed has none, and is refused when it is planned.
pub fn parameters(options: &TableOptions) -> Vec<Literal> {
    let texts = [&options.partition_filter, &options.row_filter].into_iter();
    let filters = texts.filter(|text| !text.is_empty()).flat_map(|text| parse_filter(text));
    filters.flat_map(|filter| parameters_of(&filter)).collect()
}

fn refusal(parameter: &Literal, problem: &'static str) -> Error {
    let kind = if parameter.written_as == LiteralType::Claim { "claim" } else { "property" };
    let name = format!("{kind} '{}'", parameter.text);
    Error::Parameter { name, problem }
}

fn invalid(what: String) -> Error {
    Error::InvalidView { what }
}

impl Arguments {
    pub fn new(
        options: &TableOptions,
        recipient: Option<&Attributes>,
        today: i32,
    ) -> Result<Self, Error> {
        Self::of(parameters(options), recipient, today)
    }

    /// The arguments for the conditions that name only properties.
    pub(super) fn of_properties(
        options: &TableOptions,
        properties: &Properties,
    ) -> Result<Self, Error> {
        let mut parameters = parameters(options);
        parameters.retain(|parameter| parameter.written_as == LiteralType::Property);
        let recipient = Attributes { properties: properties.clone(), ..Attributes::default() };
        Ok(Self { skips_variables: true, ..Self::of(parameters, Some(&recipient), 0)? })
    }

    fn of(
        parameters: Vec<Literal>,
        recipient: Option<&Attributes>,
        today: i32,
    ) -> Result<Self, Error> {
        let mut all = Self::default();
        for parameter in parameters {
            let (values, known) = match (parameter.written_as, recipient) {
                (LiteralType::CurrentDate, _) => {
                    all.day = Some(today);
                    continue;
                }
                (_, None) => {
                    all.lacks_recipient = true;
                    continue;
                }
                (LiteralType::Claim, Some(recipient)) => {
                    (recipient.claim(&parameter.text), &mut all.claims)
                }
                (_, Some(recipient)) => {
                    (recipient.properties.get(&parameter.text).cloned(), &mut all.properties)
                }
            };
            // An empty list would pass all rows under NOT IN, and an empty text under >=.
            let values =
                values.filter(|values| !values.is_empty() && !values.contains(&String::new()));
            let mut values = values.ok_or_else(|| refusal(&parameter, NOT_SET))?;
            values.sort_unstable();
            values.dedup();
            known.insert(parameter.text, values);
        }
        Ok(all)
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn skips(&self, condition: &Predicate) -> bool {
        self.skips_variables
            && parameters_of(condition).iter().any(|p| p.written_as != LiteralType::Property)
    }

    /// Replaces the parameters of a predicate, and adds the values of each to `used`.
    pub(super) fn substitute(
        &self,
        predicate: &mut Predicate,
        fields: &[Field],
        used: &mut Vec<Vec<String>>,
    ) -> Result<(), Error> {
        let mut values_of = |column: &_, parameter: &Literal| {
            let values = match self.values(parameter, resolve(column, fields).map_err(invalid)?.1) {
                Err(_) if self.are_partial => Vec::new(),
                values => values?,
            };
            used.push(values.iter().map(|value| value.text.clone()).collect());
            Ok::<_, Error>(values)
        };
        match predicate {
            Predicate::And(all) | Predicate::Or(all) => {
                return all.iter_mut().try_for_each(|one| self.substitute(one, fields, used));
            }
            Predicate::Not(inner) => return self.substitute(inner, fields, used),
            Predicate::Compare { column, literal, .. } if is_parameter(literal) => {
                match &values_of(column, literal)?[..] {
                    // It keeps its column, which the schema binding records.
                    [] => *predicate = Predicate::In(column.clone(), Vec::new()),
                    [value] => *literal = value.clone(),
                    _ => return Err(refusal(literal, "has several values where one is expected")),
                }
            }
            Predicate::In(column, literals) => {
                for literal in std::mem::take(literals) {
                    if is_parameter(&literal) {
                        literals.extend(values_of(column, &literal)?)
                    } else {
                        literals.push(literal)
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The values of a parameter as literals of a column's type.
    fn values(&self, parameter: &Literal, field: &Field) -> Result<Vec<Literal>, Error> {
        let kind = comparable(field).map_err(invalid)?;
        let values = match parameter.written_as {
            LiteralType::CurrentDate => {
                let day = self.day.zip(parameter.text.parse::<i32>().ok());
                let date = day.and_then(|(day, added)| date32_to_datetime(day + added));
                let date = date.ok_or_else(|| invalid("current_date has no value".to_owned()))?;
                return Ok(vec![Literal {
                    text: date.date().to_string(),
                    written_as: LiteralType::Date,
                }]);
            }
            _ if self.lacks_recipient => return Ok(Vec::new()),
            LiteralType::Claim => self.claims.get(&parameter.text),
            _ => self.properties.get(&parameter.text),
        };
        let typed = |text: &String| {
            let literal = written(text, &kind);
            let unfit = |_| refusal(parameter, "has a value of the wrong type");
            Typed::new(&literal, field).map(|_| literal).map_err(unfit)
        };
        values.ok_or_else(|| refusal(parameter, NOT_SET))?.iter().map(typed).collect()
    }
}

/// A text as the literal that a column of this type is compared with.
pub(super) fn written(text: &str, kind: &DataType) -> Literal {
    let written_as = match kind {
        DataType::Boolean if matches!(text, "true" | "false") => LiteralType::Bool,
        _ if kind.is_numeric() => LiteralType::Number,
        _ => LiteralType::Quoted,
    };
    let text = text.to_owned();
    Literal { text, written_as }
}
