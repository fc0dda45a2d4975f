//! The one comparison of policies, and their intersection: what both allow, and what either denies.
//!
//! A statement that no single other one covers counts as a difference.

use crate::{BucketPolicy, Policy};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Marks the statement of a document that would otherwise have none.
const PLACEHOLDER: &str = "LakeportAllowsNothingYet";

const EVERYBODY: &str = "everybody";

#[derive(Clone, Debug, Default, PartialEq)]
struct Statement {
    /// `Principal`, `Action` and `Resource`, or their negations.
    lists: BTreeMap<String, Vec<String>>,
    /// By operator and key.
    conditions: BTreeMap<(String, String), Vec<String>>,
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn texts(value: &Value) -> Vec<String> {
    let text = |one: &Value| one.as_str().map_or_else(|| one.to_string(), str::to_owned);
    items(value).iter().map(text).collect()
}

fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null())
}

/// Whether a pattern certainly matches all that another does.
pub fn covers(wide: &str, narrow: &str) -> bool {
    let stem = wide.strip_suffix('*').filter(|stem| !stem.ends_with('$'));
    wide == narrow || stem.is_some_and(|stem| narrow.starts_with(stem))
}

/// The entries of each list that one of the other covers; `new` itself if `old` covers all of it.
pub fn common(old: &[String], new: &[String], covers: fn(&str, &str) -> bool) -> Vec<String> {
    let is_in = |list: &[String], one: &str| list.iter().any(|wide| covers(wide, one));
    let mut both: Vec<String> = new.iter().filter(|one| is_in(old, one)).cloned().collect();
    for one in old {
        if is_in(new, one) && !is_in(&both, one) {
            both.push(one.clone());
        }
    }
    both
}

/// The values of an element that applies only where it does with both lists.
fn both_values(
    name: &str,
    old: &[String],
    new: &[String],
    covers: fn(&str, &str) -> bool,
) -> Option<Vec<String>> {
    let both = if name.contains("Not") {
        new.iter().chain(old.iter().filter(|one| !new.contains(one))).cloned().collect()
    } else {
        common(old, new, covers)
    };
    (!both.is_empty() || new.iter().all(|one| old.contains(one))).then_some(both)
}

impl Statement {
    fn read(json: &Value) -> Self {
        let mut read = Self::default();
        for (name, value) in fields(json) {
            if !["Sid", "Effect", "Condition"].contains(&name.as_str()) {
                read.lists.insert(name.clone(), texts(value.get("AWS").unwrap_or(value)));
            }
        }
        for (operator, keys) in fields(&json["Condition"]) {
            let each =
                |(key, values): (&String, &Value)| ((operator.clone(), key.clone()), texts(values));
            read.conditions.extend(fields(keys).map(each));
        }
        read
    }

    fn json(&self, effect: &str) -> Value {
        let mut json = json!({ "Effect": effect });
        for (name, list) in &self.lists {
            json[name] = if name == "Principal" { json!({ "AWS": list }) } else { json!(list) };
        }
        for ((operator, key), values) in &self.conditions {
            json["Condition"][operator][key] = json!(values);
        }
        json
    }

    /// A statement that applies only where both do; this one itself if the other covers it.
    fn and(&self, other: &Self) -> Option<Self> {
        if !self.lists.keys().eq(other.lists.keys()) {
            return None;
        }
        let mut both = self.clone();
        for ((name, own), theirs) in both.lists.iter_mut().zip(other.lists.values()) {
            *own = both_values(name, theirs, own, covers)?;
        }
        for (name, theirs) in &other.conditions {
            let own = both.conditions.entry(name.clone()).or_insert_with(|| theirs.clone());
            *own = both_values(&name.0, theirs, own, str::eq)?;
        }
        Some(both)
    }

    fn is_within(&self, others: &[Self]) -> bool {
        others.iter().any(|other| self.and(other).as_ref() == Some(self))
    }

    /// An element or its negation, in words.
    fn element(&self, name: &str) -> Option<String> {
        let negated = || {
            Some(format!("everything but {}", self.lists.get(&format!("Not{name}"))?.join(", ")))
        };
        self.lists.get(name).map(|list| list.join(", ")).or_else(negated)
    }

    fn principal(&self) -> Option<String> {
        self.element("Principal")
            .map(|names| if names == "*" { EVERYBODY.to_owned() } else { names })
    }

    fn in_words(&self) -> String {
        let mut words = Vec::from_iter(self.element("Action"));
        words.extend(self.element("Resource").map(|resources| format!("on {resources}")));
        words.extend(self.principal().map(|who| format!("to {who}")));
        words.extend(self.json("").get("Condition").map(|condition| format!("if {condition}")));
        words.join(" ")
    }
}

/// The statements of `own` that none of `others` covers.
fn beyond<'a>(
    own: &'a [Statement],
    others: &'a [Statement],
) -> impl Iterator<Item = &'a Statement> {
    own.iter().filter(|one| !one.is_within(others))
}

/// How policies differ from earlier ones, in words.
#[derive(Debug, Default)]
pub struct Difference {
    pub widens: Vec<String>,
    pub narrows: Vec<String>,
    /// Those of the differing statements, which only bucket policies have.
    pub principals: Vec<String>,
}

/// The statements of any number of documents.
#[derive(Clone, Debug, Default)]
pub struct Statements {
    allows: Vec<Statement>,
    denies: Vec<Statement>,
}

impl Statements {
    /// The document was validated when it was stored. An empty one has no statements.
    pub fn of(document: &str) -> Self {
        let mut all = Self::default();
        all.add(document);
        all
    }

