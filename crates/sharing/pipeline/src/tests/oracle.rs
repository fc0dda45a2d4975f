//! Random filters as SQL, each with a naive evaluator for one row.

use super::Dice;
use super::tables::{Cell, Column, Shape};
use super::types::Type;

/// In this order, `AND` is the minimum and `OR` the maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Truth {
    False,
    Null,
    True,
}

type Evaluate = Box<dyn Fn(&[Cell]) -> Truth>;

pub(super) struct Filter {
    pub(super) sql: String,
    /// Of its outermost operator: 0 for `OR`, 1 for `AND`, 2 for any other.
    precedence: u8,
    pub(super) truth: Evaluate,
}

/// A column that a filter can name.
struct Named<'a> {
    path: Vec<usize>,
    sql: String,
    shape: &'a Shape,
}

const OPERATORS: [&str; 8] = ["=", "==", "<>", "!=", "<", "<=", ">", ">="];
const PATTERNS: [&str; 8] = ["", "%", "_", "a%", "%b", "%a%b", "_b_b", "b_c%"];

impl From<bool> for Truth {
    fn from(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }
}

fn compare(left: Option<usize>, operator: &str, right: Option<usize>) -> Truth {
    let (Some(left), Some(right)) = (left, right) else {
        return Truth::Null;
    };
    Truth::from(match operator {
        "=" | "==" => left == right,
        "<>" | "!=" => left != right,
        "<" => left < right,
        "<=" => left <= right,
        ">" => left > right,
        _ => left >= right,
    })
}

fn is_like(text: &[char], pattern: &[char]) -> bool {
    match (pattern, text) {
        (['%', rest @ ..], _) => (0..=text.len()).any(|n| is_like(&text[n..], rest)),
        ([wanted, rest @ ..], [found, more @ ..]) => {
            (*wanted == '_' || wanted == found) && is_like(more, rest)
        }
        _ => pattern.is_empty() && text.is_empty(),
    }
}

fn named<'a>(dice: &Dice, columns: &'a [Column]) -> Vec<Named<'a>> {
    let mut all = Vec::new();
    for (at, Column { name, shape, .. }) in columns.iter().enumerate() {
        let spellings =
            [name.clone(), name.to_uppercase(), format!("`{name}`"), format!("\"{name}\"")];
        let sql = dice.pick(&spellings).clone();
        if let Shape::Struct(fields) = shape {
            all.extend(named(dice, fields).into_iter().map(|inner| Named {
                path: [vec![at], inner.path].concat(),
                sql: format!("{sql}.{}", inner.sql),
                shape: inner.shape,
            }));
        }
        let path = vec![at];
        all.push(Named { path, sql, shape });
    }
    all
}

impl Named<'_> {
    fn rank(&self) -> impl Fn(&[Cell]) -> Option<usize> + use<> {
        let path = self.path.clone();
        move |row| match Cell::at(row, &path) {
            Cell::Ranked(rank, _) => Some(*rank),
            _ => None,
        }
    }
}

impl Filter {
    /// On these first columns of a table.
    pub(super) fn random(dice: &Dice, columns: &[Column]) -> Self {
        Self::tree(dice, &named(dice, columns), dice.below(4))
    }

    fn new(sql: String, truth: impl Fn(&[Cell]) -> Truth + 'static) -> Self {
        Self { sql, precedence: 2, truth: Box::new(truth) }
    }

    fn operand(&self, dice: &Dice, precedence: u8) -> String {
        if self.precedence < precedence || dice.one_in(5) {
            format!("({})", self.sql)
        } else {
            self.sql.clone()
        }
    }

    fn negated(self, sql: String) -> Self {
        Self::new(sql, move |row| match (self.truth)(row) {
            Truth::False => Truth::True,
            Truth::Null => Truth::Null,
            Truth::True => Truth::False,
        })
    }

