//! Revisions of configurations in HTTP headers.

use http::header::{IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue};

/// The revision that a request requires: that of `If-Match`, or 0 for `If-None-Match: *`.
pub fn required_revision(headers: &HeaderMap) -> Result<Option<u64>, String> {
    let text = |name| {
        let value = headers.get(&name).map(|value| value.to_str().map(str::trim));
        value.transpose().map_err(|_| format!("invalid {name} header"))
    };
    match (text(IF_NONE_MATCH)?, text(IF_MATCH)?) {
        (None, None | Some("*")) => Ok(None),
        (Some("*"), None) => Ok(Some(0)),
        // A proxy that compresses a response weakens its ETag.
        (None, Some(tag)) => match tag.trim_start_matches("W/").trim_matches('"').parse::<u64>() {
            Ok(revision @ 1..) => Ok(Some(revision)),
            Ok(_) => {
                Err(format!("if-match: '{tag}' is not a revision; send if-none-match: * instead"))
            }
            Err(_) => Err(format!("if-match: '{tag}' is not a revision")),
        },
        _ => Err("use either if-none-match: * or if-match: \"REVISION\", not both".to_owned()),
    }
}

/// A revision as the value of `ETag`.
pub fn revision_tag(revision: u64) -> HeaderValue {
    HeaderValue::try_from(format!("\"{revision}\""))
        .expect("digits and quotes are valid in a header")
}
