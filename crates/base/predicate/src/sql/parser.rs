//! The grammar of SQL predicates, by recursive descent.

use super::lexer::{Token, TokenKind, is_in_word, tokens};
use super::timestamps::check_timestamp_keyword;
use super::{Dialect, GRAMMAR};
use crate::{COMPARISONS_MAX, PREDICATE_DEPTH_MAX};
use crate::{ColumnRef, Comparison, Literal, LiteralType, Predicate};

/// Levels of parentheses and `NOT` in a filter.
const FILTER_DEPTH_MAX: usize = 50;
/// Days that a filter adds to or subtracts from the current date.
const ADDED_DAYS_MAX: i64 = 100_000;
/// Words that are never a column, unless they are quoted.
const RESERVED: [&str; 4] = ["and", "or", "not", "case"];
/// Further ones of filters.
const RESERVED_IN_FILTERS: [&str; 13] = [
    "is",
    "in",
    "between",
    "like",
    "select",
    "exists",
    "null",
    "true",
    "false",
    "current_date",
    "current_timestamp",
    "current_user",
    "session_user",
];

/// Functions without parentheses, whose values depend on the session that reads a view.
pub(super) const SESSION_VALUES: [&str; 11] = [
    "current_date",
    "current_time",
    "current_timestamp",
    "localtime",
    "localtimestamp",
    "current_user",
    "session_user",
    "current_role",
    "current_catalog",
    "current_schema",
    "current_path",
];

pub(super) type Parsed<T = Predicate> = Result<T, String>;

enum Operand {
    Column(ColumnRef),
    Literal(Literal),
}

pub(super) struct Parser<'a> {
    pub(super) rest: &'a [Token<'a>],
    dialect: Dialect,
    /// An `IN` list counts as one.
    n_conditions: usize,
}

pub(super) fn parse(text: &str, dialect: Dialect) -> Parsed {
    let tokens = tokens(text, dialect).map_err(|problem| format!("{problem}; {GRAMMAR}"))?;
    let mut parser = Parser::new(&tokens, dialect);
    let predicate = parser.or(0)?;
    match parser.rest {
        [] => Ok(predicate),
        _ => Err(parser.unexpected()),
    }
}

fn ends_operand(token: &Token<'_>) -> bool {
    token.is("and") || token.is("or") || token.is(")")
}

