//! The policy of an HTML form: what its signer lets the browser upload.

use super::Fields;
use crate::convert::from_timestamp;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lakeport_types::TimestampMs;
use s3s::{S3Error, S3Result, s3_error};
use serde_json::Value;
use std::ops::RangeInclusive;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Fields that need no condition: the signature itself, and checksums, which can only make an upload fail.
const UNCHECKED: [&str; 5] =
    ["policy", "signature", "x-amz-signature", "awsaccesskeyid", "x-amz-security-token"];
const UNCHECKED_PREFIXES: [&str; 2] = ["x-ignore-", "x-amz-checksum-"];

struct Condition {
    /// In lower case.
    field: String,
    value: String,
    is_prefix: bool,
}

impl Condition {
    fn holds(&self, sent: &str) -> bool {
        if !self.is_prefix {
            sent == self.value
        } else if self.field == "content-type" {
            // A browser uses the last type of a list.
            sent.split(',').all(|kind| kind.trim().starts_with(&self.value))
        } else {
            sent.starts_with(&self.value)
        }
    }
}

/// A bound of `content-length-range`, as a number or a string. A fraction is rounded into the range.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "it is whole and not negative, and the cast saturates"
)]
fn size(bound: &Value, round: fn(f64) -> f64) -> Option<u64> {
    let number = bound.as_f64().or_else(|| bound.as_str()?.parse().ok())?;
    (number.is_finite() && number >= 0.0).then(|| round(number) as u64)
}

/// A policy that has not expired.
pub(crate) struct Policy {
    conditions: Vec<Condition>,
    /// The sizes that the file may have.
    pub(super) sizes: RangeInclusive<u64>,
}

fn invalid(why: &str) -> S3Error {
    s3_error!(InvalidPolicyDocument, "Invalid Policy: {why}.")
}

fn denied(why: &str) -> S3Error {
    s3_error!(AccessDenied, "Invalid according to Policy: {why}.")
}

impl Policy {
    pub(crate) fn parse(encoded: &str, now: TimestampMs) -> S3Result<Self> {
        let json = STANDARD
            .decode(encoded.split_whitespace().collect::<String>())
            .map_err(|_| invalid("it is not base64"))?;
        // S3 knows the escape `\$`, and JSON does not.
        let unescaped =
            || serde_json::from_str(&String::from_utf8_lossy(&json).replace("\\$", "$"));
        let document: Value = serde_json::from_slice(&json)
            .or_else(|_| unescaped())
            .map_err(|_| invalid("it is not JSON"))?;
        let expiration = document["expiration"].as_str().filter(|text| text.contains('T'));
        let expiration = expiration.and_then(|text| OffsetDateTime::parse(text, &Rfc3339).ok());
        let expiration =
            expiration.ok_or_else(|| invalid("'expiration' must be a time in ISO 8601"))?;
        let listed = document["conditions"]
            .as_array()
            .ok_or_else(|| invalid("'conditions' must be a list"))?;
        let mut policy = Self { conditions: Vec::new(), sizes: 0..=u64::MAX };
        for condition in listed {
            policy.add(condition).ok_or_else(|| {
                invalid("a condition must be {FIELD: VALUE}, [\"eq\" or \"starts-with\", $FIELD, VALUE] or [\"content-length-range\", MIN, MAX]")
            })?;
        }
        if now < from_timestamp(&expiration.into()) {
            Ok(policy)
        } else {
            Err(denied("Policy expired"))
        }
    }

    fn add(&mut self, condition: &Value) -> Option<()> {
        let mut add = |field: &str, value: &Value, is_prefix| {
            let value = value.as_str()?.to_owned();
            self.conditions.push(Condition { field: field.to_ascii_lowercase(), value, is_prefix });
            Some(())
        };
        if let Some(fields) = condition.as_object().filter(|fields| !fields.is_empty()) {
            return fields.iter().try_for_each(|(field, value)| add(field, value, false));
        }
        let [operator, first, second] = &condition.as_array()?[..] else {
            return None;
        };
        match operator.as_str()?.to_ascii_lowercase().as_str() {
            "eq" => add(first.as_str()?.strip_prefix('$')?, second, false),
            "starts-with" => add(first.as_str()?.strip_prefix('$')?, second, true),
            "content-length-range" => {
                let least = size(first, f64::ceil)?;
                let most = size(second, f64::floor)?;
                self.sizes = least.max(*self.sizes.start())..=most.min(*self.sizes.end());
                Some(())
            }
            _ => None,
        }
    }

    /// Whether the conditions on the content type hold for this one; `None` if there are none.
    pub(super) fn allows_type(&self, kind: &str) -> Option<bool> {
        let on_type = self.conditions.iter().filter(|condition| condition.field == "content-type");
        on_type.map(|condition| condition.holds(kind)).reduce(|all, holds| all && holds)
    }

    /// Checks that every condition holds, and that every field has one.
    pub(super) fn check(&self, fields: &Fields) -> S3Result<()> {
        for condition in &self.conditions {
            let field = &condition.field;
            if !condition.holds(fields.get(field).map_or("", String::as_str)) {
                return Err(denied(&format!("Policy Condition failed for the field {field:?}")));
            }
        }
        let is_covered = |name: &&String| {
            UNCHECKED.contains(&name.as_str())
                || UNCHECKED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
                || self.conditions.iter().any(|condition| condition.field == **name)
        };
        match fields.keys().find(|name| !is_covered(name)) {
            Some(name) => Err(denied(&format!("it has no condition on {name:?}"))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(bounds: &str) -> Option<RangeInclusive<u64>> {
        let json = format!(
            r#"{{"expiration": "2030-01-01T00:00:00Z", "conditions": [["content-length-range", {bounds}]]}}"#
        );
        let policy = Policy::parse(&STANDARD.encode(json), TimestampMs(0));
        policy.ok().map(|policy| policy.sizes)
    }

    #[test]
    fn size_limits_in_any_notation() {
        assert_eq!(sizes("0, 1572864.0"), Some(0..=1_572_864));
        assert_eq!(sizes("0.5, 10.9"), Some(1..=10));
        assert_eq!(sizes(r#""1", "2.5e1""#), Some(1..=25));
        assert_eq!(sizes("1e3, 1e30"), Some(1_000..=u64::MAX));
        for bounds in ["-1, 0", "-0.5, 1", r#"0, "NaN""#, r#"0, "inf""#, "0, null"] {
            assert_eq!(sizes(bounds), None, "{bounds}");
        }
    }
}
