//! The events of a command, derived from the rows that it changed, so that no command can forget its own.

use super::Changes;
use crate::control::keys as key;
use crate::control::model::{SharedState, TableStateRow};
use crate::control::read_error::ReadError;
use crate::control::rows::{decode, lookup};
use lakeport_kv::Rows;
use lakeport_proto::control::{
    ControlEvent, EntryKind, EntryRow, GrantRow, RecipientRow, ShareRow, TokenRow, WarehouseRow,
};
use prost::Message;
use std::collections::BTreeMap;
use uuid::Uuid;

/// A row before and after the command.
type Pair<M> = (Option<M>, Option<M>);

struct Difference<'a> {
    before: &'a dyn Rows,
    /// In key order.
    changes: &'a Changes,
}

pub(super) fn of(before: &dyn Rows, changes: &Changes) -> Result<Vec<ControlEvent>, ReadError> {
    let rows = Difference { before, changes };
    let mut events = Vec::new();
    // By warehouse and UUID, which joins the two rows of a rename.
    let mut entries: BTreeMap<_, Pair<EntryRow>> = BTreeMap::new();
    for (row_key, _) in changes {
        let id = row_key.get(1..17).unwrap_or_default();
        match row_key[0] {
            key::SHARE => events.extend(rows.share(row_key)?),
            key::GRANT => events.extend(rows.grant(row_key)?),
            key::TOKEN => events.extend(rows.token(row_key)?),
            key::TABLE_STATE => events.extend(rows.table_state(row_key, id)?),
            key::ENTRY => {
                let (old, new) = rows.pair::<EntryRow>(row_key)?;
                if let Some(old) = old {
                    let pair = entries.entry((id, old.uuid.clone())).or_default();
                    pair.0 = Some(old);
                }
                if let Some(new) = new {
                    let pair = entries.entry((id, new.uuid.clone())).or_default();
                    pair.1 = Some(new);
                }
            }
            _ => {}
        }
    }
    for ((warehouse, _), pair) in entries {
        events.extend(entry(rows.named::<WarehouseRow>(key::WAREHOUSE, warehouse)?.name, pair));
    }
    Ok(events)
}

fn event<const N: usize>(name: &str, fields: [(&str, String); N]) -> ControlEvent {
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    ControlEvent {
        name: name.to_owned(),
        fields: fields.map(|(name, value)| (name.to_owned(), value)).collect(),
    }
}

fn uuid(bytes: &[u8]) -> String {
    Uuid::from_slice(bytes).map(|id| id.to_string()).unwrap_or_default()
}

fn entry(warehouse: String, pair: Pair<EntryRow>) -> Option<ControlEvent> {
    let (what, row) = match pair {
        (None, Some(new)) => ("Created", new),
        (Some(old), None) => ("Dropped", old),
        (Some(old), Some(new)) if old.facts != new.facts => ("Committed", new),
        (Some(old), Some(new)) if (&old.levels, &old.name) != (&new.levels, &new.name) => {
            ("Renamed", new)
        }
        _ => return None,
    };
    let noun = if row.kind() == EntryKind::EntryView { "View" } else { "Table" };
    let is_delta = row.kind() == EntryKind::EntryDelta;
    let facts = row.facts.unwrap_or_default();
    Some(event(
        &format!("{noun}:{what}"),
        [
            ("format", if is_delta { "delta" } else { "iceberg" }.to_owned()),
            ("warehouse", warehouse),
            ("namespace", row.levels.join(".")),
            ("name", row.name),
            ("uuid", uuid(&row.uuid)),
            ("location", facts.location),
            ("metadataLocation", facts.metadata_location),
            ("snapshotId", facts.current_snapshot_id.map(|id| id.to_string()).unwrap_or_default()),
            ("version", if is_delta { String::new() } else { row.delta_version.to_string() }),
        ],
    ))
}

