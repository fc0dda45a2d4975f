//! RFC 2047 encoded words, in which S3 carries user metadata that is not ASCII.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Decodes a value that consists of UTF-8 encoded words. `None` for any other value, which is
/// stored and returned as it was sent.
pub fn decode(value: &str) -> Option<String> {
    let words: Option<Vec<Vec<u8>>> = value.split_whitespace().map(word).collect();
    String::from_utf8(words?.concat()).ok()
}

fn word(text: &str) -> Option<Vec<u8>> {
    let mut fields = text.strip_prefix("=?")?.strip_suffix("?=")?.splitn(3, '?');
    let charset = fields.next()?;
    let encoding = fields.next()?;
    let data = fields.next()?;
    if !["utf-8", "utf8", "us-ascii"].iter().any(|name| charset.eq_ignore_ascii_case(name)) {
        return None;
    }
    match encoding {
        "B" | "b" => STANDARD.decode(data).ok(),
        "Q" | "q" => {
            let data = data.replace('_', " ");
            let mut pieces = data.split('=');
            let mut bytes = pieces.next()?.as_bytes().to_vec();
            for piece in pieces {
                let (digits, rest) = piece.split_at_checked(2)?;
                bytes.extend(hex::decode(digits).ok()?);
                bytes.extend_from_slice(rest.as_bytes());
            }
            Some(bytes)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_utf8_words_are_decoded() {
        for (value, expected) in [
            ("=?UTF-8?B?TcO8?= =?utf-8?q?ller_=C3=A9?=", Some("Müller é")),
            ("=?iso-8859-1?Q?M=FCller?=", None),
            ("=?UTF-8?Q?a?= and =?UTF-8?Q?b?=", None),
            ("=?UTF-8?Q?=F?=", None),
            ("=?=", None),
            ("plain", None),
        ] {
            assert_eq!(decode(value).as_deref(), expected, "{value}");
        }
    }
}
