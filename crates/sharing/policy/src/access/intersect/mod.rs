//! The intersection of two states of access. It is expressed as changes of the "new" one, which is about to be served: the
//! primary's on a replica whose data is behind, or a backup's. The "old" one is the replica's, or the newest before the restore.
//!
//! **Invariants:** the result permits a request only if both states do. It is valid control state, with matching
//! indexes and counts, because the replica can be promoted at any moment. What is new arrives disabled where a row can
//! express that, so that an operator need not create it again.

mod grants;
mod identity;
mod recipients;
mod remedies;
mod settings;
mod sharing;
#[cfg(test)]
mod tests;

pub use identity::stand_in_name;
pub use remedies::describe;

use bytes::Bytes;
use lakeport_iam::statements::{common, covers};
use lakeport_metadata::control::ReadError;
use lakeport_metadata::control::replicated::tag;
use lakeport_proto::control::TableGrant;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// A row that can't be read, with the error of its [`State`].
pub type Error = Box<dyn std::error::Error + Send + Sync>;
pub type Result<T> = std::result::Result<T, Error>;

/// An object that permits less than in the new state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// The first key byte of its kind of row; for a grant on a table or namespace, that of the catalog's entries.
    pub kind: u8,
    pub name: String,
    /// Whether it permits nothing.
    pub is_closed: bool,
}

/// The rows in which a state differs from the primary's; `None` for one that it lacks.
pub type Overlay = BTreeMap<Bytes, Option<Bytes>>;

/// The primary's rows.
pub trait State {
    fn row(&self, key: &[u8]) -> Result<Option<Bytes>>;
    fn keys_under(&self, prefix: &[u8]) -> Result<Vec<Bytes>>;

    /// The present name of the table or namespace of a grant. `None` if that is gone, or if the state has no catalog.
    fn path_of(&self, _: &TableGrant) -> Result<Option<String>> {
        Ok(None)
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Narrowed {
    pub rows: Overlay,
    pub subjects: BTreeSet<Subject>,
    /// Policies that only the replica has. All other counters equal the primary's.
    pub n_extra_policies: u64,
}

pub fn narrow(old: &Overlay, new: &dyn State) -> Result<Narrowed> {
    let mut merge =
        Merge { old, new, result: Narrowed::default(), restricted_shares: BTreeMap::new() };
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
            tag::WITHHELD_TABLE => merge.withheld_table(key)?,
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
    /// Whether a share has restrictions in the old state, by its id, as far as that was asked.
    restricted_shares: BTreeMap<Vec<u8>, bool>,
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
        value
            .map(M::decode)
            .transpose()
            .map_err(|_| ReadError::Corrupt { what: "row", key: key.to_vec() }.into())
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
        if differs {
            self.result.rows.insert(Bytes::copy_from_slice(key), value)
        } else {
            self.result.rows.remove(key)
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
        self.result.subjects.insert(Subject { kind, name, is_closed });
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

/// As [`common`], where an empty list admits everything. `None` if nothing is left.
fn common_limit(
    old: &[String],
    new: &[String],
    covers: fn(&str, &str) -> bool,
) -> Option<Vec<String>> {
    if old.is_empty() || new.is_empty() {
        Some([old, new].concat())
    } else {
        Some(common(old, new, covers)).filter(|both| !both.is_empty())
    }
}
