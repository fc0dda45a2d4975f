//! Which keys a notification rule selects.

use crate::index::{ChangeKind, NotificationRule};

impl NotificationRule {
    /// Whether a change of this key is an event, with the filters taken literally.
    pub fn matches(&self, kind: ChangeKind, key: &str) -> bool {
        self.kinds & kind.bit() != 0 && key.starts_with(&self.prefix) && key.ends_with(&self.suffix)
    }

    /// As [`Self::matches`], with filters that are URL-encoded as in S3, or have MinIO's wildcards `*` and `?`.
    pub fn matches_as_pattern(&self, kind: ChangeKind, key: &str) -> bool {
        let prefix = self.prefix.as_bytes();
        let suffix = self.suffix.as_bytes();
        let key = key.as_bytes();
        let has = |signs: &[u8]| prefix.iter().chain(suffix).any(|byte| signs.contains(byte));
        self.kinds & kind.bit() != 0
            && ((has(b"%+")
                && key.starts_with(&decoded(prefix))
                && key.ends_with(&decoded(suffix)))
                || (has(b"*?") && fits(&[prefix, b"*", suffix].concat(), key)))
    }
}

fn decoded(mut text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    while let [first, rest @ ..] = text {
        let digit = |at: usize| char::from(*rest.get(at)?).to_digit(16);
        let escaped =
            digit(0).zip(digit(1)).and_then(|(high, low)| u8::try_from(high * 16 + low).ok());
        let (byte, length) = match (*first, escaped) {
            (b'%', Some(byte)) => (byte, 3),
            (b'+', _) => (b' ', 1),
            (byte, _) => (byte, 1),
        };
        plain.push(byte);
        text = &text[length..];
    }
    plain
}

/// For a pattern with at least one `*`. It never backtracks: the earliest place of each part is the best.
fn fits(pattern: &[u8], key: &[u8]) -> bool {
    let is_at = |part: &[u8], text: &[u8]| part.iter().zip(text).all(|(a, b)| a == b || *a == b'?');
    let mut parts = pattern.split(|byte| *byte == b'*');
    let first = parts.next().unwrap_or_default();
    let last = parts.next_back().unwrap_or_default();
    if key.len() < first.len() + last.len() {
        return false;
    }
    let (middle, end) = key[first.len()..].split_at(key.len() - first.len() - last.len());
    is_at(first, key)
        && is_at(last, end)
        && parts
            .filter(|part| !part.is_empty())
            .try_fold(middle, |rest, part| {
                let at = rest.windows(part.len()).position(|text| is_at(part, text))?;
                Some(&rest[at + part.len()..])
            })
            .is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_decoded_or_have_wildcards() {
        for (prefix, suffix, key, expected) in [
            ("day%3D1/", "", "day=1/a", true),
            ("my+folder/", "%C3%a9", "my folder/é", true),
            ("100%+", "%", "100% a%", true),
            ("%2A", "", "a", false),
            ("day*/", ".csv", "day=1/a.csv", true),
            ("day*/", ".csv", "day.csv", false),
            ("a?c", "*.t?t", "abc/d.txt", true),
            ("ab*", "bc", "abc", false),
            ("**", "", "a", true),
        ] {
            let rule = NotificationRule {
                kinds: ChangeKind::Put.bit(),
                prefix: prefix.into(),
                suffix: suffix.into(),
                ..NotificationRule::default()
            };
            assert_eq!(rule.matches_as_pattern(ChangeKind::Put, key), expected, "{prefix} {key}");
            assert!(!rule.matches_as_pattern(ChangeKind::Delete, key));
        }
    }
}
