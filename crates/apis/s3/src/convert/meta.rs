//! Headers, user metadata and tags of an object.

pub(crate) use lakeport_s3_format::headers::*;
pub(crate) use lakeport_s3_format::tags::{TAGS_MAX, tags_of};

use super::{lock, sse};
use http::HeaderName;
use lakeport_object::ObjectMeta;
use lakeport_s3_format::encoded_words;
use lakeport_s3_format::tags::check_tags;
use s3s::dto::{StorageClass, Tag, Timestamp, TimestampFormat};
use s3s::{S3Request, S3Result, s3_error};

/// Longest user metadata of a request, names and values (S3).
const USER_METADATA_MAX: usize = 2 * 1024;

/// The headers of a request that are stored with an object; kept in its extensions, because `s3s`
/// parses ASCII only.
#[derive(Clone)]
pub(crate) struct ObjectHeaders(pub(crate) Vec<(HeaderName, String)>);

/// Validates what a request says about an object, and puts it into the engine's form.
pub(crate) fn build<T>(
    req: &S3Request<T>,
    tagging: Option<&str>,
    storage_class: Option<&StorageClass>,
    owner: String,
) -> S3Result<ObjectMeta> {
    let mut headers = Vec::new();
    let mut user_metadata = Vec::new();
    let sent = req.extensions.get::<ObjectHeaders>();
    for (name, value) in sent.into_iter().flat_map(|sent| &sent.0) {
        let name = name.as_str();
        match name.strip_prefix(USER_PREFIX) {
            Some("") => {}
            Some(name) => {
                let value = encoded_words::decode(value).unwrap_or_else(|| value.clone());
                user_metadata.push((name.to_owned(), value));
            }
            None if name == CONTENT_ENCODING => {
                headers.extend(without_framing(value).map(|value| (name.to_owned(), value)));
            }
            None if value.is_empty() => {}
            None => headers.push((name.to_owned(), value.clone())),
        }
    }
    if sse::wants_bucket_key(&req.headers) {
        headers.push((sse::BUCKET_KEY.to_owned(), "true".to_owned()));
    }
    headers.sort();
    user_metadata.sort();
    let bytes: usize = user_metadata.iter().map(|(n, v)| n.len() + v.len()).sum();
    if bytes > USER_METADATA_MAX {
        return Err(s3_error!(MetadataTooLarge, "user metadata is larger than 2 KB"));
    }
    let storage_class = match storage_class.map(StorageClass::as_str) {
        None | Some("STANDARD") => String::new(),
        Some("REDUCED_REDUNDANCY") => "REDUCED_REDUNDANCY".to_owned(),
        Some(_) => {
            return Err(s3_error!(
                InvalidStorageClass,
                "the storage class must be STANDARD or REDUCED_REDUNDANCY"
            ));
        }
    };
    Ok(ObjectMeta {
        headers,
        user_metadata,
        tags: tagging.map(parse_tagging).transpose()?.unwrap_or_default(),
        owner,
        storage_class,
        encryption: sse::of_write(&req.headers)?,
        lock: lock::of_write(&req.headers)?,
    })
}

/// A Content-Encoding without the framing of the upload, which is not part of the object.
fn without_framing(text: &str) -> Option<String> {
    let kept: Vec<&str> = text
        .split(',')
        .filter(|coding| {
            !coding.trim().is_empty() && !coding.trim().eq_ignore_ascii_case("aws-chunked")
        })
        .collect();
    (!kept.is_empty()).then(|| kept.join(",").trim().to_owned())
}

pub(crate) fn header(headers: &[(String, String)], name: &str) -> Option<String> {
    headers.iter().find(|(n, _)| n == name).map(|(_, value)| value.clone())
}

pub(crate) fn expires(headers: &[(String, String)]) -> Option<Timestamp> {
    Timestamp::parse(TimestampFormat::HttpDate, &header(headers, EXPIRES)?).ok()
}

/// The `x-amz-tagging` header: a query string.
pub(crate) fn parse_tagging(text: &str) -> S3Result<Vec<(String, String)>> {
    let pairs = lakeport_gateway::sigv4::canonical::query_pairs(&text.replace('+', "%20"))
        .ok_or_else(|| s3_error!(InvalidTag, "tags must be UTF-8"))?;
    check_tags(pairs, TAGS_MAX)
}

pub(crate) fn to_tags(tags: &[(String, String)]) -> Vec<Tag> {
    tags.iter()
        .map(|(key, value)| Tag { key: Some(key.clone()), value: Some(value.clone()) })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn framing_is_not_content() {
        let check = |text: &str, expected: Option<&str>| {
            assert_eq!(without_framing(text).as_deref(), expected, "{text}");
        };
        check("aws-chunked", None);
        check("aws-chunked,gzip", Some("gzip"));
        check("gzip, AWS-Chunked", Some("gzip"));
        check("deflate,aws-chunked,gzip", Some("deflate,gzip"));
        check("aws-chunked, deflate, gzip", Some("deflate, gzip"));
        check("gzip", Some("gzip"));
        check("", None);
    }

    #[test]
    fn tag_rules() {
        assert_eq!(parse_tagging("a=1&b=x+y").unwrap().len(), 2);
        assert_eq!(parse_tagging("a=x+y").unwrap(), [("a".to_owned(), "x y".to_owned())]);
        let sorted = parse_tagging("foo=bar&bar").unwrap();
        assert_eq!(sorted[0], ("bar".to_owned(), String::new()));
        assert!(parse_tagging("a=1&a=2").is_err());
        assert!(parse_tagging("aws:x=1").is_err());
        assert!(parse_tagging(&format!("{}=1", "k".repeat(129))).is_err());
        let many: Vec<String> = (0..11).map(|n| format!("k{n}=v")).collect();
        assert!(parse_tagging(&many.join("&")).is_err());
    }
}
