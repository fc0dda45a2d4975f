//! Validates the tags of objects, buckets and lifecycle filters.

use s3s::dto::Tag;
use s3s::{S3Result, s3_error};

/// Most tags of an object (S3).
pub const TAGS_MAX: usize = 10;

pub fn tags_of(set: Vec<Tag>, max: usize) -> S3Result<Vec<(String, String)>> {
    let pairs = set
        .into_iter()
        .map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()))
        .collect();
    check_tags(pairs, max)
}

/// The rules of S3: at most `max`, keys of 1 to 128 and values of up to 256 characters, no key twice.
/// They are kept in the order of their keys, so that they read the same whichever way they came.
pub fn check_tags(mut tags: Vec<(String, String)>, max: usize) -> S3Result<Vec<(String, String)>> {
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
