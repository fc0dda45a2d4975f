//! Diagnostics in a response header, for the protocols that fix the body of an error.

use crate::Diagnostic;
use http::{HeaderMap, HeaderName, HeaderValue};

/// Its value is a JSON array, in ASCII.
pub const NAME: HeaderName = HeaderName::from_static("lakeport-diagnostics");

/// By default nginx turns a response with more than 4 KiB of headers into a 502.
const BYTES_MAX: usize = 2 << 10;

/// Sets the header, unless it would be too long. An empty list says that no code applies.
pub fn insert(headers: &mut HeaderMap, diagnostics: &[Diagnostic]) {
    let json = serde_json::to_string(diagnostics).unwrap_or_default();
    let mut ascii = String::new();
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') => ascii.push(byte.into()),
            _ => ascii += &format!("\\u{unit:04x}"),
        }
    }
    if ascii.len() <= BYTES_MAX
        && let Ok(value) = HeaderValue::try_from(ascii)
    {
        headers.insert(NAME, value);
    }
}

/// `None` if the response has no valid header.
pub fn get(headers: &HeaderMap) -> Option<Vec<Diagnostic>> {
    serde_json::from_slice(headers.get(NAME)?.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Code;

    fn sent(diagnostics: &[Diagnostic]) -> Option<Vec<Diagnostic>> {
        let mut headers = HeaderMap::new();
        insert(&mut headers, diagnostics);
        assert!(headers.values().all(|value| value.to_str().is_ok()));
        get(&headers)
    }

    #[test]
    fn any_name_survives_and_a_long_one_is_left_out() {
        let about = |property| vec![Diagnostic::inline(Code::MissingProperty { property })];
        let odd = about("ä\"\\\r\n\u{7f}😀");
        let long = "ä".repeat(255);
        assert_eq!(sent(&odd), Some(odd));
        assert_eq!(sent(&[]), Some(Vec::new()));
        assert_eq!(sent(&about(&long)), None);
    }
}
