//! Reads and validates the XML of a lifecycle configuration.

use super::rules::{DAY, Expiry, Filter, Rule};
use crate::from_timestamp;
use crate::tags::{TAGS_MAX, tags_of};
use crate::xml::{Document, simplify};
use bytes::Bytes;
use s3s::dto::{
    BucketLifecycleConfiguration, ExpirationStatus, LifecycleRule, NoncurrentVersionExpiration,
};
use s3s::{S3Result, s3_error};
use std::collections::HashSet;

/// S3's limits.
const RULES_MAX: usize = 1_000;
const ID_CHARS_MAX: usize = 255;
const KEPT_VERSIONS_MAX: u32 = 100;

const ELEMENTS: &str = "LifecycleConfiguration Rule ID Status Filter And Prefix Tag Key Value ObjectSizeGreaterThan \
    ObjectSizeLessThan Expiration Days Date ExpiredObjectDeleteMarker NoncurrentVersionExpiration NoncurrentDays \
    NewerNoncurrentVersions AbortIncompleteMultipartUpload DaysAfterInitiation";

pub fn parse_rules(xml: Bytes) -> Result<Vec<Rule>, String> {
    let parse = || -> S3Result<Vec<Rule>> {
        let document = Document(simplify(xml)?);
        check_elements(&document)?;
        let rules = validated(document.parse::<BucketLifecycleConfiguration>()?.rules)?;
        rules.iter().map(rule).collect()
    };
    parse().map_err(|error| error.message().unwrap_or_default().to_owned())
}

/// Refuses transitions and unknown elements, so that nobody relies on a rule without effect.
pub fn check_elements(document: &Document) -> S3Result<()> {
    match document.element_outside(ELEMENTS)? {
        None => Ok(()),
        Some(name) if name.ends_with("Transition") => Err(s3_error!(
            NotImplemented,
            "{name} is not supported: there are no storage tiers. The configuration was not changed; remove its transitions."
        )),
        Some(name) => Err(s3_error!(
            NotImplemented,
            "{name} is not supported in lifecycle rules, and the configuration was not changed."
        )),
    }
}

/// Validates rules, and gives an ID to each that has none.
pub fn validated(mut rules: Vec<LifecycleRule>) -> S3Result<Vec<LifecycleRule>> {
    if rules.is_empty() || rules.len() > RULES_MAX {
        return Err(s3_error!(
            MalformedXML,
            "A lifecycle configuration must have 1 to {RULES_MAX} rules."
        ));
    }
    let mut ids = HashSet::new();
    for written in &rules {
        let id = rule(written)?.id;
        if !id.is_empty() && (id.chars().count() > ID_CHARS_MAX || !ids.insert(id)) {
            return Err(s3_error!(
                InvalidArgument,
                "Rule IDs must be unique and have at most {ID_CHARS_MAX} characters."
            ));
        }
    }
    let mut unused =
        (1..=2 * RULES_MAX).map(|n| format!("rule-{n}")).filter(|id| !ids.contains(id));
    for rule in &mut rules {
        rule.id = rule.id.take().filter(|id| !id.is_empty()).or_else(|| unused.next());
    }
    Ok(rules)
}

fn positive(name: &str, value: i32) -> S3Result<u32> {
    let value = u32::try_from(value).ok().filter(|value| *value > 0);
    value.ok_or_else(|| s3_error!(InvalidArgument, "{name} must be a positive integer."))
}

