//! What the attributes of a user's entry mean, in Active Directory, OpenLDAP and 389 Directory Server.

use super::config::NameAttribute;
use lakeport_types::TimestampMs;
use ldap3::asn1::StructureTag;
use std::collections::BTreeMap;
use time::OffsetDateTime;

/// Attributes that tell an entry from a later one with the same DN.
pub(super) const IDS: [&str; 3] = ["objectGUID", "nsUniqueId", "entryUUID"];
/// What [`Entry::is_disabled`] and [`Entry::hides_status`] read.
pub(super) const STATUS: [&str; 7] = [
    "sAMAccountName",
    "userAccountControl",
    "accountExpires",
    "pwdAccountLockedTime",
    "pwdFailureTime",
    "pwdEndTime",
    "nsAccountLock",
];
/// What [`Entry::primary_group`] reads.
pub(super) const PRIMARY_GROUP: [&str; 2] = ["objectSid", "primaryGroupID"];

/// The flag ACCOUNTDISABLE of `userAccountControl`.
const ACCOUNT_DISABLED: i128 = 2;
/// `accountExpires` counts units of 100 ns from the year 1601, which began this long before 1970.
const WINDOWS_EPOCH_MS: i128 = 11_644_473_600_000;
/// The `pwdAccountLockedTime` of an account that only an administrator can unlock.
const LOCKED_PERMANENTLY: &str = "000001010000Z";

pub(super) struct Entry {
    /// As the server spells it.
    pub(super) dn: String,
    /// The smallest value of each, since values have no order, by its name in lower case.
    attributes: BTreeMap<String, Vec<u8>>,
}

impl Entry {
    /// Reads a SearchResultEntry. The library's own reader panics on a malformed one.
    pub(super) fn parse(tag: StructureTag) -> Option<Self> {
        let pair = |tag: StructureTag| {
            let mut parts = tag.expect_constructed()?.into_iter();
            let name = String::from_utf8(parts.next()?.expect_primitive()?).ok()?;
            Some((name, parts.next()?.expect_constructed()?))
        };
        let (dn, list) = pair(tag)?;
        let mut attributes = BTreeMap::new();
        for attribute in list {
            let (name, values) = pair(attribute)?;
            let value = values.into_iter().filter_map(StructureTag::expect_primitive).min();
            attributes.extend(value.map(|value| (name.to_ascii_lowercase(), value)));
        }
        Some(Self { dn, attributes })
    }

    fn value(&self, attribute: &str) -> Option<&[u8]> {
        self.attributes.get(&attribute.to_ascii_lowercase()).map(Vec::as_slice)
    }

    fn text(&self, attribute: &str) -> Option<&str> {
        std::str::from_utf8(self.value(attribute)?).ok()
    }

