//! Writes a view's `WHERE` clause as a row filter, and refuses comparisons that its engine evaluates differently.

use super::{Dialect, Scope};
use crate::predicate::{ColumnRef, Comparison, Kind, Literal, LiteralType, Predicate, Value};
use lakeport_iceberg_format::{ColumnType, SimpleType};
use lakeport_predicate::sql::timestamp;

/// Engines round or fail when the common type of a comparison needs more digits.
const DECIMAL_DIGITS_MAX: u32 = 38;
/// Up to this many digits, every way to convert a decimal gives the same double.
const DOUBLE_DIGITS_MAX: u32 = 15;
const INT_DIGITS: u32 = 10;
const LONG_DIGITS: u32 = 20;
const NOT_SQL: &str = "a part of its WHERE clause is not an SQL condition";

/// A column in a condition.
struct Operand {
    /// As a row filter names it.
    name: String,
    kind: SimpleType,
}

impl Scope<'_> {
    pub(super) fn filter(&self, predicate: &Predicate) -> Result<String, String> {
        self.condition(predicate, &[])
    }

    /// `siblings` are the operands of the `AND` directly around it.
    fn condition(&self, predicate: &Predicate, siblings: &[Predicate]) -> Result<String, String> {
        Ok(match predicate {
            Predicate::And(all) => self.operands(all, all)?.join(" AND "),
            Predicate::Or(all) => self.operands(all, &[])?.join(" OR "),
            Predicate::Not(inner) => format!("NOT ({})", self.filter(inner)?),
            Predicate::Constant(value) => value.to_string(),
            Predicate::IsNull(column) => format!("{} IS NULL", self.operand(column)?.name),
            Predicate::Compare { column, comparison, literal } => {
                let operand = self.operand(column)?;
                if matches!(comparison, Comparison::Greater | Comparison::GreaterOrEqual)
                    && !siblings.iter().any(|other| is_upper_bound(other, column))
                {
                    self.check_nan(&operand)?;
                }
                let value = operand.literals(std::slice::from_ref(literal), false)?;
                format!("{} {} {value}", operand.name, symbol(*comparison))
            }
            Predicate::In(column, literals) => {
                let operand = self.operand(column)?;
                format!("{} IN ({})", operand.name, operand.literals(literals, true)?)
            }
            Predicate::Like(column, pattern) => match self.operand(column)? {
                Operand { name, kind: SimpleType::String } => {
                    format!("{name} LIKE {}", quoted(pattern))
                }
                Operand { name, .. } => {
                    return Err(format!("it uses LIKE on {name}, which is not a string"));
                }
            },
            Predicate::CompareColumns(left, comparison, right) => {
                let left = self.operand(left)?;
                let right = self.operand(right)?;
                let is_integer = |kind| matches!(kind, SimpleType::Int | SimpleType::Long);
                let text = format!("{} {} {}", left.name, symbol(*comparison), right.name);
                if left.kind != right.kind && !(is_integer(left.kind) && is_integer(right.kind)) {
                    return Err(format!(
                        "it uses an implicit cast in {text}; compare columns of one type"
                    ));
                }
                self.check_nan(&left)?;
                text
            }
            Predicate::Unknown => return Err(NOT_SQL.to_owned()),
        })
    }

    fn operands(&self, all: &[Predicate], siblings: &[Predicate]) -> Result<Vec<String>, String> {
        let operand = |one: &Predicate| match one {
            Predicate::Or(_) if !siblings.is_empty() => {
                self.filter(one).map(|text| format!("({text})"))
            }
            _ => self.condition(one, siblings),
        };
        all.iter().map(operand).collect()
    }

    fn operand(&self, column: &ColumnRef) -> Result<Operand, String> {
        let ColumnRef::Sql(name) = column else {
            return Err(NOT_SQL.to_owned());
        };
        let fields =
            Vec::from_iter(self.resolve(name)?.into_iter().map(|at| &self.table.columns[at]));
        let names = fields.iter().map(|field| format!("`{}`", field.name.replace('`', "``")));
        let kind = match fields.last().map(|field| field.kind) {
            Some(ColumnType::Simple(name)) => SimpleType::parse(name),
            _ => SimpleType::Other,
        };
        Ok(Operand { name: Vec::from_iter(names).join("."), kind })
    }

    /// In Spark and in row filters, NaN equals itself and exceeds every number. In Trino it does neither.
    fn check_nan(&self, Operand { name, kind }: &Operand) -> Result<(), String> {
        if self.dialect == Dialect::Trino && matches!(kind, SimpleType::Float | SimpleType::Double)
        {
            return Err(format!(
                "it compares {name} in a way that treats NaN differently in Trino and in a row filter; compare it \
                 with numbers, and give it an upper bound, as with BETWEEN"
            ));
        }
        Ok(())
    }
}

/// Whether a condition is false where the column is NaN, in every engine.
fn is_upper_bound(condition: &Predicate, of: &ColumnRef) -> bool {
    matches!(condition,
        Predicate::Compare { column, comparison: Comparison::Less | Comparison::LessOrEqual, literal }
            if column == of && literal.written_as != LiteralType::Null)
}

