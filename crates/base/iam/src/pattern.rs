//! Text with `*` for any run of characters, `?` for any one, and `${key}` for a value of the
//! request.

use crate::condition::is_variable;
use crate::context::{EvalContext, canonical_key};
use std::fmt;

/// Whether a text fits, as far as the request tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Yes,
    No,
    /// It depends on a variable that has no value here.
    Unknown,
}

impl Verdict {
    pub(crate) fn of(fits: bool) -> Self {
        if fits { Self::Yes } else { Self::No }
    }

    pub(crate) fn not(self) -> Self {
        match self {
            Self::Yes => Self::No,
            Self::No => Self::Yes,
            Self::Unknown => Self::Unknown,
        }
    }

    /// Yes if one says yes; no if all say no.
    pub(crate) fn any(verdicts: impl IntoIterator<Item = Self>) -> Self {
        let mut result = Self::No;
        for verdict in verdicts {
            match verdict {
                Self::Yes => return Self::Yes,
                Self::Unknown => result = Self::Unknown,
                Self::No => {}
            }
        }
        result
    }

    /// No if one says no; yes if all say yes.
    pub(crate) fn all(verdicts: impl IntoIterator<Item = Self>) -> Self {
        Self::any(verdicts.into_iter().map(Self::not)).not()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Char(char),
    One,
    Any,
    /// Canonical key of a variable.
    Variable(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pattern {
    tokens: Vec<Token>,
    has_variables: bool,
    ignore_case: bool,
}

impl Pattern {
    /// A pattern of an action: wildcards, no variables, no regard to case.
    pub(crate) fn action(text: &str) -> Self {
        let tokens = text.to_lowercase().chars().map(wild).collect();
        Self { tokens, has_variables: false, ignore_case: true }
    }

    /// A pattern with variables; without `wildcards`, `*` and `?` stand for themselves.
    pub(crate) fn with_variables(
        text: &str,
        wildcards: bool,
        ignore_case: bool,
    ) -> Result<Self, String> {
        let mut tokens = Vec::new();
        let plain = |c| if wildcards { wild(c) } else { Token::Char(c) };
        let mut rest = text;
        while let Some(at) = rest.find("${") {
            tokens.extend(rest[..at].chars().map(plain));
            let behind = &rest[at + 2..];
            let Some(end) = behind.find('}') else {
                return Err(format!("a variable in {text:?} has no closing brace"));
            };
            tokens.push(variable(&behind[..end])?);
            rest = &behind[end + 1..];
        }
        tokens.extend(rest.chars().map(plain));
        if ignore_case {
            let fold = |token| match token {
                Token::Char(c) => folded(c).map(Token::Char).collect(),
                other => vec![other],
            };
            tokens = tokens.into_iter().flat_map(fold).collect();
        }
        let has_variables = tokens.iter().any(|t| matches!(t, Token::Variable(_)));
        Ok(Self { tokens, has_variables, ignore_case })
    }

    /// Whether the pattern writes out `text` at its beginning, letter by letter.
    pub(crate) fn begins_with(&self, text: &str) -> bool {
        let mut tokens = self.tokens.iter();
        text.chars().all(|c| tokens.next() == Some(&Token::Char(c)))
    }

    /// The one text that fits, if it has no wildcard and no variable.
    pub(crate) fn literal(&self) -> Option<String> {
        let chars = self.tokens.iter().map(|token| match token {
            Token::Char(c) => Some(*c),
            Token::One | Token::Any | Token::Variable(_) => None,
        });
        chars.collect()
    }

    /// Whether `text` as a whole fits. A variable stands for its value, letter by letter; one
    /// without a value could stand for anything.
    pub(crate) fn matches(&self, text: &str, context: &EvalContext) -> Verdict {
        if self.has_other_end(text) {
            return Verdict::No;
        }
        let text: Vec<char> = if self.ignore_case {
            text.chars().flat_map(folded).collect()
        } else {
            text.chars().collect()
        };
        if !self.has_variables {
            return Verdict::of(fits(&self.tokens, &text));
        }
        let (resolved, unknown) = self.resolved(context);
        let matches = fits(&resolved, &text);
        if matches && unknown { Verdict::Unknown } else { Verdict::of(matches) }
    }

    /// Rules most texts out without an allocation. The actions of a service differ only at their ends, and so do the ARNs of
    /// granted tables.
    fn has_other_end(&self, text: &str) -> bool {
        if self.ignore_case && !text.is_ascii() {
            return false;
        }
        let written = self.tokens.iter().rev().map_while(|token| match token {
            Token::Char(c) => Some(*c),
            Token::One | Token::Any | Token::Variable(_) => None,
        });
        let found =
            text.chars().rev().map(|c| if self.ignore_case { c.to_ascii_lowercase() } else { c });
        written.zip(found).any(|(expected, found)| expected != found)
    }

    /// Whether it has a variable that no request of this context has a value for.
    pub(crate) fn lacks_variable(&self, context: &EvalContext) -> bool {
        self.tokens.iter().any(|token| {
            matches!(token, Token::Variable(key) if context.value(key).is_none() && !context.varies(key))
        })
    }

    /// Says yes if every text that begins with `prefix` matches, and no if none does.
    pub(crate) fn matches_below(&self, prefix: &str, context: &EvalContext) -> Verdict {
        if self.ignore_case {
            return Verdict::Unknown;
        }
        match (self.matches_every(prefix, context), self.matches_some(prefix, context)) {
            (Verdict::Yes, _) => Verdict::Yes,
            (_, Verdict::No) => Verdict::No,
            _ => Verdict::Unknown,
        }
    }

    /// Whether it matches some text of a shape. A variable may have any value.
    pub(crate) fn can_match(&self, shape: &[Part]) -> bool {
        // The numbers of parts that the tokens so far can have used up.
        let mut reached = vec![false; shape.len() + 1];
        reached[0] = true;
        for token in &self.tokens {
            let Some(first) = reached.iter().position(|is_reached| *is_reached) else {
                return false;
            };
            let accepts = |part: &Part| match token {
                Token::Char(c) => part.accepts(*c),
                Token::One | Token::Any | Token::Variable(_) => true,
            };
            if matches!(token, Token::Any | Token::Variable(_)) {
                reached[first..].fill(true);
                continue;
            }
            for (at, part) in shape.iter().enumerate().rev() {
                let repeats = reached[at + 1] && matches!(part, Part::Run(_));
                reached[at + 1] = (reached[at] || repeats) && accepts(part);
            }
            reached[0] = false;
        }
        reached[shape.len()]
    }

    /// Whether some text that begins with `prefix` matches. For patterns that regard case.
    pub(crate) fn matches_some(&self, prefix: &str, context: &EvalContext) -> Verdict {
        let (tokens, unknown) = self.resolved(context);
        let mut tokens = tokens.iter();
        for c in prefix.chars() {
            match tokens.next() {
                // It takes the rest of the prefix, and some text matches whatever follows.
                Some(Token::Any) => break,
                Some(Token::One) => {}
                Some(Token::Char(expected)) if *expected == c => {}
                _ => return Verdict::No,
            }
        }
        if unknown { Verdict::Unknown } else { Verdict::Yes }
    }

    /// Whether every text that begins with `prefix` matches. For patterns that regard case.
    pub(crate) fn matches_every(&self, prefix: &str, context: &EvalContext) -> Verdict {
        let (tokens, unknown) = self.resolved(context);
        // A match survives any suffix only if a `*` follows the pattern's last literal character.
        let mut tail = tokens.iter().rev().take_while(|t| !matches!(t, Token::Char(_)));
        let is_open = tail.any(|token| *token == Token::Any);
        let matches = is_open && fits(&tokens, &prefix.chars().collect::<Vec<_>>());
        if matches && unknown { Verdict::Unknown } else { Verdict::of(matches) }
    }

    /// The tokens with the values of variables in their place, and whether one had no value: that one becomes a `*`.
    fn resolved(&self, context: &EvalContext) -> (Vec<Token>, bool) {
        let mut resolved = Vec::with_capacity(self.tokens.len());
        let mut unknown = false;
        for token in &self.tokens {
            match token {
                Token::Variable(key) => match context.value(key) {
                    Some(value) if self.ignore_case => {
                        resolved.extend(value.chars().flat_map(folded).map(Token::Char));
                    }
                    Some(value) => resolved.extend(value.chars().map(Token::Char)),
                    None => {
                        unknown = true;
                        resolved.push(Token::Any);
                    }
                },
                other => resolved.push(other.clone()),
            }
        }
        (resolved, unknown)
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tokens.iter().try_for_each(|token| match token {
            Token::Char(c @ ('*' | '?')) => write!(f, "${{{c}}}"),
            Token::Char(c) => write!(f, "{c}"),
            Token::One => f.write_str("?"),
            Token::Any => f.write_str("*"),
            Token::Variable(key) => write!(f, "${{{key}}}"),
        })
    }
}

/// One part of the shape of a text.
#[derive(Clone, Copy)]
pub(crate) enum Part {
    Char(char),
    /// One character of a class.
    One(fn(char) -> bool),
    /// One or more characters of a class.
    Run(fn(char) -> bool),
}

impl Part {
    fn accepts(self, c: char) -> bool {
        match self {
            Self::Char(expected) => c == expected,
            Self::One(is_in_class) | Self::Run(is_in_class) => is_in_class(c),
        }
    }
}

fn folded(c: char) -> impl Iterator<Item = char> {
    c.to_lowercase()
}

fn wild(c: char) -> Token {
    match c {
        '*' => Token::Any,
        '?' => Token::One,
        c => Token::Char(c),
    }
}

/// `${*}`, `${?}` and `${$}` are the characters themselves.
fn variable(name: &str) -> Result<Token, String> {
    match name {
        "*" => Ok(Token::Char('*')),
        "?" => Ok(Token::Char('?')),
        "$" => Ok(Token::Char('$')),
        name if is_variable(name) => Ok(Token::Variable(canonical_key(name))),
        name => Err(format!("unknown policy variable ${{{name}}}")),
    }
}

/// Goes back to the last `*` only, never to an earlier one: at most one step for each pair of a
/// token and a character.
fn fits(tokens: &[Token], text: &[char]) -> bool {
    let mut t = 0;
    let mut c = 0;
    let mut last_any: Option<(usize, usize)> = None;
    while c < text.len() {
        match tokens.get(t) {
            Some(Token::Any) => {
                last_any = Some((t, c));
                t += 1;
                continue;
            }
            Some(Token::One) => {
                t += 1;
                c += 1;
                continue;
            }
            Some(Token::Char(expected)) if *expected == text[c] => {
                t += 1;
                c += 1;
                continue;
            }
            _ => {}
        }
        let Some((any_at, taken_to)) = last_any else {
            return false;
        };
        last_any = Some((any_at, taken_to + 1));
        t = any_at + 1;
        c = taken_to + 1;
    }
    tokens[t.min(tokens.len())..].iter().all(|token| *token == Token::Any)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn check(pattern: &str, text: &str, expected: Verdict) {
        let mut context = EvalContext::new();
        context.set("aws:username", "an*a");
        let pattern_read = Pattern::with_variables(pattern, true, false).unwrap();
        assert_eq!(pattern_read.matches(text, &context), expected, "{pattern} on {text}");
    }

    #[test]
    fn wildcards_and_variables() {
        use Verdict::{No, Unknown, Yes};
        check("", "", Yes);
        check("", "a", No);
        check("*", "", Yes);
        check("a*c", "abbbc", Yes);
        check("a*c", "abbbcd", No);
        check("a?c", "aéc", Yes);
        check("a?c", "ac", No);
        check("*.csv", "x.csv.csv", Yes);
        check("home/${aws:username}/*", "home/an*a/x", Yes);
        // The star of a value is a star, not a wildcard.
        check("home/${aws:username}/*", "home/anna/x", No);
        check("${*}", "*", Yes);
        check("${*}", "a", No);
        check("${$}{x}", "${x}", Yes);
        check("home/${s3:prefix}/x", "home/any/x", Unknown);
        check("home/${s3:prefix}/x", "other/any/x", No);
    }

    #[test]
    fn bad_variables_are_refused() {
        for bad in ["${", "${aws:username", "${aws:secret}", "${}"] {
            assert!(Pattern::with_variables(bad, true, false).is_err(), "{bad}");
        }
    }

    #[test]
    fn written_out_beginnings() {
        let begins = |pattern, text| {
            let pattern = Pattern::with_variables(pattern, true, false);
            pattern.unwrap().begins_with(text)
        };
        assert!(begins("lake/t/*", "lake/t/") && begins("lake/${*}/x", "lake/*/"));
        for pattern in ["*", "lake/*", "lake/t*", "lake/?/x", "lake/t", "lake/${aws:username}/x"] {
            assert!(!begins(pattern, "lake/t/"), "{pattern}");
        }
    }

    // A pattern of many stars made a matcher that goes back to every star run for ever.
    #[test]
    fn many_stars_end_soon() {
        let pattern = Pattern::action(&"*a".repeat(500));
        let text = "a".repeat(499) + "b";
        assert_eq!(pattern.matches(&text, &EvalContext::new()), Verdict::No);
    }

    fn naive(pattern: &[char], text: &[char]) -> bool {
        match pattern.split_first() {
            None => text.is_empty(),
            Some(('*', rest)) => (0..=text.len()).any(|skip| naive(rest, &text[skip..])),
            Some(('?', rest)) => !text.is_empty() && naive(rest, &text[1..]),
            Some((c, rest)) => text.first() == Some(c) && naive(rest, &text[1..]),
        }
    }

    proptest! {
        #[test]
        fn equals_the_definition(pattern in "[ab*?]{0,8}", text in "[abc]{0,8}") {
            let read = Pattern::with_variables(&pattern, true, false).unwrap();
            let expected = naive(
                &pattern.chars().collect::<Vec<_>>(),
                &text.chars().collect::<Vec<_>>(),
            );
            prop_assert_eq!(read.matches(&text, &EvalContext::new()), Verdict::of(expected));
        }
    }
}
