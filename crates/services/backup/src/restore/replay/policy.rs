//! Compares two versions of a policy by their text. What is not evidently tighter or looser is neither.

use serde_json::{Map, Value};

type Statement = Map<String, Value>;

/// How a policy differs from an earlier version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// It allows less or denies more, and nothing else.
    Tighter,
    /// It takes nothing away.
    NotTighter,
    Mixed,
}

#[derive(Default)]
pub(super) struct Document {
    allows: Vec<Statement>,
    denies: Vec<Statement>,
}

impl Document {
    /// An empty text is a policy without statements.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut document = Self::default();
        if text.is_empty() {
            return Some(document);
        }
        let json: Value = serde_json::from_str(text).ok()?;
        for statement in list(json.get("Statement")?) {
            let mut statement = statement.as_object()?.clone();
            statement.remove("Sid");
            match statement.remove("Effect")?.as_str()? {
                "Allow" => document.allows.push(statement),
                "Deny" => document.denies.push(statement),
                _ => return None,
            }
        }
        Some(document)
    }

    pub(super) fn denies(&self) -> bool {
        !self.denies.is_empty()
    }

    pub(super) fn relative_to(&self, old: &Self) -> Relation {
        match (self.is_within(old), old.is_within(self)) {
            (_, true) => Relation::NotTighter,
            (true, false) => Relation::Tighter,
            (false, false) => Relation::Mixed,
        }
    }

    /// Whether it gives nothing that `other` does not.
    fn is_within(&self, other: &Self) -> bool {
        let all_covered = |inner: &[Statement], outer: &[Statement]| {
            inner.iter().all(|inner| outer.iter().any(|outer| covers(outer, inner)))
        };
        all_covered(&self.allows, &other.allows) && all_covered(&other.denies, &self.denies)
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Whether `outer` applies to every request that `inner` applies to.
fn covers(outer: &Statement, inner: &Statement) -> bool {
    let includes = |pattern: &Value, name: &Value| {
        let prefix = pattern.as_str().and_then(|pattern| pattern.strip_suffix('*'));
        pattern == name
            || prefix.zip(name.as_str()).is_some_and(|(prefix, name)| name.starts_with(prefix))
    };
    let is_covered = |field: &String| match (field.as_str(), outer.get(field), inner.get(field)) {
        ("Action" | "Resource", Some(patterns), Some(names)) => list(names)
            .iter()
            .all(|name| list(patterns).iter().any(|pattern| includes(pattern, name))),
        ("Condition", None, _) => true,
        (_, outer, inner) => outer == inner,
    };
    outer.keys().chain(inner.keys()).all(is_covered)
}