    fn number(&self, attribute: &str) -> i128 {
        self.text(attribute).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    pub(super) fn id(&self) -> Vec<u8> {
        IDS.iter().find_map(|attribute| self.value(attribute)).unwrap_or_default().to_vec()
    }

    /// The name as the directory spells it. What the user typed may differ in case and spaces, and could so evade a
    /// policy's condition.
    pub(super) fn username(&self, attributes: &[NameAttribute<'_>]) -> Option<String> {
        attributes.iter().find_map(|name| {
            let (prefix, rest) = self.text(name.attribute)?.split_at_checked(name.prefix.len())?;
            let (middle, suffix) =
                rest.split_at_checked(rest.len().checked_sub(name.suffix.len())?)?;
            let matches = prefix.eq_ignore_ascii_case(name.prefix)
                && suffix.eq_ignore_ascii_case(name.suffix);
            (matches && !middle.is_empty()).then(|| middle.to_owned())
        })
    }

    /// Every account of Active Directory has `userAccountControl`, so one without it hides it from the lookup account.
    pub(super) fn hides_status(&self) -> bool {
        self.value("objectGUID").and(self.value("sAMAccountName")).is_some()
            && self.text("userAccountControl").is_none_or(|flags| flags.parse::<i128>().is_err())
    }

    /// The SID of the primary group, whose `member` attribute does not list this user: the user's own, with another last part.
    pub(super) fn primary_group(&self) -> Option<Vec<u8>> {
        let (domain, _) = self.value("objectSid")?.split_last_chunk::<4>()?;
        Some([domain, &self.text("primaryGroupID")?.parse::<u32>().ok()?.to_le_bytes()].concat())
    }

    /// A lockout after wrong passwords does not count, or anybody could stop a user's access keys by guessing.
    pub(super) fn is_disabled(&self, now: TimestampMs) -> bool {
        let windows_now = (i128::from(now.0) + WINDOWS_EPOCH_MS) * 10_000;
        let is_locked = self.text("pwdAccountLockedTime").is_some_and(|time| {
            time == LOCKED_PERMANENTLY || self.value("pwdFailureTime").is_none()
        });
        is_locked
            || self.number("userAccountControl") & ACCOUNT_DISABLED != 0
            || (1..=windows_now).contains(&self.number("accountExpires"))
            || self.text("pwdEndTime").is_some_and(|end| has_passed(end, now))
            || self.text("nsAccountLock").is_some_and(|flag| flag.eq_ignore_ascii_case("true"))
    }
}

/// A filter for the entries in which an attribute has these bytes.
pub(super) fn equals(attribute: &str, value: &[u8]) -> String {
    format!(
        "({attribute}={})",
        value.iter().map(|byte| format!("\\{byte:02x}")).collect::<String>()
    )
}

/// A filter for the entry with an ID. The length tells which attribute that came from, so that the server can use its index.
pub(super) fn id_filter(id: &[u8]) -> String {
    match id.len() {
        16 => equals(IDS[0], id),
        35 => equals(IDS[1], id),
        _ => format!("(|{})", IDS.map(|attribute| equals(attribute, id)).concat()),
    }
}

/// For a generalized time in UTC, whose digits sort like the time.
fn has_passed(time: &str, now: TimestampMs) -> bool {
    let now = OffsetDateTime::from_unix_timestamp_nanos(i128::from(now.0) * 1_000_000);
    now.is_ok_and(|now| {
        let year = now.year();
        let month = u8::from(now.month());
        let day = now.day();
        let (hour, minute, second) = now.to_hms();
        let digits = format!("{year:04}{month:02}{day:02}{hour:02}{minute:02}{second:02}");
        time.trim_end_matches('Z') <= digits.as_str()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LdapConfig;

    fn entry(text: &str) -> Entry {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        let pairs = pairs.map(|(name, value)| (name.to_ascii_lowercase(), Vec::from(value)));
        Entry { dn: String::new(), attributes: pairs.collect() }
    }

    #[test]
    fn disabled_locked_and_expired_accounts_are_recognised() {
        let new_year_2020 = TimestampMs(1_577_836_800_000);
        for (attributes, expected) in [
            ("", false),
            ("userAccountControl=66048 accountExpires=0", false),
            ("userAccountControl=66050", true),
            ("accountExpires=9223372036854775807", false),
            ("accountExpires=132223104000000000", true),
            ("accountExpires=132223104010000000", false),
            ("pwdAccountLockedTime=000001010000Z pwdFailureTime=20190101000000Z", true),
            ("pwdAccountLockedTime=20190101000000Z", true),
            ("pwdAccountLockedTime=20190101000000Z pwdFailureTime=20190101000000Z", false),
            ("pwdEndTime=202001010000Z", true),
            ("pwdEndTime=20200101000001Z", false),
            ("nsAccountLock=TRUE", true),
            ("nsAccountLock=false", false),
        ] {
            assert_eq!(entry(attributes).is_disabled(new_year_2020), expected, "{attributes}");
        }
    }

    #[test]
    fn the_name_comes_from_the_first_attribute_that_fits() {
        let user_filter = "(&(objectClass=user)(|(mail=%s@corp.test)(uid=%s)))".to_owned();
        let config = LdapConfig { user_filter, ..LdapConfig::default() };
        let name = |text| entry(text).username(&config.name_attributes());
        assert_eq!(name("mail=Ana@CORP.test uid=a1").as_deref(), Some("Ana"));
        assert_eq!(name("mail=ana@other.test uid=a1").as_deref(), Some("a1"));
        assert_eq!(name("mail=é"), None);
    }
}