    pub fn add(&mut self, document: &str) {
        let json: Value = serde_json::from_str(document).unwrap_or_default();
        for statement in items(&json["Statement"]).iter().filter(|one| **one != placeholder()) {
            match statement["Effect"].as_str() {
                Some("Allow") => self.allows.push(Statement::read(statement)),
                Some(_) => self.denies.push(Statement::read(statement)),
                None => {}
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.allows.is_empty() && self.denies.is_empty()
    }

    pub fn has_deny(&self) -> bool {
        !self.denies.is_empty()
    }

    /// Whether these certainly allow no more and deny no less.
    pub fn is_within(&self, other: &Self) -> bool {
        beyond(&self.allows, &other.allows)
            .chain(beyond(&other.denies, &self.denies))
            .next()
            .is_none()
    }

    /// What `new` grants and what it withdraws, compared with these.
    pub fn compare(&self, new: &Self) -> Difference {
        let mut difference = Difference::default();
        for (own, others, verb, is_wider) in [
            (&new.allows, &self.allows, "now allows", true),
            (&new.denies, &self.denies, "now denies", false),
            (&self.allows, &new.allows, "loses the statement that allows", false),
            (&self.denies, &new.denies, "loses the statement that denies", true),
        ] {
            for one in beyond(own, others) {
                let lines = if is_wider { &mut difference.widens } else { &mut difference.narrows };
                lines.push(format!("{verb} {}", one.in_words()));
                difference.principals.extend(one.principal());
            }
        }
        difference
    }

    #[must_use]
    pub fn only_denies(self) -> Self {
        Self { allows: Vec::new(), ..self }
    }

    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        let mut both = Self { allows: Vec::new(), denies: self.denies.clone() };
        both.denies.extend(other.denies.iter().filter(|one| !one.is_within(&self.denies)).cloned());
        for own in &self.allows {
            if own.is_within(&other.allows) {
                both.allows.push(own.clone());
                continue;
            }
            for one in other.allows.iter().filter_map(|theirs| own.and(theirs)) {
                if both.allows.len() < crate::STATEMENTS_MAX && !both.allows.contains(&one) {
                    both.allows.push(one);
                }
            }
        }
        both
    }

    pub fn drop_allows_for_everybody(&mut self) {
        let names_all = |list: &Vec<String>| list.iter().any(|name| name == "*");
        self.allows.retain(|one| !one.lists.get("Principal").is_some_and(names_all));
    }

    fn text(&self) -> String {
        let allows = self.allows.iter().map(|one| one.json("Allow"));
        document(&allows.chain(self.denies.iter().map(|one| one.json("Deny"))).collect())
    }

    /// It denies everything if the statements exceed the limits of a document.
    pub fn user_policy(&self) -> String {
        let text = if self.is_empty() { document(&placeholder()) } else { self.text() };
        match Policy::parse(&text) {
            Ok(_) => text,
            Err(_) => document(&json!({ "Effect": "Deny", "Action": "*", "Resource": "*" })),
        }
    }

    /// As [`Self::user_policy`]; empty without statements.
    pub fn bucket_policy(&self, bucket: &str) -> String {
        let text = if self.is_empty() { String::new() } else { self.text() };
        if text.is_empty() || BucketPolicy::parse(&text, bucket).is_ok() {
            return text;
        }
        let all = "arn:aws:s3:::*";
        document(&json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": all }))
    }
}

/// No bucket has this name.
fn placeholder() -> Value {
    json!({ "Sid": PLACEHOLDER, "Effect": "Deny", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::-" })
}

fn document(statements: &Value) -> String {
    json!({ "Version": "2012-10-17", "Statement": items(statements) }).to_string()
}

/// The narrower of two documents, or else their intersection as `write` prints it.
pub fn intersect(old: &str, new: &str, write: impl Fn(&Statements) -> String) -> String {
    let before = Statements::of(old);
    let after = Statements::of(new);
    if after.is_within(&before) {
        new.to_owned()
    } else if before.is_within(&after) {
        old.to_owned()
    } else {
        write(&before.and(&after))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn widens(old: &Value, new: &Value) -> bool {
        let [old, new] = [old, new].map(|statement| Statements::of(&document(statement)));
        assert_eq!(old.compare(&new).widens.is_empty(), new.is_within(&old));
        !new.is_within(&old)
    }

    #[test]
    fn only_what_is_known_to_be_narrower_does_not_widen() {
        let of = |effect: &str, action: &str, on: &str| json!({ "Effect": effect, "Action": action, "Resource": on });
        let conditional = |effect: &str| {
            let mut statement = of(effect, "s3:*", "a");
            statement["Condition"] = json!({ "Bool": { "aws:SecureTransport": true } });
            statement
        };
        for (narrow, wide) in [
            (json!([]), of("Allow", "s3:Get*", "a")),
            (of("Allow", "s3:Get*", "a"), of("Allow", "s3:*", "a")),
            (of("Allow", "s3:*", "a/b/*"), of("Allow", "s3:*", "a/*")),
            (of("Allow", "s3:*", "${aws:username}/b/*"), of("Allow", "s3:*", "${aws:username}/*")),
            (conditional("Allow"), of("Allow", "s3:*", "a")),
            (of("Deny", "s3:*", "a"), conditional("Deny")),
            (of("Deny", "s3:*", "a/*"), of("Deny", "s3:*", "a/b")),
            (of("Deny", "s3:*", "a"), json!([])),
        ] {
            assert!(widens(&narrow, &wide) && !widens(&wide, &narrow), "{narrow} {wide}");
        }
        for field in ["Principal", "NotAction", "NotResource"] {
            let [a, b] = ["a", "b"].map(|value| json!({ "Effect": "Allow", field: value }));
            assert!(widens(&a, &b) && widens(&b, &a) && !widens(&a, &a), "{field}");
        }
    }
}
