//! The headers that are stored with an object and returned with it, by their wire names.

pub const CACHE_CONTROL: &str = "cache-control";
pub const CONTENT_DISPOSITION: &str = "content-disposition";
pub const CONTENT_ENCODING: &str = "content-encoding";
pub const CONTENT_LANGUAGE: &str = "content-language";
pub const CONTENT_TYPE: &str = "content-type";
pub const EXPIRES: &str = "expires";
pub const REDIRECT: &str = "x-amz-website-redirect-location";
const STORED: [&str; 7] = [
    CACHE_CONTROL,
    CONTENT_DISPOSITION,
    CONTENT_ENCODING,
    CONTENT_LANGUAGE,
    CONTENT_TYPE,
    EXPIRES,
    REDIRECT,
];
pub const USER_PREFIX: &str = "x-amz-meta-";

/// Whether a header is stored with an object.
pub fn is_stored(name: &str) -> bool {
    STORED.contains(&name) || name.starts_with(USER_PREFIX)
}
