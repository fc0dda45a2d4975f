//! The canonical request: what both sides hash.

use aws_lc_rs::digest::{SHA256, digest};
use percent_encoding::{
    AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode_byte, utf8_percent_encode,
};
use std::borrow::Cow;

/// Everything but the unreserved characters of RFC 3986.
const STRICT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The bytes that stay as they are in a path: the unreserved ones, and the separator.
const IN_PATH: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0u8;
    while byte.is_ascii() {
        table[byte as usize] =
            byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~' | b'/');
        byte += 1;
    }
    table
};

pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, STRICT).to_string()
}

/// Encodes a path, keeping `/`.
pub fn encode_path(path: &str) -> String {
    let mut encoded = Vec::with_capacity(path.len() + 16);
    push_path(&mut encoded, path);
    String::from_utf8(encoded).expect("an encoded path is ASCII")
}

/// Appends an encoded path. A listing does this for each of a million files.
pub(crate) fn push_path(out: &mut Vec<u8>, path: &str) {
    let mut path = path.as_bytes();
    while let Some(at) = path.iter().position(|byte| !IN_PATH[usize::from(*byte)]) {
        out.extend_from_slice(&path[..at]);
        out.extend_from_slice(percent_encode_byte(path[at]).as_bytes());
        path = &path[at + 1..];
    }
    out.extend_from_slice(path);
}

/// The canonical form of a raw (still encoded) path: decoded once and encoded strictly, so that
/// `=` and `%3D` are one. `None` when it is not UTF-8.
pub fn canonical_path(raw: &str) -> Option<String> {
    let decoded = percent_decode_str(raw).decode_utf8().ok()?;
    Some(encode_path(if decoded.is_empty() { "/" } else { &decoded }))
}

/// Pairs of a raw query, decoded. `+` stays `+`, as S3 signs it. `None` when it is not UTF-8.
pub fn query_pairs(raw: &str) -> Option<Vec<(String, String)>> {
    let decode = |s: &str| percent_decode_str(s).decode_utf8().ok().map(Cow::into_owned);
    raw.split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Some((decode(name)?, decode(value)?))
        })
        .collect()
}

/// The canonical query of `pairs`, without the signature itself.
pub fn canonical_query(pairs: &[(String, String)]) -> String {
    let mut encoded: Vec<(String, String)> = pairs
        .iter()
        .filter(|(name, _)| name != "X-Amz-Signature")
        .map(|(name, value)| (encode(name), encode(value)))
        .collect();
    encoded.sort();
    let joined: Vec<String> = encoded.iter().map(|(n, v)| format!("{n}={v}")).collect();
    joined.join("&")
}

/// Appends `parts` with `separator` between them.
fn push_joined<'a>(out: &mut String, parts: impl Iterator<Item = &'a str>, separator: char) {
    for (n, part) in parts.enumerate() {
        if n > 0 {
            out.push(separator);
        }
        out.push_str(part);
    }
}

/// The canonical request. `headers` are the signed ones, lower-case names, sorted.
pub fn canonical_request(
    method: &str,
    path: &str,
    query: &str,
    headers: &[(String, String)],
    payload_hash: &str,
) -> String {
    let headers_len: usize =
        headers.iter().map(|(name, value)| 2 * name.len() + value.len() + 3).sum();
    let mut out = String::with_capacity(
        method.len() + path.len() + query.len() + headers_len + payload_hash.len() + 5,
    );
    out.extend([method, "\n", path, "\n", query, "\n"]);
    for (name, value) in headers {
        out.push_str(name);
        out.push(':');
        // A value is signed trimmed, with inner runs of spaces as one.
        push_joined(&mut out, value.split(' ').filter(|word| !word.is_empty()), ' ');
        out.push('\n');
    }
    out.push('\n');
    push_joined(&mut out, headers.iter().map(|(name, _)| name.as_str()), ';');
    out.push('\n');
    out.push_str(payload_hash);
    out
}

pub fn string_to_sign(amz_date: &str, scope: &str, canonical_request: &str) -> String {
    let hash = digest(&SHA256, canonical_request.as_bytes());
    let hash = hex_simd::encode_to_string(hash, hex_simd::AsciiCase::Lower);
    [super::ALGORITHM, amz_date, scope, &hash].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_encoded_like_values_but_for_slashes() {
        let all: String = ('\0'..='\u{2ff}').chain(['😀', 'a']).collect();
        assert_eq!(encode_path(&all), encode(&all).replace("%2F", "/"));
    }

    #[test]
    fn one_form_for_every_spelling() {
        for raw in ["/b/a=1/x%20y", "/b/a%3D1/x%20y", "/b/a%3d1/x y"] {
            assert_eq!(canonical_path(raw).unwrap(), "/b/a%3D1/x%20y");
        }
        assert_eq!(canonical_path("/b//c/../d").unwrap(), "/b//c/../d");
        assert_eq!(canonical_path("/%ff"), None);
        let pairs = query_pairs("b=2&a=%2F&X-Amz-Signature=00&c").unwrap();
        assert_eq!(canonical_query(&pairs), "a=%2F&b=2&c=");
    }
}
