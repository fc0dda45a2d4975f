//! Repeats legal holds and longer retention in the index rows of a backup.

use super::Restriction;
use crate::manifest::print_time;
use crate::restore::journal::{Entry, parse_time};
use bytes::Bytes;
use lakeport_admin_api::{AccessChange, AccessObject as Object};
use lakeport_metadata::ApplyError;
use lakeport_metadata::index::RestoredRow;
use lakeport_proto::index::{LegalHold, ObjectLock, RetentionMode};
use lakeport_types::TimestampMs;
use std::collections::BTreeMap;

/// The last lock of a version.
#[derive(Default)]
struct Wanted {
    /// `BUCKET/KEY`.
    name: String,
    is_held: bool,
    retention: Option<(RetentionMode, u64)>,
    /// It was changed after the backup began.
    is_later: bool,
    is_found: bool,
}

/// By object key and version ID.
type Versions = BTreeMap<Vec<u8>, BTreeMap<String, Wanted>>;

/// Sets locks in rows as they pass, so that the index need not fit in memory.
#[derive(Default)]
pub struct LockReplay {
    /// By bucket ID.
    buckets: BTreeMap<u64, Versions>,
    done: Vec<Restriction>,
}

impl Wanted {
    /// Returns what it has changed.
    fn strengthen(&self, lock: &mut ObjectLock) -> Vec<String> {
        let mut done = Vec::new();
        if self.is_held && lock.legal_hold() != LegalHold::On {
            lock.set_legal_hold(LegalHold::On);
            done.push("legal hold set".to_owned());
        }
        let is_stronger = |(mode, until_ms): &(RetentionMode, u64)| {
            *until_ms > lock.retain_until_ms
                || (*mode == RetentionMode::Compliance && lock.mode() != RetentionMode::Compliance)
        };
        if let Some((mode, until_ms)) = self.retention.filter(is_stronger) {
            lock.set_mode(mode);
            lock.retain_until_ms = until_ms;
            let mode = mode.as_str_name();
            let until = print_time(TimestampMs(until_ms));
            done.push(format!("retained until {until} in {mode} mode"));
        }
        done
    }

    fn restriction(&self, version: &str, change: String, repeatable: bool) -> Restriction {
        Restriction {
            object: Object::ObjectLock.to_string(),
            name: format!("{} (version {version})", self.name),
            change,
            repeatable,
        }
    }
}

impl LockReplay {
    pub(super) fn new<'a>(entries: impl Iterator<Item = &'a Entry>, created_ms: u64) -> Self {
        let mut replay = Self::default();
        for entry in entries {
            for change in entry.changes.iter().filter(|change| change.object == Object::ObjectLock)
            {
                if let Some(wanted) = replay.note(change, entry.is_uncertain) {
                    wanted.is_later |= entry.time_ms >= created_ms;
                }
            }
        }
        for keys in replay.buckets.values_mut() {
            keys.retain(|_, versions| {
                versions.retain(|_, wanted| wanted.is_held || wanted.retention.is_some());
                !versions.is_empty()
            });
        }
        replay.buckets.retain(|_, keys| !keys.is_empty());
        replay
    }

    /// Of a change with an unknown outcome, a hold counts, since it can be released; a retention and a release do not.
    fn note(&mut self, change: &AccessChange, is_uncertain: bool) -> Option<&mut Wanted> {
        let after = change.after.as_ref()?;
        let (_, key) = change.name.split_once('/')?;
        let keys = self.buckets.entry(after.source_id.as_ref()?.parse().ok()?).or_default();
        let versions = keys.entry(key.as_bytes().to_vec()).or_default();
        let version = change.id.as_deref().unwrap_or("unknown");
        let wanted = versions.entry(version.to_owned()).or_default();
        wanted.name.clone_from(&change.name);
        match after.legal_hold {
            Some(is_held) => wanted.is_held = is_held || (is_uncertain && wanted.is_held),
            None if is_uncertain => {}
            None => {
                let mode = after.retention_mode.as_deref().and_then(RetentionMode::from_str_name);
                wanted.retention = mode.zip(after.expires_at.as_deref().and_then(parse_time));
            }
        }
        Some(wanted)
    }

    /// The new value of an index row; `None` if it stays.
    pub fn row(&mut self, key: &[u8], value: &Bytes) -> Result<Option<Bytes>, ApplyError> {
        match RestoredRow::of(key) {
            Some(RestoredRow::Bucket(id)) if self.buckets.contains_key(&id) => {
                let (name, value) = RestoredRow::enable_lock(key, value.clone())?.unzip();
                self.done.extend(name.map(|name| Restriction {
                    object: Object::ObjectLock.to_string(),
                    name,
                    change: "versioning and Object Lock enabled".to_owned(),
                    repeatable: true,
                }));
                Ok(value)
            }
            Some(RestoredRow::Version(id, name)) => {
                let Some(versions) = self.buckets.get_mut(&id).and_then(|keys| keys.get_mut(name))
                else {
                    return Ok(None);
                };
                RestoredRow::edit_lock(key, value.clone(), |version, lock| {
                    let Some(wanted) = versions.get_mut(version) else {
                        return;
                    };
                    wanted.is_found = true;
                    let done = wanted.strengthen(lock);
                    if !done.is_empty() {
                        self.done.push(wanted.restriction(version, done.join(", "), true));
                    }
                })
            }
            _ => Ok(None),
        }
    }

    /// What was done, and the locked versions that the backup lacks.
    pub(super) fn finish(mut self) -> Vec<Restriction> {
        let versions = self.buckets.values().flat_map(BTreeMap::values).flatten();
        for (version, wanted) in versions.filter(|(_, wanted)| wanted.is_later && !wanted.is_found)
        {
            let change = "it was locked, and the backup does not have this version".to_owned();
            self.done.push(wanted.restriction(version, change, false));
        }
        self.done
    }
}