fn symbol(comparison: Comparison) -> &'static str {
    match comparison {
        Comparison::Equal => "=",
        Comparison::NotEqual => "<>",
        Comparison::Less => "<",
        Comparison::LessOrEqual => "<=",
        Comparison::Greater => ">",
        Comparison::GreaterOrEqual => ">=",
    }
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn without_suffix(number: &str) -> &str {
    number.trim_end_matches(char::is_alphabetic)
}

/// How many digits an exact number has before and after its point.
fn digits(number: &str) -> Option<(u32, u32)> {
    let Value::Decimal(value, scale) = Kind::Decimal.parse(without_suffix(number))? else {
        return None;
    };
    Some(((value.unsigned_abs().checked_ilog10().unwrap_or(0) + 1).saturating_sub(scale), scale))
}

impl Operand {
    /// The literals that it is compared with, separated by commas.
    fn literals(&self, all: &[Literal], is_list: bool) -> Result<String, String> {
        let name = &self.name;
        let literal = |literal: &Literal| {
            self.literal(literal, is_list).ok_or_else(|| {
                let text = match literal.written_as {
                    LiteralType::Number | LiteralType::Double | LiteralType::Bool => {
                        literal.text.clone()
                    }
                    _ => quoted(&literal.text),
                };
                format!(
                    "it compares {name} with {text}, which takes an implicit cast; {}",
                    self.remedy()
                )
            })
        };
        let texts: Vec<String> = all.iter().map(literal).collect::<Result<_, _>>()?;
        if self.common_precision(all) > DECIMAL_DIGITS_MAX {
            return Err(format!(
                "it compares {name} in more than {DECIMAL_DIGITS_MAX} digits, so the engine may round; write numbers \
                 with the column's scale"
            ));
        }
        Ok(texts.join(", "))
    }

    /// The digits of the decimal type that holds the column and all these numbers.
    fn common_precision(&self, all: &[Literal]) -> u32 {
        let (mut whole, mut fraction) = match self.kind {
            SimpleType::Int => (INT_DIGITS, 0),
            SimpleType::Long => (LONG_DIGITS, 0),
            SimpleType::Decimal { precision, scale } => {
                (u32::from(precision.saturating_sub(scale)), u32::from(scale))
            }
            _ => return 0,
        };
        for Literal { text, .. } in all {
            let Some((before, after)) = digits(text) else { continue };
            let of_type = match after {
                0 if text.parse::<i32>().is_ok() => INT_DIGITS,
                0 => LONG_DIGITS,
                _ => 0,
            };
            (whole, fraction) = (whole.max(before).max(of_type), fraction.max(after));
        }
        whole + fraction
    }

    fn literal(&self, literal: &Literal, is_list: bool) -> Option<String> {
        use LiteralType as L;
        use SimpleType as T;
        let text = literal.text.as_str();
        let number = without_suffix(&literal.text);
        match (self.kind, literal.written_as) {
            (_, L::Null) => Some("NULL".to_owned()),
            (T::Boolean, L::Bool) => Some(text.to_owned()),
            (T::String, L::Quoted) => Some(quoted(text)),
            (T::Int | T::Long | T::Decimal { .. }, L::Number) => {
                digits(text).map(|_| number.to_owned())
            }
            (T::Float | T::Double, L::Number | L::Double) => {
                let value = number.parse::<f64>().ok().filter(|value| value.is_finite())?;
                let is_short = |(before, after): (u32, u32)| before + after <= DOUBLE_DIGITS_MAX;
                let is_exact = (literal.written_as == L::Double
                    || digits(text).is_some_and(is_short))
                    && (self.kind == T::Double || f64::from(number.parse::<f32>().ok()?) == value);
                // Spark looks up a long list in a set, where -0.0 is not 0.0.
                (is_exact && !(is_list && value == 0.0)).then(|| number.to_owned())
            }
            (T::Date, L::Quoted | L::Date) | (T::Timestamp, L::Date) => Kind::Date
                .parse(text)
                .filter(|_| text.trim() == text)
                .map(|_| format!("DATE '{text}'")),
            // For a list, Spark casts the column to a string instead.
            (_, L::Quoted) if is_list => None,
            (T::Timestamp | T::TimestampTz, L::Quoted | L::Timestamp) => {
                let (text, has_zone) = timestamp(text)?;
                (has_zone == (self.kind == T::TimestampTz)).then(|| format!("TIMESTAMP '{text}'"))
            }
            _ => None,
        }
    }

    fn remedy(&self) -> &'static str {
        match self.kind {
            SimpleType::Boolean => "write TRUE or FALSE",
            SimpleType::String => "write a string",
            SimpleType::Int | SimpleType::Long | SimpleType::Decimal { .. } => {
                "write a number without quotes or an exponent"
            }
            SimpleType::Float => {
                "write a number that a 32-bit float holds exactly, such as 0.5, and test for zero with ="
            }
            SimpleType::Double => "write a number such as 1.5E0, and test for zero with =",
            SimpleType::Date => "write a date such as DATE '2026-01-31'",
            SimpleType::Timestamp => {
                "write a time without a time zone, such as TIMESTAMP '2026-01-31 12:00:00' (in Spark, TIMESTAMP_NTZ)"
            }
            SimpleType::TimestampTz => {
                "state the time zone, as in TIMESTAMP '2026-01-31 12:00:00+00:00'"
            }
            _ => "move that condition to --row-filter",
        }
    }
}