    fn tree(dice: &Dice, columns: &[Named<'_>], depth: usize) -> Self {
        if depth == 0 {
            return Self::condition(dice, columns);
        }
        let left = Self::tree(dice, columns, depth - 1);
        if dice.one_in(3) {
            let sql = format!("NOT {}", left.operand(dice, 2));
            return left.negated(sql);
        }
        let right = Self::tree(dice, columns, dice.below(depth));
        let (word, precedence) = *dice.pick(&[("OR", 0), ("and", 1)]);
        let combine = if precedence == 0 { Truth::max } else { Truth::min };
        let a = left.operand(dice, precedence);
        let b = right.operand(dice, precedence);
        let truth = move |row: &[Cell]| combine((left.truth)(row), (right.truth)(row));
        Self { precedence, ..Self::new(format!("{a} {word} {b}"), truth) }
    }

    /// In the text of a condition, `#` is where `NOT` may stand.
    fn condition(dice: &Dice, columns: &[Named<'_>]) -> Self {
        let column = dice.pick(columns);
        let value = dice.one_in(2);
        let path = column.path.clone();
        let mut filter = match column.shape {
            _ if dice.one_in(30) => Self::new(value.to_string(), move |_| value.into()),
            Shape::Typed(kind) if !dice.one_in(8) => Self::comparison(dice, columns, column, kind),
            _ => Self::new(format!("{} IS #NULL", column.sql), move |row| {
                matches!(Cell::at(row, &path), Cell::Null).into()
            }),
        };
        if filter.sql.contains('#') && dice.one_in(2) {
            let sql = filter.sql.replace('#', "NOT ");
            return filter.negated(sql);
        }
        filter.sql = filter.sql.replace('#', "");
        filter
    }

    fn comparison(dice: &Dice, columns: &[Named<'_>], column: &Named<'_>, kind: &Type) -> Self {
        let literal = || match *dice.pick(&kind.literals()) {
            _ if dice.one_in(12) => (None, "NULL"),
            (rank, text) => (Some(rank), text),
        };
        let name = &column.sql;
        let rank = column.rank();
        let operator = *dice.pick(&OPERATORS);
        let (first, a) = literal();
        let (second, b) = literal();
        match (dice.below(8), kind.name) {
            (0, _) => {
                let list: Vec<_> = (0..=dice.below(4)).map(|_| literal()).collect();
                let texts: Vec<&str> = list.iter().map(|(_, text)| *text).collect();
                Self::new(format!("{name} #IN ({})", texts.join(",")), move |row| {
                    let each = list.iter().map(|(item, _)| compare(rank(row), "=", *item));
                    each.max().unwrap()
                })
            }
            (1, _) => Self::new(format!("{name} #BETWEEN {a} AND {b}"), move |row| {
                compare(rank(row), ">=", first).min(compare(rank(row), "<=", second))
            }),
            (2, _) => {
                let is_alike = |other: &&Named<'_>| matches!(other.shape, Shape::Typed(t) if t.ranks == kind.ranks);
                let other = *dice.pick(&columns.iter().filter(is_alike).collect::<Vec<_>>());
                let sql = format!("{name} {operator} {}", other.sql);
                let other = other.rank();
                Self::new(sql, move |row| compare(rank(row), operator, other(row)))
            }
            (3 | 4, "string") => {
                let pattern = *dice.pick(&PATTERNS);
                let path = column.path.clone();
                let chars = |text: &str| text.chars().collect::<Vec<_>>();
                Self::new(format!("{name} #LIKE '{pattern}'"), move |row| {
                    let text = Cell::at(row, &path).text();
                    text.map_or(Truth::Null, |text| is_like(&chars(text), &chars(pattern)).into())
                })
            }
            (3, "boolean") => Self::new(name.clone(), move |row| compare(rank(row), "=", Some(1))),
            (4, "boolean") => {
                let (wanted, text) = *dice.pick(&kind.literals());
                Self::new(format!("{name} IS #{text}"), move |row| {
                    (rank(row) == Some(wanted)).into()
                })
            }
            (5, _) => Self::new(format!("{a} {operator} {name}"), move |row| {
                compare(first, operator, rank(row))
            }),
            _ => Self::new(format!("{name}{operator}{a}"), move |row| {
                compare(rank(row), operator, first)
            }),
        }
    }
}
