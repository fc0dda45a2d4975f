//! Splits SQL into tokens. Text whose structure differs between engines (escapes, comments, `||`) is an error,
//! unless the dialect says which engine reads it.

use super::Dialect;
use crate::COMPARISONS_MAX;
use crate::{Comparison, Literal, LiteralType};

/// Tokens of one hint: enough for all the comparisons that a query may have.
const HINT_TOKENS_MAX: usize = 8 * COMPARISONS_MAX;
const OPERATORS: [(&str, Comparison); 8] = [
    ("<>", Comparison::NotEqual),
    ("!=", Comparison::NotEqual),
    ("<=", Comparison::LessOrEqual),
    (">=", Comparison::GreaterOrEqual),
    ("==", Comparison::Equal),
    ("=", Comparison::Equal),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];

pub(super) struct Token<'a> {
    /// As it was written, with any quotes.
    pub(super) text: &'a str,
    pub(super) kind: TokenKind,
}

pub(super) enum TokenKind {
    /// A keyword, or the levels of a column's name.
    Name(Vec<String>),
    /// `t.*` in a view, with the levels before the star.
    QualifiedStar(Vec<String>),
    String(String),
    Number(Literal),
    Compare(Comparison),
    /// Punctuation, or something that no condition has.
    Other,
}

impl Token<'_> {
    /// Whether it is this keyword or punctuation.
    pub(super) fn is(&self, text: &str) -> bool {
        self.text.eq_ignore_ascii_case(text)
    }
}

pub(super) fn tokens(text: &str, dialect: Dialect) -> Result<Vec<Token<'_>>, String> {
    let mut tokens = Vec::new();
    let mut rest = skip_space(text, dialect)?;
    while let Some(first) = rest.chars().next() {
        if dialect == Dialect::Hint && tokens.len() == HINT_TOKENS_MAX {
            return Err(format!("it has more than {HINT_TOKENS_MAX} tokens"));
        }
        let (kind, after) = token(rest, first, dialect)?;
        let text = &rest[..rest.len() - after.len()];
        tokens.push(Token { text, kind });
        rest = skip_space(after, dialect)?;
    }
    Ok(tokens)
}

/// Skips white space, and in a view also comments.
fn skip_space(mut text: &str, dialect: Dialect) -> Result<&str, String> {
    text = text.trim_start();
    while dialect.is_of_view() && (text.starts_with("--") || text.starts_with("/*")) {
        let body = &text[2..];
        let (end, is_plain) = if text.starts_with("--") {
            let end = body.find(['\n', '\r']).unwrap_or(body.len());
            (end, !body[..end].ends_with('\\'))
        } else {
            let end = body.find("*/").ok_or("a closing */ is missing")? + 2;
            (end, !body.starts_with('+') && !body[..end].contains("/*"))
        };
        if dialect == Dialect::Spark && !is_plain {
            return Err(
                "it has a query hint, or a nested or continued comment; remove it".to_owned()
            );
        }
        text = body[end..].trim_start();
    }
    Ok(text)
}

/// The token that the text begins with, and the text after it.
fn token(text: &str, first: char, dialect: Dialect) -> Result<(TokenKind, &str), String> {
    if let Some(found) = ["--", "/*", "->"].iter().find(|s| text.starts_with(**s)) {
        return Err(format!("unexpected {found}"));
    }
    let concatenation = text.strip_prefix("||").filter(|_| dialect.is_of_view());
    if let Some(rest) = text.strip_prefix("<=>").or(concatenation) {
        return Ok((TokenKind::Other, rest));
    }
    if let Some((written, comparison)) = OPERATORS.iter().find(|(op, _)| text.starts_with(op)) {
        return Ok((TokenKind::Compare(*comparison), &text[written.len()..]));
    }
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    match first {
        _ if starts_with_digit(unsigned.strip_prefix('.').unwrap_or(unsigned)) => number(text),
        '(' | ')' | ',' | '+' | '-' | '*' | '/' | '%' => Ok((TokenKind::Other, &text[1..])),
        '\'' | '"' if dialect == Dialect::Spark => spark_string(text, first),
        '\'' => quoted(text, first, dialect).map(|(value, rest)| (TokenKind::String(value), rest)),
        _ if first == '`' || first == '"' || is_in_word(first) => name(text, dialect),
        // The parser can name the construct.
        _ if dialect.is_of_view() => Ok((TokenKind::Other, &text[first.len_utf8()..])),
        _ => Err(format!("unexpected character {first:?}")),
    }
}

