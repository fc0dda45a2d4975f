//! Translates MinIO's policies into policies with the same meaning here.
//!
//! Both use AWS's syntax, but MinIO evaluates it differently: see `actions`, `resources` and `conditions`. It also
//! applies a bucket's policy to anonymous requests only. What has no equivalent is an error.

mod actions;
mod conditions;
mod resources;

use crate::{Action, BucketPolicy, Error, Policy};
use actions::{Scope, Selection};
use resources::{ARN, Resources};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The `Id` of every translated policy.
pub const TRANSLATED_ID: &str = "migrated-from-minio";

#[derive(Clone, Debug, Default)]
pub struct Translation {
    /// The policy to store.
    pub document: Value,
    /// Actions on features that only MinIO has.
    pub omitted_actions: BTreeSet<String>,
    /// It denies one of `s3:ListBucket` and `s3:ListBucketVersions`. MinIO then still lists versions if the other one
    /// is allowed, which no policy can express here: the translation denies it.
    pub restricts_version_listing: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Statement {
    sid: Option<String>,
    effect: String,
    principal: Option<Value>,
    #[serde(default)]
    action: Value,
    #[serde(default)]
    not_action: Value,
    #[serde(default)]
    resource: Value,
    #[serde(default)]
    not_resource: Value,
    condition: Option<Map<String, Value>>,
}

/// Translates the policy of a user, group or access key, or else that of `bucket`. Fails if no
/// policy has the same meaning here.
pub fn translate(document: &Value, bucket: Option<&str>) -> Result<Translation, Error> {
    let mut translation = Translation::default();
    let mut statements = Vec::new();
    let validate = |statements: &[Value]| {
        let document =
            json!({ "Version": "2012-10-17", "Id": TRANSLATED_ID, "Statement": statements });
        match bucket {
            Some(bucket) => BucketPolicy::parse_new(&document.to_string(), bucket).map(drop),
            None => Policy::parse_new(&document.to_string()).map(drop),
        }
        .map(|()| document)
    };
    for (at, source) in items(&document["Statement"]).iter().enumerate() {
        let failed = |reason| Error::Statement { statement: at + 1, reason };
        let source = Statement::deserialize(source).map_err(|e| failed(e.to_string()))?;
        let translated = source.translate(bucket.is_some(), &mut translation);
        for statement in translated.map_err(failed)? {
            match validate(std::slice::from_ref(&statement)) {
                Err(Error::Statement { reason, .. }) => return Err(failed(reason)),
                // It has no effect in MinIO either.
                Err(Error::NoMatch { .. }) => {}
                _ if statements.contains(&statement) => {}
                _ => statements.push(statement),
            }
        }
    }
    if statements.is_empty() {
        // A policy needs a statement, and no request has this action.
        let mut nothing = json!({ "Effect": "Deny", "Action": "s3:ForceDeleteBucket", "Resource": "arn:aws:s3:::*" });
        if bucket.is_some() {
            nothing["Principal"] = "*".into();
        }
        statements.push(nothing);
    }
    translation.document = validate(&statements)?;
    Ok(translation)
}

impl Statement {
    fn translate(&self, of_bucket: bool, notes: &mut Translation) -> Result<Vec<Value>, String> {
        let is_deny = self.effect == "Deny";
        let selection = Selection::new(texts(&self.action), texts(&self.not_action))?;
        notes.omitted_actions.extend(selection.omitted());
        let Some(mut conditions) = conditions::translate(self.condition.as_ref(), &selection)?
        else {
            return Ok(Vec::new());
        };
        let mut base = json!({ "Effect": self.effect });
        if let Some(sid) = self.sid.as_deref().filter(|sid| !sid.is_empty()) {
            base["Sid"] = sid.into();
        }
        if of_bucket {
            if !self.is_about_everybody() {
                return Ok(Vec::new());
            }
            base["Principal"] = "*".into();
            conditions["Null"]["aws:username"] = "true".into();
            conditions["Null"]["jwt:sub"] = "true".into();
        }
        if !conditions.is_null() {
            base["Condition"] = conditions;
        }
        let resources = Resources::new(texts(&self.resource), texts(&self.not_resource));
        let mut actions = selection.translate(is_deny, of_bucket);
        let mut statements = Vec::new();
        let administers = selection.ignores_resources() || resources.selects_server();
        let admin = actions::names(&actions, &[Scope::Admin]);
        if !of_bucket && administers && !admin.is_empty() {
            statements.push(with(&base, [("Action", admin)]));
        }
        if selection.ignores_resources() {
            return Ok(statements);
        }
        // MinIO responds to a denied ListBuckets with the buckets that the user may list or locate.
        let shows = [Action::ListBucket, Action::GetBucketLocation].map(|a| actions.contains(&a));
        if is_deny && (shows != [true; 2] || resources.is_negated) {
            actions.retain(|action| *action != Action::ListAllMyBuckets);
        }
        let lists = actions.contains(&Action::ListAllMyBuckets) && resources.selects_server();
        for (scopes, element) in resources.translate(of_bucket)? {
            let names = actions::names(&actions, scopes);
            if !names.is_empty() {
                statements.push(with(&base, [("Action", names), element]));
            }
            if scopes.contains(&Scope::Bucket) {
                notes.restricts_version_listing |= is_deny
                    && selection.matches("s3:ListBucket")
                        != selection.matches("s3:ListBucketVersions");
                if !is_deny && !of_bucket && !lists && shows.contains(&true) {
                    statements.push(json!({ "Effect": "Allow", "Action": ["s3:ListAllMyBuckets"], "Resource": ["arn:aws:s3:::*"] }));
                }
            }
        }
        Ok(statements)
    }

