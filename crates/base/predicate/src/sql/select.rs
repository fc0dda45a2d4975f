//! The grammar of a view's query: `SELECT columns FROM table [alias] [WHERE filter]`.

use super::lexer::{Token, TokenKind, tokens};
use super::parser::{Parsed, Parser, SESSION_VALUES};
use super::{Dialect, FILTER_BYTES_MAX};
use crate::Predicate;

/// Room for the longest filter, and for thousands of columns.
const QUERY_BYTES_MAX: usize = 4 * FILTER_BYTES_MAX;
/// Keywords of what a query must not have. Where there are several, the error names the first of this list.
const KEYWORDS: [&str; 24] = [
    "JOIN",
    "UNION",
    "INTERSECT",
    "EXCEPT",
    "MINUS",
    "GROUP BY",
    "HAVING",
    "DISTINCT FROM",
    "DISTINCT",
    "LATERAL",
    "PIVOT",
    "UNPIVOT",
    "TABLESAMPLE",
    "AS OF",
    "OVER",
    "ORDER BY",
    "SORT BY",
    "CLUSTER BY",
    "DISTRIBUTE BY",
    "LIMIT",
    "FETCH",
    "OFFSET",
    "CASE",
    "VALUES",
];
const OPERATORS: [&str; 9] = ["+", "-", "*", "/", "%", "||", "<=>", "[", ":"];

/// The levels of a dotted name.
pub type Name = Vec<String>;

#[derive(Clone, Debug)]
pub enum Item {
    /// Without its alias: engines take the names of a view's columns from its schema.
    Column(Name),
    /// With its qualifier, which may be empty.
    Star(Name),
}

#[derive(Clone, Debug)]
pub struct Select {
    pub dialect: Dialect,
    pub items: Vec<Item>,
    pub table: Name,
    pub alias: Option<String>,
    pub filter: Option<Predicate>,
}

pub fn parse(text: &str, dialect: Dialect) -> Parsed<Select> {
    if text.len() > QUERY_BYTES_MAX {
        return Err(format!("its query is longer than {QUERY_BYTES_MAX} bytes"));
    }
    if dialect == Dialect::Spark && text.contains("${") {
        return Err(
            "it uses ${...}, which Spark replaces with a variable; write the value".to_owned()
        );
    }
    let tokens = tokens(text, dialect)?;
    let mut parser = Parser::new(&tokens, dialect);
    parser.select(dialect).map_err(|problem| {
        match unsupported_construct(&tokens, tokens.len() - parser.rest.len()) {
            Some(construct) => format!("it uses {construct}"),
            None => problem,
        }
    })
}

/// Names what made the parser stop before the token `at`.
fn unsupported_construct(tokens: &[Token<'_>], at: usize) -> Option<String> {
    // The parser may have taken the first keywords for an alias.
    let near = &tokens[at.saturating_sub(2)..];
    let is_near = |keywords: &&str| {
        let words: Vec<&str> = keywords.split(' ').collect();
        near.windows(words.len())
            .any(|found| found.iter().zip(&words).all(|(token, word)| token.is(word)))
    };
    if tokens.first()?.is("with") {
        return Some("WITH".to_owned());
    }
    if let Some(keywords) = KEYWORDS.into_iter().find(is_near) {
        return Some(keywords.to_owned());
    }
    if tokens.iter().filter(|token| token.is("select")).count() > 1 {
        return Some("a subquery".to_owned());
    }
    match &tokens[at..] {
        [next, ..] if SESSION_VALUES.iter().any(|word| next.is(word)) => Some(format!(
            "{}, which depends on the reader's session; move that condition to --row-filter, which has current_date \
             in UTC and current_recipient('NAME')",
            next.text
        )),
        [next, open, ..] if matches!(next.kind, TokenKind::Name(_)) && open.is("(") => {
            Some(format!("the function {}()", next.text))
        }
        [next, ..] if OPERATORS.contains(&next.text) => Some(format!("the operator {}", next.text)),
        _ => None,
    }
}

impl Parser<'_> {
    fn select(&mut self, dialect: Dialect) -> Parsed<Select> {
        let is_enclosed = self.take("(");
        if !self.take("select") || self.take("distinct") {
            return Err("its query does not begin with SELECT".to_owned());
        }
        self.take("all");
        let items = self.list(",", Self::item)?;
        if !self.take("from") {
            return Err(self.not_a_column());
        }
        let mut table = self.name().ok_or("FROM is not followed by the name of a table")?;
        if dialect == Dialect::Trino {
            // Also quoted names.
            table.iter_mut().for_each(|part| *part = part.to_lowercase());
        }
        let alias = self.alias()?;
        if self.take(",") {
            return Err("it uses a JOIN, written with a comma".to_owned());
        }
        let filter = self.take("where").then(|| self.or(0)).transpose()?;
        if is_enclosed {
            self.expect(")")?;
        }
        self.take(";");
        match self.rest {
            [] => Ok(Select { dialect, items, table, alias, filter }),
            _ => Err(self.unexpected()),
        }
    }

    fn item(&mut self) -> Parsed<Item> {
        if self.take("*") {
            return Ok(Item::Star(Vec::new()));
        }
        if let [Token { kind: TokenKind::QualifiedStar(qualifier), .. }, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok(Item::Star(qualifier.clone()));
        }
        let name = self.name().ok_or_else(|| self.not_a_column())?;
        self.alias()?;
        Ok(Item::Column(name))
    }

    fn not_a_column(&self) -> String {
        match self.rest.first() {
            Some(token) => format!(
                "it selects a constant or an expression, at {}; select only columns",
                token.text
            ),
            None => "its query has no FROM".to_owned(),
        }
    }

    /// Takes a name that is neither a keyword nor a function, if one is next.
    fn name(&mut self) -> Option<Name> {
        let (token, rest) = self.rest.split_first()?;
        let is_keyword = self.is_reserved(token) || token.is("from") || token.is("where");
        match &token.kind {
            TokenKind::Name(parts)
                if !is_keyword && !rest.first().is_some_and(|next| next.is("(")) =>
            {
                self.rest = rest;
                Some(parts.clone())
            }
            _ => None,
        }
    }

    fn alias(&mut self) -> Parsed<Option<String>> {
        let is_required = self.take("as");
        match self.name().as_deref() {
            Some([alias]) => Ok(Some(alias.clone())),
            None if !is_required => Ok(None),
            _ => Err("an alias is not a plain name; quote it".to_owned()),
        }
    }
}