/// Validates one rule, and returns its meaning.
pub fn rule(written: &LifecycleRule) -> S3Result<Rule> {
    let mut rule = Rule {
        id: written.id.clone().unwrap_or_default(),
        is_enabled: match written.status.as_str() {
            ExpirationStatus::ENABLED => true,
            ExpirationStatus::DISABLED => false,
            _ => {
                return Err(s3_error!(MalformedXML, "Status must be Enabled or Disabled."));
            }
        },
        filter: filter(written)?,
        ..Rule::default()
    };
    if let Some(expiration) = &written.expiration {
        rule.removes_markers = expiration.expired_object_delete_marker == Some(true);
        rule.expiry = match (expiration.days, expiration.date.as_ref().map(from_timestamp)) {
            (Some(days), None) => Some(Expiry::Days(positive("Days", days)?)),
            (None, Some(at)) if at.0.is_multiple_of(DAY.as_secs() * 1_000) => {
                Some(Expiry::Date(at))
            }
            (None, Some(_)) => {
                return Err(s3_error!(InvalidArgument, "Date must be at midnight UTC."));
            }
            (None, None) if expiration.expired_object_delete_marker.is_some() => None,
            _ => {
                return Err(s3_error!(
                    MalformedXML,
                    "Expiration needs one of Days, Date and ExpiredObjectDeleteMarker."
                ));
            }
        };
    }
    if let Some(noncurrent) = &written.noncurrent_version_expiration {
        let (days, kept) = noncurrent_limits(noncurrent)?;
        (rule.noncurrent_days, rule.kept_noncurrent) = (Some(days), kept);
    }
    if let Some(abort) = &written.abort_incomplete_multipart_upload {
        rule.upload_days =
            Some(positive("DaysAfterInitiation", abort.days_after_initiation.unwrap_or(0))?);
    }
    let is_by_prefix =
        rule.filter == Filter { prefix: rule.filter.prefix.clone(), ..Filter::default() };
    if !is_by_prefix && (rule.upload_days.is_some() || rule.removes_markers) {
        return Err(s3_error!(
            InvalidRequest,
            "AbortIncompleteMultipartUpload and ExpiredObjectDeleteMarker can't be combined with a tag or size filter."
        ));
    }
    if written.expiration.is_some() || rule.noncurrent_days.is_some() || rule.upload_days.is_some()
    {
        Ok(rule)
    } else {
        Err(s3_error!(InvalidRequest, "At least one action needs to be specified in a rule."))
    }
}

/// Days, and versions to keep. As in MinIO, a number of versions alone limits them whatever their age.
fn noncurrent_limits(written: &NoncurrentVersionExpiration) -> S3Result<(u32, u32)> {
    let kept = written.newer_noncurrent_versions.map(|n| positive("NewerNoncurrentVersions", n));
    match (written.noncurrent_days, kept.transpose()?) {
        (_, Some(kept)) if kept > KEPT_VERSIONS_MAX => Err(s3_error!(
            InvalidArgument,
            "NewerNoncurrentVersions can be at most {KEPT_VERSIONS_MAX}."
        )),
        (None, Some(kept)) => Ok((0, kept)),
        (days, kept) => Ok((positive("NoncurrentDays", days.unwrap_or(0))?, kept.unwrap_or(0))),
    }
}

/// Everything that a rule filters by must match, whether or not it is inside `And`.
fn filter(rule: &LifecycleRule) -> S3Result<Filter> {
    let outer = rule.filter.clone().unwrap_or_default();
    let and = outer.and.unwrap_or_default();
    let mut prefixes = [rule.prefix.clone(), outer.prefix, and.prefix]
        .into_iter()
        .flatten()
        .filter(|prefix| !prefix.is_empty());
    let prefix = prefixes.next().unwrap_or_default();
    if prefixes.next().is_some() {
        return Err(s3_error!(MalformedXML, "A rule may have only one prefix."));
    }
    let size = |size: Option<i64>| {
        size.map(u64::try_from)
            .transpose()
            .map_err(|_| s3_error!(InvalidArgument, "An object size can't be negative."))
    };
    let larger_than =
        size(outer.object_size_greater_than)?.max(size(and.object_size_greater_than)?);
    let smaller_than = [size(outer.object_size_less_than)?, size(and.object_size_less_than)?]
        .into_iter()
        .flatten()
        .min();
    if smaller_than.is_some_and(|most| most <= larger_than.unwrap_or(0)) {
        return Err(s3_error!(
            InvalidRequest,
            "ObjectSizeLessThan must be greater than ObjectSizeGreaterThan."
        ));
    }
    let tags = outer.tag.into_iter().chain(and.tags.into_iter().flatten()).collect();
    Ok(Filter { prefix, tags: tags_of(tags, TAGS_MAX)?, larger_than, smaller_than })
}