    fn is_about_everybody(&self) -> bool {
        let named = self.principal.iter();
        let mut named =
            named.flat_map(|principal| texts(principal.get("AWS").unwrap_or(principal)));
        named.any(|name| matches(&name, ""))
    }
}

fn with<const N: usize>(base: &Value, elements: [(&str, Vec<String>); N]) -> Value {
    let mut statement = base.clone();
    for (name, values) in elements {
        statement[name] = values.into();
    }
    statement
}

fn items(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        one => std::slice::from_ref(one),
    }
}

/// Sorted, because MinIO exports sets in random order. Its `aws:userid` is the user's name.
fn texts(value: &Value) -> Vec<String> {
    let text = |item: &Value| match item {
        Value::String(text) => text.replace("${aws:userid}", "${aws:username}"),
        other => other.to_string(),
    };
    let sorted: BTreeSet<String> = items(value).iter().map(text).collect();
    sorted.into_iter().collect()
}

/// Whether a text matches a pattern with `*` and `?`.
pub fn matches(pattern: &str, text: &str) -> bool {
    use crate::pattern::{Pattern, Verdict};
    Pattern::with_variables(pattern, true, false)
        .is_ok_and(|pattern| pattern.matches(text, &crate::EvalContext::new()) == Verdict::Yes)
}

/// The `BUCKET/KEY` patterns that a policy names, including those of its `s3:prefix` conditions.
pub fn named_paths(document: &Value) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for statement in items(&document["Statement"]) {
        let conditions = statement["Condition"].as_object().into_iter().flatten();
        let prefixes: Vec<String> =
            conditions.flat_map(|(_, keys)| texts(&keys["s3:prefix"])).collect();
        let resources = ["Resource", "NotResource"].map(|name| texts(&statement[name]));
        for path in resources.iter().flatten().flat_map(|r| r.strip_prefix(ARN)) {
            let bucket = path.split('/').next().unwrap_or(path);
            paths.extend(prefixes.iter().map(|prefix| format!("{bucket}/{prefix}")));
            paths.insert(path.to_owned());
        }
    }
    paths
}

/// Whether this is one of MinIO's built-in policies, unedited. Its namesake here then stands for it.
pub fn is_built_in(name: &str, document: &Value) -> bool {
    let expected = match name {
        "readwrite" => "s3:*",
        "readonly" => "s3:GetBucketLocation s3:GetObject",
        "writeonly" => "s3:PutObject",
        "consoleAdmin" => "admin:* kms:* s3:*",
        "diagnostics" => {
            "admin:BandwidthMonitor admin:ConsoleLog admin:OBDInfo admin:Profiling admin:Prometheus \
             admin:ServerInfo admin:ServerTrace admin:TopLocksInfo"
        }
        _ => return false,
    };
    let statements = items(&document["Statement"]);
    let is_unlimited = statements.iter().all(|statement| {
        let limits = ["Condition", "NotAction", "NotResource"];
        statement["Effect"] == "Allow"
            && limits.iter().all(|name| statement[name].is_null())
            && (texts(&statement["Resource"]).iter()).all(|r| r == "arn:aws:s3:::*")
    });
    let actions = statements.iter().flat_map(|s| texts(&s["Action"]));
    is_unlimited && (actions.collect::<BTreeSet<_>>().iter()).eq(expected.split(' '))
}

/// The buckets whose listing a policy's statements with this `effect` would cover only in MinIO, where `BUCKET/*` matches
/// the bucket itself too.
pub fn listed_only_in_minio(document: &str, effect: &str) -> Vec<String> {
    let document: Value = serde_json::from_str(document).unwrap_or_default();
    let resources: BTreeSet<String> = items(&document["Statement"])
        .iter()
        .filter(|s| s["Effect"] == effect)
        .filter(|s| (texts(&s["Action"]).iter()).any(|a| matches(a, "s3:ListBucket")))
        .flat_map(|s| texts(&s["Resource"]))
        .collect();
    let is_named = |bucket: &str| resources.iter().any(|r| r == bucket || matches(r, bucket));
    let buckets = resources.iter().filter_map(|r| r.strip_suffix("/*"));
    buckets.filter(|bucket| !bucket.contains('/') && !is_named(bucket)).map(str::to_owned).collect()
}
