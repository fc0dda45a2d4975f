//! Conditions of a statement: operator, key, values.

mod network;
mod operator;
mod test;

pub use network::Network;

use crate::context::{EvalContext, canonical_key};
use crate::pattern::Verdict;
use operator::{Operator, Quantifier};
use test::Test;

/// Keys that conditions and policy variables may name: those that the APIs set. Others are refused
/// when a policy is read, since a condition on something that nobody sets would never bite.
pub const CONDITION_KEYS: &[&str] = &[
    "aws:username",
    "aws:SourceIp",
    "aws:SecureTransport",
    "aws:CurrentTime",
    "aws:EpochTime",
    "jwt:sub",
    "jwt:preferred_username",
    "ldap:user",
    "ldap:username",
    "s3:prefix",
    "s3:delimiter",
    "s3:max-keys",
    "s3:VersionId",
    "aws:Referer",
    "aws:UserAgent",
    "s3:RequestObjectTagKeys",
    "s3:object-lock-legal-hold",
    "s3:object-lock-mode",
    "s3:object-lock-remaining-retention-days",
    "s3:object-lock-retain-until-date",
    "s3:x-amz-acl",
    "s3:x-amz-copy-source",
    "s3:x-amz-metadata-directive",
    "s3:x-amz-server-side-encryption",
    "s3:x-amz-server-side-encryption-aws-kms-key-id",
    "s3:x-amz-server-side-encryption-customer-algorithm",
    "s3:x-amz-storage-class",
    "s3tables:namespace",
    "s3tables:tableName",
    "s3tables:viewName",
    "s3tables:registerLocation",
];

/// Followed by `/` and a tag key: that tag of the stored object.
pub const EXISTING_OBJECT_TAG: &str = "s3:ExistingObjectTag";

/// Followed by `/` and a tag key: that tag of the request.
pub const REQUEST_OBJECT_TAG: &str = "s3:RequestObjectTag";

const KMS_KEY: &str = "s3:x-amz-server-side-encryption-aws-kms-key-id";

/// Keys with one value that has several spellings. The context holds them all, and a pattern may match any.
const WITH_SPELLINGS: [&str; 2] = ["s3:x-amz-copy-source", KMS_KEY];

/// The name at the end of a KMS key's ARN or alias, by which requests may name that key too.
fn kms_key_name(id: &str) -> Option<String> {
    let (_, name) = id.rsplit_once([':', '/'])?;
    (!name.is_empty() && !name.contains(['*', '?', '}'])).then(|| name.to_owned())
}

pub(crate) fn is_condition_key(key: &str) -> bool {
    match key.split_once('/') {
        Some((kind, tag)) => {
            !tag.is_empty()
                && [EXISTING_OBJECT_TAG, REQUEST_OBJECT_TAG]
                    .iter()
                    .any(|k| k.eq_ignore_ascii_case(kind))
        }
        None => CONDITION_KEYS.iter().any(|k| k.eq_ignore_ascii_case(key)),
    }
}

/// Whether a key may be a policy variable. What a client chooses freely may not, and neither may a tag.
pub(crate) fn is_variable(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let is_of_request = ["aws:referer", "aws:useragent", "s3:x-amz-", "s3:object-lock-"]
        .iter()
        .any(|start| key.starts_with(start));
    is_condition_key(&key) && !is_of_request && !key.contains("objecttag")
}

/// One operator on one key.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Condition {
    quantifier: Quantifier,
    if_exists: bool,
    /// Canonical.
    key: String,
    test: Test,
    /// Its values, if they are KMS key IDs.
    kms_keys: Vec<String>,
    /// Its key, operator and values as the policy writes them.
    pub(crate) text: String,
}

impl Condition {
    pub(crate) fn parse(operator: &str, key: &str, values: &[String]) -> Result<Self, String> {
        let text = format!("{key} {operator} {}", values.join(", "));
        let operator = Operator::parse(operator)?;
        if !is_condition_key(key) {
            return Err(format!("conditions on {key:?} are not supported"));
        }
        if values.is_empty() {
            return Err(format!("the condition on {key:?} has no value"));
        }
        let key = canonical_key(key);
        let names = values.iter().filter(|_| key == KMS_KEY);
        let names = names.filter_map(|id| kms_key_name(id));
        let values: Vec<String> = values.iter().cloned().chain(names).collect();
        Ok(Self {
            quantifier: operator.quantifier,
            if_exists: operator.if_exists,
            kms_keys: if key == KMS_KEY { values.clone() } else { Vec::new() },
            key,
            text,
            test: Test::parse(operator.comparison, &values)?,
        })
    }

    pub(crate) fn is_on_existing_tag(&self) -> bool {
        self.key
            .split_once('/')
            .is_some_and(|(kind, _)| kind.eq_ignore_ascii_case(EXISTING_OBJECT_TAG))
    }

    /// Whether it asks for something that the server's own writes have too: encryption, or the time.
    pub(crate) fn binds_server(&self) -> bool {
        self.key.starts_with("s3:x-amz-server-side-encryption") || self.key == "aws:epochtime"
    }

    /// The KMS key IDs that it names without a wildcard or a variable.
    pub(crate) fn kms_keys(&self) -> impl Iterator<Item = &str> {
        let ids = self.kms_keys.iter().map(String::as_str);
        ids.filter(|id| !id.contains(['*', '?', '$']))
    }

    /// Whether only requests from particular networks fulfil it.
    pub(crate) fn limits_source(&self) -> bool {
        let is_required = !self.if_exists && self.quantifier != Quantifier::ForAllValues;
        matches!(&self.test, Test::Address { networks, negated: false }
            if is_required && self.key == "aws:sourceip" && networks.iter().all(|network| network.is_narrow()))
    }

    /// Whether its verdict, if that is unknown, differs between the requests of a context. If not, a variable is missing.
    pub(crate) fn varies(&self, context: &EvalContext) -> bool {
        context.varies(&self.key) || !self.test.lacks_variable(context)
    }

    /// Whether the request fulfils it. Several values in the policy mean any of them; several
    /// values in the request mean any of them too, unless a quantifier says otherwise. The
    /// negated operators say the exact opposite of the plain ones.
    pub(crate) fn verdict(&self, context: &EvalContext) -> Verdict {
        if context.is_unknown(&self.key) {
            return Verdict::Unknown;
        }
        if let Some(prefix) = context.prefix(&self.key) {
            return self.test.verdict_below(prefix, context);
        }
        let values = context.values(&self.key).unwrap_or_default();
        if let Test::Missing(expected) = &self.test {
            return Verdict::of(expected.contains(&values.is_empty()));
        }
        if values.is_empty() {
            let negated = self.test.is_negated();
            return Verdict::of(match self.quantifier {
                _ if self.if_exists => true,
                Quantifier::None => negated,
                Quantifier::ForAllValues => true,
                Quantifier::ForAnyValue => false,
            });
        }
        let each = values.iter().map(|v| self.test.verdict(v, context));
        let quantifier = if WITH_SPELLINGS.contains(&self.key.as_str()) {
            Quantifier::None
        } else {
            self.quantifier
        };
        match quantifier {
            // Of a negated operator no value may match: that is all of the negations.
            Quantifier::None if self.test.is_negated() => Verdict::all(each),
            Quantifier::None | Quantifier::ForAnyValue => Verdict::any(each),
            Quantifier::ForAllValues => Verdict::all(each),
        }
    }
}