pub(super) fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_digit())
}

/// A number, perhaps with one of the type suffixes that Spark writes.
fn number(text: &str) -> Result<(TokenKind, &str), String> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '+');
    let (number, rest) = text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()));
    let digits = number.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let invalid = || format!("{number} is not a number");
    digits.parse::<f64>().map_err(|_| invalid())?;
    let written_as = match number[digits.len()..].to_ascii_uppercase().as_str() {
        "" if digits.contains(['e', 'E']) => LiteralType::Double,
        "D" => LiteralType::Double,
        "" | "L" | "S" | "Y" | "BD" => LiteralType::Number,
        _ => return Err(invalid()),
    };
    Ok((TokenKind::Number(Literal::new(number, written_as)), rest))
}

/// The text between two quotes, in which a doubled quote stands for one.
fn quoted(text: &str, quote: char, dialect: Dialect) -> Result<(String, &str), String> {
    let mut value = String::new();
    let mut chars = text.char_indices().skip(1).peekable();
    while let Some((at, c)) = chars.next() {
        if c == '\\' && (quote == '\'' || dialect == Dialect::Hint) {
            let problem = "a string has a backslash, which SQL dialects read differently; for a quote write ''";
            return Err(problem.to_owned());
        }
        if c == quote && chars.next_if(|(_, next)| *next == quote).is_none() {
            return Ok((value, &text[at + 1..]));
        }
        value.push(c);
    }
    Err(format!("a closing {quote} is missing"))
}

/// A string in which a backslash escapes only quotes.
fn spark_string(text: &str, quote: char) -> Result<(TokenKind, &str), String> {
    let mut value = String::new();
    let mut chars = text[1..].chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => value.push(chars.next().filter(|next| matches!(next, '\'' | '"')).ok_or(
                "a string has a backslash before another character than a quote; write the character itself",
            )?),
            _ if c != quote => value.push(c),
            _ if chars.as_str().starts_with(quote) => {
                return Err(format!(
                    "a string has a doubled quote, which versions of Spark read differently; write \\{quote}"
                ));
            }
            _ => return Ok((TokenKind::String(value), chars.as_str())),
        }
    }
    Err(format!("a closing {quote} is missing"))
}

/// Words and quoted names, with dots between them.
fn name(mut text: &str, dialect: Dialect) -> Result<(TokenKind, &str), String> {
    let mut parts = Vec::new();
    let mut may_be_string = false;
    loop {
        let (part, rest) = match text.chars().next() {
            Some(quote @ ('`' | '"')) => {
                may_be_string |= quote == '"' && dialect == Dialect::Hint;
                quoted(text, quote, dialect)?
            }
            Some(first) if is_in_word(first) => {
                let len = text.find(|c| !is_in_word(c)).unwrap_or(text.len());
                (text[..len].to_owned(), &text[len..])
            }
            Some('*') if dialect.is_of_view() => {
                return Ok((TokenKind::QualifiedStar(parts), &text[1..]));
            }
            _ => return Err("a name is missing after a dot".to_owned()),
        };
        parts.push(part);
        // Spark writes `a.1b` for a field; otherwise, as in `AND .5`, the dot begins a number.
        let allows_digit = dialect == Dialect::Hint && rest.starts_with('.');
        let next = rest.trim_start().strip_prefix('.').map(str::trim_start);
        match next.filter(|next| allows_digit || !starts_with_digit(next)) {
            Some(next) => text = next,
            None if may_be_string => return Ok((TokenKind::Other, rest)),
            None => return Ok((TokenKind::Name(parts), rest)),
        }
    }
}