impl Difference<'_> {
    fn pair<M: Message + Default>(&self, row_key: &[u8]) -> Result<Pair<M>, ReadError> {
        let at = self.changes.binary_search_by(|(key, _)| key[..].cmp(row_key));
        let new = at.ok().and_then(|at| self.changes[at].1.clone());
        let new = new.map(|value| decode("changed row", row_key, value)).transpose()?;
        Ok((lookup(self.before, "changed row", row_key)?, new))
    }

    /// The row with an id, also if the command created or removed it.
    fn named<M: Message + Default>(&self, tag: u8, id: &[u8]) -> Result<M, ReadError> {
        let (old, new) = self.pair(&key::hash(tag, id))?;
        Ok(new.or(old).unwrap_or_default())
    }

    fn share(&self, row_key: &[u8]) -> Result<Option<ControlEvent>, ReadError> {
        let (name, row) = match self.pair::<ShareRow>(row_key)? {
            (None, Some(new)) => ("Share:Created", new),
            (Some(old), None) => ("Share:Removed", old),
            (Some(old), Some(new))
                if old.revision != new.revision && old.n_grants == new.n_grants =>
            {
                ("Share:Updated", new)
            }
            _ => return Ok(None),
        };
        Ok(Some(event(name, [("share", row.name)])))
    }

    /// Reports a new state, a new cause of it, or a change of columns.
    fn table_state(&self, row_key: &[u8], share: &[u8]) -> Result<Option<ControlEvent>, ReadError> {
        let (old, new) = self.pair::<TableStateRow>(row_key)?;
        let old = old.unwrap_or_default();
        let is_removed = new.is_none();
        let new = new.unwrap_or_default();
        let gist = |row: &TableStateRow| {
            let first = row.conditions.first()?;
            Some((first.state.clone(), first.cause.clone(), first.n_recipients > 0))
        };
        let columns = new.changes.last().filter(|last| Some(*last) != old.changes.last());
        if gist(&old) == gist(&new) && columns.is_none() {
            return Ok(None);
        }
        // The removal of a share has its own event.
        let share_key = key::hash(key::SHARE, share);
        if self.changes.binary_search_by(|(key, _)| key.cmp(&share_key)).is_ok() {
            return Ok(None);
        }
        let share = self.named::<ShareRow>(key::SHARE, share)?;
        let named = if is_removed { &old } else { &new };
        let state = if is_removed { "removed" } else { SharedState::of(&new).as_str() };
        let first = new.conditions.first().cloned().unwrap_or_default();
        let n_recipients = Some(first.n_recipients).filter(|n| *n > 0);
        let columns = columns.cloned().unwrap_or_default();
        Ok(Some(event(
            "Share:TableStateChanged",
            [
                ("share", share.name),
                ("schema", named.schema.clone()),
                ("table", named.name.clone()),
                ("state", state.to_owned()),
                ("previousState", SharedState::of(&old).as_str().to_owned()),
                ("cause", first.cause),
                ("message", first.message),
                ("recipients", n_recipients.map(|n| n.to_string()).unwrap_or_default()),
                ("addedColumns", columns.added.join(",")),
                ("removedColumns", [columns.removed, columns.withheld].concat().join(",")),
            ],
        )))
    }

    fn grant(&self, row_key: &[u8]) -> Result<Option<ControlEvent>, ReadError> {
        let name = match self.pair::<GrantRow>(row_key)? {
            (None, Some(_)) => "Share:Granted",
            (Some(_), None) => "Share:Revoked",
            _ => return Ok(None),
        };
        let (recipient, share) = row_key[1..].split_at_checked(16).unwrap_or_default();
        let recipient = self.named::<RecipientRow>(key::RECIPIENT, recipient)?.name;
        let share = self.named::<ShareRow>(key::SHARE, share)?.name;
        // The token of a single share has a recipient without a name, and its own event.
        Ok((!recipient.is_empty())
            .then(|| event(name, [("share", share), ("recipient", recipient)])))
    }

    fn token(&self, row_key: &[u8]) -> Result<Option<ControlEvent>, ReadError> {
        let (name, row) = match self.pair::<TokenRow>(row_key)? {
            (None, Some(new)) => ("Share:TokenCreated", new),
            (Some(old), None) => ("Share:TokenRemoved", old),
            _ => return Ok(None),
        };
        Ok(Some(event(
            name,
            [
                ("tokenId", uuid(&row.token_id)),
                ("share", self.named::<ShareRow>(key::SHARE, &row.share_id)?.name),
                ("recipient", self.named::<RecipientRow>(key::RECIPIENT, &row.recipient_id)?.name),
            ],
        )))
    }
}
