//! Conditions of reads and writes.

use super::from_timestamp;
use lakeport_object::{CustomerKey, EtagSet, ReadConditions};
use lakeport_proto::index::Precondition;
use s3s::dto::{ETagCondition, Timestamp};
use s3s::{S3Error, S3ErrorCode, S3Result};

fn etags(condition: &ETagCondition) -> EtagSet {
    match condition.as_etag() {
        Some(etag) => EtagSet::Of(listed(etag.value())),
        None => EtagSet::Any,
    }
}

/// The tags of a list. `s3s` takes `"a", "b"` for one tag whose name has quotes in it, which no tag
/// can have. An empty tag stays: it matches nothing, where an empty list would be no condition.
fn listed(value: &str) -> Vec<String> {
    value
        .split(',')
        .map(|tag| tag.trim().trim_start_matches("W/").trim_matches('"'))
        .map(str::to_owned)
        .collect()
}

/// The conditions that CopyObject puts on its destination, which `s3s` does not know.
pub(crate) fn copy_destination(headers: &http::HeaderMap) -> S3Result<Precondition> {
    let read = |name: http::header::HeaderName| -> S3Result<Option<ETagCondition>> {
        let Some(value) = headers.get(&name) else {
            return Ok(None);
        };
        ETagCondition::parse_http_header(value.as_bytes()).map(Some).map_err(|_| {
            S3Error::with_message(
                S3ErrorCode::InvalidArgument,
                format!("{name} is not a valid ETag"),
            )
        })
    };
    Ok(write(read(http::header::IF_MATCH)?.as_ref(), read(http::header::IF_NONE_MATCH)?.as_ref()))
}

/// The four conditions of a read.
pub(crate) fn read(
    if_match: Option<&ETagCondition>,
    if_none_match: Option<&ETagCondition>,
    if_modified_since: Option<&Timestamp>,
    if_unmodified_since: Option<&Timestamp>,
    customer_key: Option<CustomerKey>,
) -> ReadConditions {
    ReadConditions {
        if_match: if_match.map(etags),
        if_none_match: if_none_match.map(etags),
        if_modified_since: if_modified_since.map(from_timestamp),
        if_unmodified_since: if_unmodified_since.map(from_timestamp),
        customer_key,
    }
}

/// The two conditions of a write, which the index group evaluates when it commits.
pub(crate) fn write(
    if_match: Option<&ETagCondition>,
    if_none_match: Option<&ETagCondition>,
) -> Precondition {
    let mut precondition = Precondition::default();
    match if_match.map(etags) {
        Some(EtagSet::Any) => precondition.if_match_any = true,
        Some(EtagSet::Of(etags)) => precondition.if_match = etags,
        None => {}
    }
    match if_none_match.map(etags) {
        Some(EtagSet::Any) => precondition.if_none_match_any = true,
        Some(EtagSet::Of(etags)) => precondition.if_none_match = etags,
        None => {}
    }
    precondition
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_tags() {
        let check = |text: &str, expected: &[&str]| {
            let condition: ETagCondition = text.parse().unwrap();
            assert_eq!(
                etags(&condition),
                EtagSet::Of(expected.iter().map(|t| (*t).to_owned()).collect()),
                "{text}"
            );
        };
        check("\"a\"", &["a"]);
        check("a-2", &["a-2"]);
        check("\"\"", &[""]);
        check("W/\"a\"", &["a"]);
        check("\"a\", \"b\",W/\"c\"", &["a", "b", "c"]);
        assert_eq!(etags(&"*".parse().unwrap()), EtagSet::Any);
    }

    #[test]
    fn conditions_of_a_copy() {
        let mut headers = http::HeaderMap::new();
        assert_eq!(copy_destination(&headers).unwrap(), Precondition::default());
        headers.insert("if-none-match", http::HeaderValue::from_static("*"));
        assert!(copy_destination(&headers).unwrap().if_none_match_any);
        headers.insert("if-match", http::HeaderValue::from_static("\"broken"));
        assert!(copy_destination(&headers).is_err());
    }
}
