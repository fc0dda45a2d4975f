//! Finds three forms that the project does not write: several bindings in one `let`, a tuple as a
//! parameter, and a `match` on a bool.
//!
//! The search runs over tokens instead of a syntax tree, so that it also covers macro calls.

use proc_macro2::{Delimiter, Group, Spacing, TokenStream, TokenTree};

/// A place where one of the forms is used.
#[derive(Debug, PartialEq)]
pub(crate) struct Finding {
    pub(crate) line: usize,
    pub(crate) remedy: &'static str,
}

const TUPLE_LET: &str = "write one `let` for each binding";
const TUPLE_PARAMETER: &str = "pass separate parameters, or a named struct, instead of a tuple";
const BOOL_MATCH: &str = "use `if` instead of a `match` on a bool";

/// Returns the findings in the text of a Rust file.
pub(crate) fn check(source: &str) -> Result<Vec<Finding>, proc_macro2::LexError> {
    let mut findings = Vec::new();
    visit(source.parse()?, &mut findings);
    Ok(findings)
}

fn visit(stream: TokenStream, findings: &mut Vec<Finding>) {
    let tokens: Vec<TokenTree> = stream.into_iter().collect();
    for (at, token) in tokens.iter().enumerate() {
        let rest = &tokens[at + 1..];
        let remedy = match token {
            TokenTree::Group(group) => {
                visit(group.stream(), findings);
                continue;
            }
            TokenTree::Ident(word) if word == "let" && is_tuple_let(rest) => TUPLE_LET,
            TokenTree::Ident(word) if word == "fn" && has_tuple_parameter(rest) => TUPLE_PARAMETER,
            TokenTree::Ident(word) if word == "match" && has_bool_arm(rest) => BOOL_MATCH,
            _ => continue,
        };
        findings.push(Finding { line: token.span().start().line, remedy });
    }
}

/// Whether the tokens after `let` assign a tuple expression to a tuple pattern. With `else`, the
/// statement tests several values at once, which is allowed.
fn is_tuple_let(tokens: &[TokenTree]) -> bool {
    let value = tokens.iter().position(|token| is_punct(token, '=')).map(|at| &tokens[at + 1..]);
    tokens.first().is_some_and(is_tuple)
        && matches!(value, Some([value, end, ..]) if is_tuple(value) && is_punct(end, ';'))
}

/// Whether the tokens after `fn` declare a parameter whose pattern or type is a tuple.
fn has_tuple_parameter(tokens: &[TokenTree]) -> bool {
    let Some(parameters) = parameters(tokens) else {
        return false;
    };
    let tokens: Vec<TokenTree> = parameters.stream().into_iter().collect();
    tokens.windows(2).any(|pair| {
        (is_tuple(&pair[0]) && is_punct(&pair[1], ':'))
            || (is_punct(&pair[0], ':') && is_tuple(&pair[1]))
    })
}

/// Returns the first parentheses after a function's name and its generic parameters.
fn parameters(tokens: &[TokenTree]) -> Option<&Group> {
    let mut depth = 0;
    for pair in tokens.windows(2) {
        match &pair[1] {
            TokenTree::Group(group) if depth == 0 => return Some(group),
            token if is_punct(token, '<') => depth += 1,
            token if is_punct(token, '>') && !is_punct(&pair[0], '-') => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Whether the tokens after `match` have an arm whose whole pattern is `true` or `false`.
fn has_bool_arm(tokens: &[TokenTree]) -> bool {
    let Some(arms) = tokens.iter().find_map(|token| inside(token, Delimiter::Brace)) else {
        return false;
    };
    (0..arms.len()).any(|at| {
        let is_first = at == 0
            || is_punct(&arms[at - 1], ',')
            || inside(&arms[at - 1], Delimiter::Brace).is_some();
        is_first
            && matches!(&arms[at..], [TokenTree::Ident(value), next, ..]
                if (value == "true" || value == "false") && ends_pattern(next))
    })
}

/// Whether a token begins `=>` or a guard.
fn ends_pattern(token: &TokenTree) -> bool {
    match token {
        TokenTree::Punct(punct) => punct.as_char() == '=' && punct.spacing() == Spacing::Joint,
        TokenTree::Ident(word) => word == "if",
        _ => false,
    }
}

fn is_tuple(token: &TokenTree) -> bool {
    let tokens = inside(token, Delimiter::Parenthesis).unwrap_or_default();
    tokens.iter().any(|token| is_punct(token, ','))
}

fn inside(token: &TokenTree, delimiter: Delimiter) -> Option<Vec<TokenTree>> {
    match token {
        TokenTree::Group(group) if group.delimiter() == delimiter => {
            Some(group.stream().into_iter().collect())
        }
        _ => None,
    }
}

fn is_punct(token: &TokenTree, wanted: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_is_found_with_its_line() {
        for (source, remedy) in [
            ("let (a, mut b) = (x, y);", TUPLE_LET),
            ("let (a, b): (u8, Vec<u8>) = (x, y);", TUPLE_LET),
            ("select! { _ = ready => { let (a, b) = (x, y); } }", TUPLE_LET),
            ("fn f(&self, (a, b): Pair) {}", TUPLE_PARAMETER),
            ("fn f<F: Fn(u8) -> u8>(f: F, pair: (u8, u8));", TUPLE_PARAMETER),
            ("match a.b() { true => 1, false => 2 }", BOOL_MATCH),
            ("match a { _ if b => {} false if c => 1, _ => 2 }", BOOL_MATCH),
        ] {
            let found = check(&format!("\n{source}")).unwrap();
            assert_eq!(found, [Finding { line: 2, remedy }], "{source}");
        }
    }

    #[test]
    fn ordinary_tuples_and_matches_are_allowed() {
        for source in [
            "let (a, b) = channel(1, 2);",
            "let (Some(a), Some(b)) = (x, y) else { return };",
            "if let (Some(a), Some(b)) = (x, y) {}",
            "let pair = (x, y);",
            "fn f(all: &[(u8, u8)], g: impl Fn(u8, u8), (): ()) -> (u8, u8) {}",
            "match a { Some(true) => true, _ if b == false => false, (true, _) => true }",
            "// let (a, b) = (x, y);\n\"match a { true => 1 }\"",
        ] {
            assert_eq!(check(source).unwrap(), [], "{source}");
        }
    }
}
