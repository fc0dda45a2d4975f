//! The resources of a statement.
//!
//! In a user's policy MinIO matches a bucket as `BUCKET/`, and compares a pattern without wildcards to the path without
//! its final slash. So `sales/*` selects the bucket `sales`, and `*-logs` selects no bucket.

use super::actions::Scope;
use super::matches;
use std::collections::BTreeSet;

pub(super) const ARN: &str = "arn:aws:s3:::";

/// `Resource` or `NotResource`, with its values.
type Element = (&'static str, Vec<String>);

pub(super) struct Resources {
    arns: Vec<String>,
    pub(super) is_negated: bool,
}

impl Resources {
    pub(super) fn new(included: Vec<String>, excluded: Vec<String>) -> Self {
        let is_negated = included.is_empty();
        let arns = if is_negated { excluded } else { included };
        Self { arns, is_negated }
    }

    /// Whether it applies to requests that name no bucket.
    pub(super) fn selects_server(&self) -> bool {
        let mut paths = self.arns.iter().filter_map(|arn| path(arn).ok());
        paths.any(|path| matches(path, "/")) != self.is_negated
    }

    /// One element for all S3 actions if that is exact, and otherwise one for buckets and one for objects.
    pub(super) fn translate(
        &self,
        of_bucket: bool,
    ) -> Result<Vec<(&'static [Scope], Element)>, String> {
        if self.arns.is_empty() {
            return Err("Resource is missing".to_owned());
        }
        let mut buckets = BTreeSet::new();
        let mut objects = BTreeSet::new();
        for arn in &self.arns {
            let path = path(arn)?;
            if of_bucket {
                buckets.extend((!path.contains('/')).then(|| path.to_owned()))
            } else {
                buckets.extend(bucket_patterns(path).map(str::to_owned))
            }
            if is_literal(path) && path.contains('/') && !path.ends_with('/') {
                objects.insert(format!("{path}/"));
            }
            objects.insert(path.to_owned());
        }
        let can_merge = !buckets.is_empty()
            && buckets.difference(&objects).all(|path| is_literal(path))
            && objects.difference(&buckets).all(|path| path.contains('/'));
        let parts: Vec<(&[Scope], _)> = if can_merge {
            vec![(&[Scope::Bucket, Scope::Object], &buckets | &objects)]
        } else {
            vec![(&[Scope::Bucket], buckets), (&[Scope::Object], objects)]
        };
        let parts = parts.into_iter();
        Ok(parts.filter_map(|(scopes, paths)| Some((scopes, self.element(&paths)?))).collect())
    }

    fn element(&self, paths: &BTreeSet<String>) -> Option<Element> {
        let arns = paths.iter().map(|path| format!("{ARN}{path}"));
        let arns: Vec<String> = arns.filter(|arn| crate::policy::can_match(arn)).collect();
        match (self.is_negated, arns.is_empty()) {
            (false, true) => None,
            (false, false) => Some(("Resource", arns)),
            (true, true) => Some(("Resource", vec![format!("{ARN}*")])),
            (true, false) => Some(("NotResource", arns)),
        }
    }
}

fn path(arn: &str) -> Result<&str, String> {
    // MinIO does not know these escapes.
    let has_escape = ["${*}", "${?}", "${$}"].iter().any(|e| arn.contains(e));
    let path = arn.strip_prefix(ARN).or((arn == "*").then_some(arn));
    path.filter(|_| !has_escape).ok_or_else(|| format!("the resource {arn:?} can't be translated"))
}

fn is_literal(path: &str) -> bool {
    !path.contains(['*', '?'])
}

/// Patterns for the buckets that MinIO matches to `path`.
fn bucket_patterns(path: &str) -> impl Iterator<Item = &str> {
    let itself = (is_literal(path) || path.ends_with('*')).then_some(path);
    let before_slash = path.trim_end_matches('*').strip_suffix(['/', '?']);
    let both = itself.into_iter().chain(before_slash);
    both.filter(|pattern| !pattern.is_empty() && !pattern.contains('/'))
}
