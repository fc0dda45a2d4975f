//! How prefix and delimiter group keys, and where a page goes on. Strict byte order.

use crate::index::keys::prefix_end;

/// The prefix and delimiter of a listing. Either may be empty.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grouping<'q> {
    pub(super) prefix: &'q [u8],
    pub(super) delimiter: &'q [u8],
}

impl Grouping<'_> {
    /// Length of the common prefix that a key (which begins with the prefix) rolls up into: up to
    /// and with the first delimiter after the prefix.
    pub(super) fn common_prefix_len(&self, key: &[u8]) -> Option<usize> {
        let rest = key.get(self.prefix.len()..)?;
        let at = match self.delimiter {
            [] => return None,
            [byte] => rest.iter().position(|b| b == byte)?,
            delimiter => rest.windows(delimiter.len()).position(|w| w == delimiter)?,
        };
        Some(self.prefix.len() + at + self.delimiter.len())
    }

    /// Whether a key is itself a common prefix.
    pub(super) fn is_common_prefix(&self, key: &[u8]) -> bool {
        key.starts_with(self.prefix) && self.common_prefix_len(key) == Some(key.len())
    }

    /// The first key that a page after `after` may hold, inclusive.
    pub(super) fn first_after(&self, after: &[u8]) -> Vec<u8> {
        let next = if after.is_empty() {
            Vec::new()
        } else if self.is_common_prefix(after) {
            prefix_end(after).unwrap_or_else(|| successor(after))
        } else {
            successor(after)
        };
        next.max(self.prefix.to_vec())
    }

    /// Whether no key can match: keys hold no NUL.
    pub(super) fn is_hopeless(&self) -> bool {
        self.prefix.contains(&0)
    }
}

/// The first byte string after `after` that a key can be, or begin with. Rows of longer keys go on
/// with a NUL after the object key, and this lies behind all of them.
fn successor(after: &[u8]) -> Vec<u8> {
    let until_nul = after.split(|b| *b == 0).next().unwrap_or_default();
    [until_nul, &[1]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(prefix: &str, delimiter: &str, key: &str, common: Option<&str>) {
        let grouping = Grouping { prefix: prefix.as_bytes(), delimiter: delimiter.as_bytes() };
        let found = grouping.common_prefix_len(key.as_bytes());
        assert_eq!(found.map(|n| &key[..n]), common, "{prefix:?} {delimiter:?} {key:?}");
    }

    #[test]
    fn common_prefixes() {
        check("", "/", "a/b/c", Some("a/"));
        check("a/", "/", "a/b/c", Some("a/b/"));
        check("a/", "/", "a/", None);
        check("a", "/", "a/", Some("a/"));
        check("", "/", "/x", Some("/"));
        check("", "", "a/b", None);
        check("", "--", "a-b--c--d", Some("a-b--"));
        check("x-", "--", "x---y", Some("x---"));
        check("", "é", "caféx", Some("café"));
    }

    #[test]
    fn where_a_page_goes_on() {
        let check = |after: &str, first: &[u8]| {
            let grouping = Grouping { prefix: b"p/", delimiter: b"/" };
            assert_eq!(grouping.first_after(after.as_bytes()), first, "{after:?}");
        };
        check("", b"p/");
        check("a", b"p/");
        check("p/", b"p/\x01");
        check("p/a", b"p/a\x01");
        check("p/a/", b"p/a0");
        check("p/a/\0", b"p/a/\x01");
        check("p/a/b", b"p/a/b\x01");
        check("p/a\0zz", b"p/a\x01");
        check("q", b"q\x01");
    }
}
