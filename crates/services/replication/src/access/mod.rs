//! The intersection of two states of the access lane: a replica's ("old"), and the primary's ("new").
//!
//! **Invariants:** the result permits a request only if both states do. It is valid control state, with matching
//! indexes and counts, because the replica can be promoted at any moment. What is new arrives disabled where a row can
//! express that, so that an operator need not create it again.

mod identity;
mod policy;
mod recipients;
mod report;
mod settings;
mod sharing;
#[cfg(test)]
mod tests;

pub(crate) use report::{WITHHELD_KEY, has_grants, is_withholding, shares_ahead_of_data, warnings};

use crate::error::{Error, Result};
use crate::wire::Subject;
use bytes::Bytes;
use lakeport_metadata::control::replicated::tag;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// The rows in which a state differs from the primary's; `None` for one that it lacks.
pub(crate) type Overlay = BTreeMap<Bytes, Option<Bytes>>;

/// The primary's rows.
pub(crate) trait State {
    fn row(&self, key: &[u8]) -> Result<Option<Bytes>>;
    fn keys_under(&self, prefix: &[u8]) -> Result<Vec<Bytes>>;
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Narrowed {
    pub(crate) rows: Overlay,
    subjects: BTreeSet<Subject>,
    /// Policies that only the replica has. All other counters equal the primary's.
    pub(crate) n_extra_policies: u64,
}

pub(crate) fn narrow(old: &Overlay, new: &dyn State) -> Result<Narrowed> {
    let mut merge = Merge { old, new, result: Narrowed::default() };
    // In key order, so a row is merged after the share, table or recipient that it belongs to.
    for (key, value) in old {
        if *value == new.row(key)? {
            continue;
        }
        match key.first().copied().unwrap_or_default() {
            tag::SETTING => merge.setting(key)?,
            tag::USER => merge.user(key)?,
            tag::GROUP => merge.group(key)?,
            tag::ACCESS_KEY => merge.access_key(key)?,
            tag::POLICY => merge.policy(key)?,
            tag::IDENTITY_PROVIDER => merge.provider(key)?,
            tag::BUCKET_ACCESS => merge.bucket_access(key)?,
            tag::SHARE => merge.share(key)?,
            tag::SCHEMA => merge.schema(key)?,
            tag::TABLE => merge.table(key)?,
            tag::VOLUME => merge.volume(key)?,
            tag::RECIPIENT => merge.recipient(key)?,
            tag::GRANT => merge.grant(key)?,
            tag::TOKEN => merge.token(key)?,
            // Indexes and publication times follow their rows. Signing keys, secrets and records of reads permit nothing.
            _ => {}
        }
    }
    let mut result = merge.result;
    for key in result.rows.keys().filter(|key| key[0] == tag::POLICY) {
        result.n_extra_policies += u64::from(new.row(key)?.is_none());
    }
    Ok(result)
}

struct Merge<'a> {
    old: &'a Overlay,
    new: &'a dyn State,
    result: Narrowed,
}

#[derive(Clone, Copy)]
enum Side {
    Old,
    New,
    Merged,
}

impl Merge<'_> {
    fn get<M: Message + Default>(&self, side: Side, key: &[u8]) -> Result<Option<M>> {
        let own = match side {
            Side::Old => self.old.get(key),
            Side::New => None,
            Side::Merged => self.result.rows.get(key),
        };
        let value = own.map_or_else(|| self.new.row(key), |value| Ok(value.clone()))?;
        value.map(M::decode).transpose().map_err(|_| Error::malformed("a control row"))
    }

    fn both<M: Message + Default>(&self, key: &[u8]) -> Result<(Option<M>, Option<M>)> {
        Ok((self.get(Side::Old, key)?, self.get(Side::New, key)?))
    }

    fn differing_under(&self, prefix: &[u8]) -> Vec<Bytes> {
        let from = self.old.range(Bytes::copy_from_slice(prefix)..).map(|(key, _)| key);
        from.take_while(|key| key.starts_with(prefix)).cloned().collect()
    }

    /// Of both states.
    fn keys_under(&self, prefix: &[u8]) -> Result<BTreeSet<Bytes>> {
        Ok(self.new.keys_under(prefix)?.into_iter().chain(self.differing_under(prefix)).collect())
    }

    /// Returns whether the row differs from the primary's.
    fn set(&mut self, key: &[u8], value: Option<Bytes>) -> Result<bool> {
        let differs = value != self.new.row(key)?;
        match differs {
            true => self.result.rows.insert(Bytes::copy_from_slice(key), value),
            false => self.result.rows.remove(key),
        };
        Ok(differs)
    }

    fn put(&mut self, key: &[u8], row: &impl Message) -> Result<bool> {
        self.set(key, Some(row.encode_to_vec().into()))
    }

    fn edit<M: Message + Default>(&mut self, key: &[u8], edit: impl FnOnce(&mut M)) -> Result<()> {
        if let Some(mut row) = self.get(Side::Merged, key)? {
            edit(&mut row);
            self.put(key, &row)?;
        }
        Ok(())
    }

    fn note(&mut self, kind: u8, name: String, is_closed: bool) {
        self.result.subjects.insert(Subject { kind: kind.into(), name, is_closed });
    }

    /// For a row whose key is its name.
    fn put_named(&mut self, key: &[u8], row: &impl Message, is_closed: bool) -> Result<()> {
        if self.put(key, row)? {
            self.note(key[0], name_in(key), is_closed);
        }
        Ok(())
    }
}

fn key_of(tag: u8, rest: impl AsRef<[u8]>) -> Vec<u8> {
    [&[tag], rest.as_ref()].concat()
}

fn name_in(key: &[u8]) -> String {
    String::from_utf8_lossy(&key[1..]).into_owned()
}

/// The UUID after the tag.
fn id_in(key: &[u8]) -> &[u8] {
    key.get(1..17).unwrap_or_default()
}

/// The earlier of two expiry times, of which 0 is never.
fn earlier(a: u64, b: u64) -> u64 {
    if a == 0 || b == 0 { a.max(b) } else { a.min(b) }
}

fn is_subset<T: PartialEq>(part: &[T], whole: &[T]) -> bool {
    part.iter().all(|one| whole.contains(one))
}

/// Whether a pattern certainly matches all that another does.
fn covers(wide: &str, narrow: &str) -> bool {
    let stem = wide.strip_suffix('*').filter(|stem| !stem.ends_with('$'));
    wide == narrow || stem.is_some_and(|stem| narrow.starts_with(stem))
}

/// The entries of each list that one of the other covers; `new` itself if `old` covers all of it.
fn common(old: &[String], new: &[String], covers: fn(&str, &str) -> bool) -> Vec<String> {
    let is_in = |list: &[String], one: &str| list.iter().any(|wide| covers(wide, one));
    let mut both: Vec<String> = new.iter().filter(|one| is_in(old, one)).cloned().collect();
    for one in old {
        if is_in(new, one) && !is_in(&both, one) {
            both.push(one.clone());
        }
    }
    both
}

/// As [`common`], where an empty list admits everything. `None` if nothing is left.
fn common_limit(
    old: &[String],
    new: &[String],
    covers: fn(&str, &str) -> bool,
) -> Option<Vec<String>> {
    match old.is_empty() || new.is_empty() {
        true => Some([old, new].concat()),
        false => Some(common(old, new, covers)).filter(|both| !both.is_empty()),
    }
}
