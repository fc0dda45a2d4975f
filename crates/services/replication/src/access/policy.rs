//! The intersection of policy documents: what both allow, and what either denies.

use super::{common, covers, is_subset};
use lakeport_iam::{BucketPolicy, Policy};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Marks the statement of a document that would otherwise have none.
const PLACEHOLDER: &str = "LakeportAllowsNothingYet";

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

/// The values of an element that applies only where it does with both lists.
fn both_values(
    name: &str,
    (old, new): (&[String], &[String]),
    covers: fn(&str, &str) -> bool,
) -> Option<Vec<String>> {
    let both = match name.contains("Not") {
        true => new.iter().chain(old.iter().filter(|one| !new.contains(one))).cloned().collect(),
        false => common(old, new, covers),
    };
    (!both.is_empty() || is_subset(new, old)).then_some(both)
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
            *own = both_values(name, (theirs, own), covers)?;
        }
        for (name, theirs) in &other.conditions {
            let own = both.conditions.entry(name.clone()).or_insert_with(|| theirs.clone());
            *own = both_values(&name.0, (theirs, own), str::eq)?;
        }
        Some(both)
    }

    fn is_within(&self, others: &[Self]) -> bool {
        others.iter().any(|other| self.and(other).as_ref() == Some(self))
    }
}

/// The statements of any number of documents.
#[derive(Clone, Debug, Default)]
pub(super) struct Statements {
    allows: Vec<Statement>,
    denies: Vec<Statement>,
}

impl Statements {
    /// The document was validated when it was stored. An empty one has no statements.
    pub(super) fn of(document: &str) -> Self {
        let mut all = Self::default();
        all.add(document);
        all
    }

    pub(super) fn add(&mut self, document: &str) {
        let json: Value = serde_json::from_str(document).unwrap_or_default();
        for statement in items(&json["Statement"]).iter().filter(|one| **one != placeholder()) {
            match statement["Effect"].as_str() {
                Some("Allow") => self.allows.push(Statement::read(statement)),
                Some(_) => self.denies.push(Statement::read(statement)),
                None => {}
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.allows.is_empty() && self.denies.is_empty()
    }

    pub(super) fn has_deny(&self) -> bool {
        !self.denies.is_empty()
    }

    /// Whether these certainly allow no more and deny no less.
    pub(super) fn is_within(&self, other: &Self) -> bool {
        self.allows.iter().all(|one| one.is_within(&other.allows))
            && other.denies.iter().all(|one| one.is_within(&self.denies))
    }

    pub(super) fn and(&self, other: &Self) -> Self {
        let mut both = Self { allows: Vec::new(), denies: self.denies.clone() };
        both.denies.extend(other.denies.iter().filter(|one| !one.is_within(&self.denies)).cloned());
        for own in &self.allows {
            if own.is_within(&other.allows) {
                both.allows.push(own.clone());
                continue;
            }
            for one in other.allows.iter().filter_map(|theirs| own.and(theirs)) {
                if both.allows.len() < lakeport_iam::STATEMENTS_MAX && !both.allows.contains(&one) {
                    both.allows.push(one);
                }
            }
        }
        both
    }

    pub(super) fn drop_allows_for_everybody(&mut self) {
        let names_all = |list: &Vec<String>| list.iter().any(|name| name == "*");
        self.allows.retain(|one| !one.lists.get("Principal").is_some_and(names_all));
    }

    fn text(&self) -> String {
        let allows = self.allows.iter().map(|one| one.json("Allow"));
        document(&allows.chain(self.denies.iter().map(|one| one.json("Deny"))).collect())
    }

    /// It denies everything if the statements exceed the limits of a document.
    pub(super) fn user_policy(&self) -> String {
        let text = if self.is_empty() { document(&placeholder()) } else { self.text() };
        match Policy::parse(&text) {
            Ok(_) => text,
            Err(_) => document(&json!({ "Effect": "Deny", "Action": "*", "Resource": "*" })),
        }
    }

    /// As [`Self::user_policy`]; empty without statements.
    pub(super) fn bucket_policy(&self, bucket: &str) -> String {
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
pub(super) fn intersect(old: &str, new: &str, write: impl Fn(&Statements) -> String) -> String {
    let (before, after) = (Statements::of(old), Statements::of(new));
    if after.is_within(&before) {
        new.to_owned()
    } else if before.is_within(&after) {
        old.to_owned()
    } else {
        write(&before.and(&after))
    }
}

/// Nodes cache parsed policies by revision, so a document that the primary does not have needs one of its own. It has
/// 53 bits, which JSON parsers read exactly.
pub(super) fn revision_of(document: &str) -> u64 {
    let hash = blake3::hash(document.as_bytes());
    hash.as_bytes()[..6].iter().fold(16, |number, byte| number << 8 | u64::from(*byte))
}