/// Tokens of the operand of `AND` or `OR` that these begin with. `None` when its end can't be told.
fn operand_len(tokens: &[Token<'_>]) -> Option<usize> {
    let mut depth = 0_usize;
    let mut is_in_between = false;
    for (at, token) in tokens.iter().enumerate() {
        match token {
            _ if token.is("(") => depth += 1,
            _ if depth > 0 => depth -= usize::from(token.is(")")),
            _ if token.is("case") || token.is("xor") => return None,
            _ if token.is("between") => is_in_between = true,
            _ if token.is("and") && is_in_between => is_in_between = false,
            _ if ends_operand(token) => return Some(at),
            _ => {}
        }
    }
    (depth == 0).then_some(tokens.len())
}

fn compare(left: Operand, comparison: Comparison, right: Operand) -> Parsed {
    match (left, right) {
        (Operand::Column(column), Operand::Literal(literal)) => {
            Ok(Predicate::Compare { column, comparison, literal })
        }
        (Operand::Column(left), Operand::Column(right)) => {
            Ok(Predicate::CompareColumns(left, comparison, right))
        }
        (left, right @ Operand::Column(_)) => compare(right, comparison.mirrored(), left),
        _ => Err("one side of a comparison must be a column".to_owned()),
    }
}

impl<'a> Parser<'a> {
    pub(super) fn new(tokens: &'a [Token<'a>], dialect: Dialect) -> Self {
        Self { rest: tokens, dialect, n_conditions: 0 }
    }

    pub(super) fn unexpected(&self) -> String {
        match self.rest.first() {
            Some(token) => format!("unexpected {}; {GRAMMAR}", token.text),
            None => format!("it ends too early; {GRAMMAR}"),
        }
    }

    /// Takes a keyword or punctuation, if it is next.
    pub(super) fn take(&mut self, text: &str) -> bool {
        let is_next = self.rest.first().is_some_and(|token| token.is(text));
        self.rest = &self.rest[usize::from(is_next)..];
        is_next
    }

    pub(super) fn expect(&mut self, text: &str) -> Parsed<()> {
        if self.take(text) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// One item or more, with a separator between them.
    pub(super) fn list<T>(
        &mut self,
        separator: &str,
        item: impl Fn(&mut Self) -> Parsed<T>,
    ) -> Parsed<Vec<T>> {
        let mut all = vec![item(self)?];
        while self.take(separator) {
            all.push(item(self)?);
        }
        Ok(all)
    }

    pub(super) fn or(&mut self, depth: usize) -> Parsed {
        let joined =
            |mut all: Vec<Predicate>, join: fn(Vec<Predicate>) -> Predicate| match all.len() {
                1 => all.remove(0),
                _ => join(all),
            };
        let and = |this: &mut Self| {
            let all = this.list("and", |this| this.operand_of_and(depth))?;
            Ok(joined(all, Predicate::And))
        };
        Ok(joined(self.list("or", and)?, Predicate::Or))
    }

    /// In a hint, an operand that is not understood is skipped.
    fn operand_of_and(&mut self, depth: usize) -> Parsed {
        let start = self.rest;
        let parsed = self.not(depth).and_then(|parsed| match self.rest.first() {
            Some(token) if !ends_operand(token) => Err(self.unexpected()),
            _ => Ok(parsed),
        });
        match parsed {
            Err(error) if self.dialect == Dialect::Hint => {
                let len = operand_len(start).filter(|len| *len > 0).ok_or(error)?;
                self.rest = &start[len..];
                Ok(Predicate::Unknown)
            }
            parsed => parsed,
        }
    }

    fn not(&mut self, depth: usize) -> Parsed {
        let depth_max = match self.dialect {
            Dialect::Hint => PREDICATE_DEPTH_MAX,
            Dialect::Filter | Dialect::Spark | Dialect::Trino => FILTER_DEPTH_MAX,
        };
        if depth > depth_max {
            return Err(format!("it is nested more than {depth_max} levels deep"));
        }
        if self.take("not") {
            return Ok(self.not(depth + 1)?.negated());
        }
        if self.take("(") {
            let inner = self.or(depth + 1)?;
            return self.expect(")").map(|()| inner);
        }
        self.n_conditions += 1;
        if self.n_conditions > COMPARISONS_MAX {
            return Err(format!(
                "it has more than {COMPARISONS_MAX} conditions; use IN for lists of values"
            ));
        }
        self.condition()
    }

    fn condition(&mut self) -> Parsed {
        let left = self.operand()?;
        if let [token, rest @ ..] = self.rest
            && let TokenKind::Compare(comparison) = token.kind
        {
            self.rest = rest;
            return compare(left, comparison, self.operand()?);
        }
        let column = match left {
            Operand::Column(column) => column,
            Operand::Literal(literal) if literal.written_as == LiteralType::Bool => {
                return Ok(Predicate::Constant(literal.text == "true"));
            }
            Operand::Literal(_) => return Err(self.unexpected()),
        };
        let is_test = self.take("is");
        let is_negated = self.take("not");
        let predicate = if is_test {
            self.test(column)?
        } else if self.take("in") {
            self.expect("(")?;
            let literals = self.list(",", |this| match this.operand()? {
                Operand::Literal(literal) => Ok(literal),
                Operand::Column(_) => Err("IN takes a list of literals".to_owned()),
            })?;
            self.expect(")")?;
            Predicate::In(column, literals)
        } else if self.take("between") {
            let column = || Operand::Column(column.clone());
            let low = compare(column(), Comparison::GreaterOrEqual, self.operand()?)?;
            self.expect("and")?;
            let high = compare(column(), Comparison::LessOrEqual, self.operand()?)?;
            Predicate::And(vec![low, high])
        } else if self.take("like") {
            match self.operand()? {
                Operand::Literal(pattern) if pattern.written_as == LiteralType::Quoted => {
                    Predicate::Like(column, pattern.text)
                }
                _ => return Err("LIKE takes a pattern in single quotes".to_owned()),
            }
        } else if is_negated {
            return Err(self.unexpected());
        } else {
            Predicate::equals(column, true)
        };
        Ok(if is_negated { predicate.negated() } else { predicate })
    }

    /// What follows `IS [NOT]`.
    fn test(&mut self, column: ColumnRef) -> Parsed {
        let is_null = Predicate::IsNull(column.clone());
        if self.take("null") {
            return Ok(is_null);
        }
        let value = self.take("true");
        if !value {
            self.expect("false")?;
        }
        let equals = Predicate::equals(column, value);
        Ok(Predicate::And(vec![is_null.negated(), equals]))
    }

    fn operand(&mut self) -> Parsed<Operand> {
        if self.dialect == Dialect::Filter
            && let Some(parameter) = self.parameter()?
        {
            return Ok(Operand::Literal(parameter));
        }
        let [token, rest @ ..] = self.rest else {
            return Err(self.unexpected());
        };
        let literal = |text: &str, written_as| Operand::Literal(Literal::new(text, written_as));
        let is_timestamp = token.is("timestamp") || token.is("timestamp_ntz");
        let (operand, rest) = match (&token.kind, rest.first().map(|next| &next.kind)) {
            (TokenKind::Number(number), _) => (Operand::Literal(number.clone()), rest),
            (TokenKind::String(text), _) => (literal(text, LiteralType::Quoted), rest),
            (_, Some(TokenKind::String(text))) if token.is("date") => {
                (literal(text, LiteralType::Date), &rest[1..])
            }
            (_, Some(TokenKind::String(text))) if is_timestamp => {
                if self.dialect == Dialect::Spark {
                    check_timestamp_keyword(text, token.is("timestamp"))?;
                }
                (literal(text, LiteralType::Timestamp), &rest[1..])
            }
            (_, Some(TokenKind::String(text)))
                if self.dialect == Dialect::Trino && token.is("decimal") =>
            {
                (literal(text, LiteralType::Number), &rest[1..])
            }
            _ if token.is("null") => (literal("", LiteralType::Null), rest),
            _ if token.is("true") => (literal("true", LiteralType::Bool), rest),
            _ if token.is("false") => (literal("false", LiteralType::Bool), rest),
            (TokenKind::Name(parts), _) if !self.is_reserved(token) => {
                if rest.first().is_some_and(|next| next.is("(")) {
                    let name = token.text;
                    return Err(format!("functions such as {name}() are not supported; {GRAMMAR}"));
                }
                (Operand::Column(ColumnRef::Sql(parts.clone())), rest)
            }
            _ => return Err(self.unexpected()),
        };
        self.rest = rest;
        Ok(operand)
    }

    /// A value that depends on the request, if one is next.
    fn parameter(&mut self) -> Parsed<Option<Literal>> {
        if self.take("current_date") {
            if self.take("(") {
                self.expect(")")?;
            }
            let days = self.added_days().filter(|days| days.abs() <= ADDED_DAYS_MAX);
            let days = days.ok_or("current_date takes whole days, as in current_date - 90")?;
            return Ok(Some(Literal::new(days.to_string(), LiteralType::CurrentDate)));
        }
        let (function, kind) = match self.rest {
            [name, open, ..] if open.is("(") && name.is("current_recipient") => {
                (name.text, LiteralType::Property)
            }
            [name, open, ..] if open.is("(") && name.is("current_recipient_claim") => {
                (name.text, LiteralType::Claim)
            }
            _ => return Ok(None),
        };
        match self.rest.get(2).map(|token| &token.kind) {
            Some(TokenKind::String(name)) if !name.is_empty() => {
                self.rest = &self.rest[3..];
                self.expect(")").map(|()| Some(Literal::new(name, kind)))
            }
            _ => Err(format!("{function}() takes a name in single quotes")),
        }
    }

    /// Nothing, or a sign and `90` or `INTERVAL 90 DAYS`. The lexer joins a sign to a number that follows directly.
    fn added_days(&mut self) -> Option<i64> {
        let sign = match self.rest.first() {
            Some(token) if token.text.starts_with('-') => -1,
            Some(token) if token.text.starts_with('+') => 1,
            _ => return Some(0),
        };
        let is_joined = !(self.take("-") || self.take("+"));
        let is_interval = self.take("interval");
        let (number, rest) = self.rest.split_first()?;
        self.rest = rest;
        let days: u32 = match &number.kind {
            TokenKind::String(text) if is_interval => text.parse().ok()?,
            _ => number.text[usize::from(is_joined)..].parse().ok()?,
        };
        (!is_interval || self.take("day") || self.take("days")).then_some(sign * i64::from(days))
    }

    pub(super) fn is_reserved(&self, name: &Token<'_>) -> bool {
        if self.dialect == Dialect::Hint {
            return RESERVED.iter().any(|word| name.is(word));
        }
        let first = name.text.split(|c| !is_in_word(c)).next().unwrap_or("");
        let mut reserved = RESERVED.iter().chain(&RESERVED_IN_FILTERS);
        reserved.any(|word| word.eq_ignore_ascii_case(first))
            || (self.dialect.is_of_view() && SESSION_VALUES.iter().any(|word| name.is(word)))
    }
}
