//! Whether there is the action that a new policy names.
//!
//! A name that is none fits nothing: a deny with a slip of the pen in it denies nothing, and nobody notices. Policies that
//! come from AWS may name everything that S3 and STS can do there, also what is not offered here.

use super::{Action, Names};
use crate::context::EvalContext;
use crate::pattern::{Pattern, Verdict};

/// One name a line, but for lines that begin with `#`.
const OF_AWS: &str = include_str!("aws.txt");
const OF_MINIO: &str = include_str!("minio.txt");

/// A service that policies may name, and of which nothing is known here.
const UNKNOWN: &str = "kms";

/// Checks that an action that a policy names is one, or that there is one that it fits. `pattern`
/// is the same, read. The error names the nearest action.
pub(crate) fn check(text: &str, pattern: &Pattern) -> Result<(), String> {
    let service = text.split_once(':').map(|(service, _)| service);
    let Some(service) = service.filter(|service| !service.eq_ignore_ascii_case(UNKNOWN)) else {
        return Ok(());
    };
    let known: Vec<&str> = names().filter(|name| is_of(name, service)).collect();
    let fits = |name: &&str| pattern.matches(name, &EvalContext::new()) == Verdict::Yes;
    // Most are written out, and to compare is cheaper.
    if known.iter().any(|name| name.eq_ignore_ascii_case(text)) || known.iter().any(fits) {
        return Ok(());
    }
    let nearest = known.iter().min_by_key(|name| distance(name, text));
    Err(match nearest.filter(|_| !text.contains(['*', '?'])) {
        Some(nearest) => format!("unknown action {text:?}; did you mean {nearest:?}?"),
        None => format!("no action matches {text:?}"),
    })
}

fn names() -> impl Iterator<Item = &'static str> {
    let own = Action::ALL.iter().copied().map(Action::as_str);
    let others = OF_AWS.lines().chain(OF_MINIO.lines());
    let others = others.filter(|line| !line.starts_with('#'));
    own.flat_map(|name| Names::of(name).iter()).chain(others)
}

fn is_of(name: &str, service: &str) -> bool {
    let found = name.split_once(':');
    found.is_some_and(|(found, _)| found.eq_ignore_ascii_case(service))
}

/// The edit distance, ignoring case.
fn distance(a: &str, b: &str) -> usize {
    strsim::levenshtein(&a.to_ascii_lowercase(), &b.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances() {
        for (a, b, expected) in [
            ("", "", 0),
            ("", "abc", 3),
            ("abc", "", 3),
            ("GetTable", "gettable", 0),
            ("GetTable", "GetTabel", 2),
            ("kitten", "sitting", 3),
        ] {
            assert_eq!(distance(a, b), expected, "{a} {b}");
        }
    }

    #[test]
    fn names_of_aws_are_whole() {
        for name in OF_AWS.lines().filter(|line| !line.starts_with('#')) {
            let (service, name) = name.split_once(':').unwrap();
            assert!(["s3", "sts"].contains(&service), "{service}:{name}");
            let is_name = name.bytes().all(|b| b.is_ascii_alphanumeric());
            assert!(is_name && !name.is_empty(), "{name}");
        }
    }
}
