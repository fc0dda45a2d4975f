//! Headers, user metadata and tags of an object.

use super::{encoded_words, lock, sse};
use http::HeaderName;
use lakeport_object::ObjectMeta;
use s3s::dto::{StorageClass, Tag, Timestamp, TimestampFormat};
use s3s::{S3Request, S3Result, s3_error};

/// Headers that are stored with an object and given back, by their wire names.
pub(crate) const CACHE_CONTROL: &str = "cache-control";
pub(crate) const CONTENT_DISPOSITION: &str = "content-disposition";
pub(crate) const CONTENT_ENCODING: &str = "content-encoding";
pub(crate) const CONTENT_LANGUAGE: &str = "content-language";
pub(crate) const CONTENT_TYPE: &str = "content-type";
pub(crate) const EXPIRES: &str = "expires";
pub(crate) const REDIRECT: &str = "x-amz-website-redirect-location";
const STORED: [&str; 7] = [
    CACHE_CONTROL,
    CONTENT_DISPOSITION,
    CONTENT_ENCODING,
    CONTENT_LANGUAGE,
    CONTENT_TYPE,
    EXPIRES,
    REDIRECT,
];
const USER_PREFIX: &str = "x-amz-meta-";

/// Most tags of an object (S3).
pub(crate) const TAGS_MAX: usize = 10;
/// Longest user metadata of a request, names and values (S3).
const USER_METADATA_MAX: usize = 2 * 1024;

/// The headers of a request that are stored with an object; kept in its extensions, because `s3s`
/// parses ASCII only.
#[derive(Clone)]
pub(crate) struct ObjectHeaders(pub(crate) Vec<(HeaderName, String)>);

/// Whether a header is stored with an object.
pub fn is_stored(name: &str) -> bool {
    STORED.contains(&name) || name.starts_with(USER_PREFIX)
}

/// Validates what a request says about an object, and puts it into the engine's form.
pub(crate) fn build<T>(
    req: &S3Request<T>,
    tagging: Option<&str>,
    storage_class: Option<&StorageClass>,
    owner: String,
) -> S3Result<ObjectMeta> {
    let (mut headers, mut user_metadata) = (Vec::new(), Vec::new());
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

/// A stored header.
pub(crate) fn header(headers: &[(String, String)], name: &str) -> Option<String> {
    headers.iter().find(|(n, _)| n == name).map(|(_, value)| value.clone())
}

/// A stored Expires.
pub(crate) fn expires(headers: &[(String, String)]) -> Option<Timestamp> {
    Timestamp::parse(TimestampFormat::HttpDate, &header(headers, EXPIRES)?).ok()
}

/// The `x-amz-tagging` header: a query string.
pub(crate) fn parse_tagging(text: &str) -> S3Result<Vec<(String, String)>> {
    let pairs = lakeport_gateway::sigv4::canonical::query_pairs(&text.replace('+', "%20"))
        .ok_or_else(|| s3_error!(InvalidTag, "tags must be UTF-8"))?;
    check_tags(pairs, TAGS_MAX)
}

/// Tags of a document.
pub(crate) fn tags_of(set: Vec<Tag>, max: usize) -> S3Result<Vec<(String, String)>> {
    let pairs = set
        .into_iter()
        .map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()))
        .collect();
    check_tags(pairs, max)
}

/// Tags as a document writes them.
pub(crate) fn to_tags(tags: &[(String, String)]) -> Vec<Tag> {
    tags.iter()
        .map(|(key, value)| Tag { key: Some(key.clone()), value: Some(value.clone()) })
        .collect()
}

/// The rules of S3: at most `max`, keys of 1 to 128 and values of up to 256 characters, no key twice.
/// They are kept in the order of their keys, so that they read the same whichever way they came.
fn check_tags(mut tags: Vec<(String, String)>, max: usize) -> S3Result<Vec<(String, String)>> {
    if tags.len() > max {
        return Err(s3_error!(InvalidTag, "too many tags"));
    }
    for (at, (key, value)) in tags.iter().enumerate() {
        let lengths_fit = (1..=128).contains(&key.chars().count()) && value.chars().count() <= 256;
        if !lengths_fit || key.starts_with("aws:") {
            return Err(s3_error!(
                InvalidTag,
                "The TagKey or TagValue you have provided is invalid"
            ));
        }
        if tags[..at].iter().any(|(other, _)| other == key) {
            return Err(s3_error!(InvalidTag, "Cannot provide multiple Tags with the same key"));
        }
    }
    tags.sort();
    Ok(tags)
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
