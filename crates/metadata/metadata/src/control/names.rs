//! What things of the control plane may be called.
//!
//! These rules decide in `apply`, so they must give the same answer on every node: nothing here may
//! change without a new feature level, the case mapping of Rust's library included (a test holds it
//! to a fingerprint).

use super::limits::{
    ACCESS_KEY_ID_CHARS_MAX, CATALOG_NAME_CHARS_MAX, IDENTITY_NAME_CHARS_MAX,
    SETTING_KEY_CHARS_MAX, SHARE_NAME_CHARS_MAX,
};

/// Access key ids that begin so belong to URL signing keys.
pub(crate) const SIGNING_KEY_PREFIX: &str = "LPSHARE";

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameProblem {
    #[error("has fewer than {min} characters")]
    TooShort { min: usize },
    #[error("has more than {max} characters")]
    TooLong { max: usize },
    #[error("must not contain {0:?}")]
    Character(char),
    #[error("is reserved for the store itself")]
    Reserved,
}

/// Two names with the same folding are the same name. Character by character, without regard to
/// neighbours or language.
pub fn fold_name(name: &str) -> String {
    let mut folded = String::with_capacity(name.len());
    for c in name.chars() {
        if is_cased_after_unicode_17(c) { folded.push(c) } else { folded.extend(c.to_lowercase()) }
    }
    folded
}

/// Whether a letter got its case mapping after Unicode 17, by which stored names are folded.
pub(super) fn is_cased_after_unicode_17(c: char) -> bool {
    matches!(c, '\u{A7DD}' | '\u{A7E2}' | '\u{AB6C}' | '\u{AB6D}' | '\u{1DF40}'..='\u{1DF7F}')
}

pub fn check_share_name(name: &str) -> Result<(), NameProblem> {
    check(name, 1, SHARE_NAME_CHARS_MAX, |c| !(c == ' ' || c == '/' || c.is_control()))
}

/// Checks the name of a shared schema or table: a share's rules, and no dot.
pub fn check_shared_name(name: &str) -> Result<(), NameProblem> {
    check_share_name(name)?;
    match name.find('.') {
        Some(_) => Err(NameProblem::Character('.')),
        None => Ok(()),
    }
}

/// Checks a level of an Iceberg namespace or the name of a table or view. Case counts, and dots,
/// slashes and spaces are letters like any other.
pub fn check_catalog_name(name: &str) -> Result<(), NameProblem> {
    check(name, 1, CATALOG_NAME_CHARS_MAX, |c| !c.is_control())
}

pub fn check_identity_name(name: &str) -> Result<(), NameProblem> {
    check(name, 1, IDENTITY_NAME_CHARS_MAX, |c| c.is_ascii_alphanumeric() || "._@+-=".contains(c))
}

/// Checks an access key id: what fits the credential scope of a signature unescaped, and is no
/// URL signing key's.
pub fn check_access_key_id(id: &str) -> Result<(), NameProblem> {
    check(id, 3, ACCESS_KEY_ID_CHARS_MAX, |c| c.is_ascii_alphanumeric() || "._@+-".contains(c))?;
    if id.starts_with(SIGNING_KEY_PREFIX) {
        return Err(NameProblem::Reserved);
    }
    Ok(())
}

pub fn check_setting_key(key: &str) -> Result<(), NameProblem> {
    check(key, 1, SETTING_KEY_CHARS_MAX, |c| c.is_ascii_alphanumeric() || "._-/".contains(c))
}

pub fn signing_key_id(number: u64) -> String {
    format!("{SIGNING_KEY_PREFIX}{number}")
}

/// Number of the URL signing key with this access key id; `None` unless it is exactly what
/// [`signing_key_id`] makes.
pub fn signing_key_number(access_key_id: &str) -> Option<u64> {
    let digits = access_key_id.strip_prefix(SIGNING_KEY_PREFIX)?;
    let number: u64 = digits.parse().ok()?;
    (number != 0 && digits.bytes().all(|b| b.is_ascii_digit()) && !digits.starts_with('0'))
        .then_some(number)
}

fn check(
    name: &str,
    min: usize,
    max: usize,
    allowed: impl Fn(char) -> bool,
) -> Result<(), NameProblem> {
    // Counting stops one past the limit, whatever the length of the text.
    let n = name.chars().take(max + 1).count();
    if n < min {
        return Err(NameProblem::TooShort { min });
    }
    if n > max {
        return Err(NameProblem::TooLong { max });
    }
    match name.chars().find(|&c| !allowed(c)) {
        Some(c) => Err(NameProblem::Character(c)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_names() {
        for good in ["a", "Größe", "a.b", "日本", &"x".repeat(255), &"é".repeat(255)] {
            assert_eq!(check_share_name(good), Ok(()), "{good}");
        }
        for (bad, c) in [("a b", ' '), ("a/b", '/'), ("a\nb", '\n'), ("a\u{7f}", '\u{7f}')] {
            assert_eq!(check_share_name(bad), Err(NameProblem::Character(c)));
        }
        assert_eq!(check_share_name(""), Err(NameProblem::TooShort { min: 1 }));
        assert_eq!(check_share_name(&"x".repeat(256)), Err(NameProblem::TooLong { max: 255 }));
        assert_eq!(check_shared_name("a.b"), Err(NameProblem::Character('.')));
    }

    #[test]
    fn catalog_names() {
        for good in ["a.b", "a/b", "a b", "Größe", "..", &"é".repeat(255)] {
            assert_eq!(check_catalog_name(good), Ok(()), "{good}");
        }
        // The last one joins the levels of a namespace in URLs.
        for bad in ["", "a\0b", "a\nb", "a\u{1f}b", &"x".repeat(256)] {
            assert!(check_catalog_name(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn access_key_ids() {
        for good in ["minioadmin", "AKIA1234", "user@example.com"] {
            assert_eq!(check_access_key_id(good), Ok(()), "{good}");
        }
        for bad in ["ab", "a/bc", "a,bc", "a=bc", "a bc", "LPSHARE7", "LPSHAREx"] {
            assert!(check_access_key_id(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn signing_key_ids() {
        assert_eq!(signing_key_number(&signing_key_id(12)), Some(12));
        for bad in [
            "LPSHARE",
            "LPSHARE0",
            "LPSHARE01",
            "LPSHARE+1",
            "lpshare1",
            "LPSHARE1 ",
            "AKIA1",
            "LPSHARE99999999999999999999",
        ] {
            assert_eq!(signing_key_number(bad), None, "{bad}");
        }
    }

    #[test]
    fn folding_knows_no_neighbours() {
        assert_eq!(fold_name("ΣΑΣ"), "σασ", "no final sigma");
        assert_eq!(fold_name("Sales"), fold_name("sALES"));
        assert_eq!(fold_name("GRÖSSE"), "grösse");
    }

    // A toolchain with a newer Unicode would fold names differently from nodes built with the old
    // one, and replicas would part. When this fails, add the new letters to `is_cased_after_unicode_17`.
    #[test]
    fn case_mapping_is_the_one_released() {
        let mut hasher = blake3::Hasher::new();
        for c in '\0'..=char::MAX {
            let folded = fold_name(c.encode_utf8(&mut [0; 4]));
            if !folded.chars().eq([c]) {
                hasher.update(&u32::from(c).to_be_bytes());
                for lower in folded.chars() {
                    hasher.update(&u32::from(lower).to_be_bytes());
                }
            }
        }
        assert_eq!(
            hasher.finalize().to_hex().as_str(),
            "272ec6b9445642197ed2e5b95c3cfab36fc36eba61ca2724e1057266e6c56146"
        );
    }
}
