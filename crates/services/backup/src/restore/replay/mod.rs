//! Repeats the revocations and locks that a backup lacks, from the newest access snapshot and from the audit journals.
//!
//! Only the last state of each object counts, so a grant that was revoked and given again stays.
//!
//! **Invariants:** nobody gets more access than the last state of either gives, no lock is weakened,
//! and every node computes the same rows from the same surveys.

mod grants;
mod identity;
mod locks;
mod sharing;
mod snapshot;
mod tables;
#[cfg(test)]
mod tests;

pub use locks::LockReplay;

use super::journal::{Entry, parse_time};
use super::survey::Survey;
use crate::access_snapshot::NewestAccess;
use crate::error::Error;
use crate::manifest::Summary;
use lakeport_admin_api::{Access, AccessObject as Object, digest_of};
use lakeport_metadata::ApplyError;
use lakeport_metadata::control::{ControlView, OfflineControl, fold_name};
use lakeport_proto::control::PutErasure;
use lakeport_proto::control::command::Kind;
use lakeport_types::TimestampMs;
use serde::Serialize;
use std::collections::BTreeMap;

/// How long the snapshots of a backup may follow its start, and how far the clocks of nodes may differ.
const MARGIN_MS: u64 = 5 * 60_000;

/// A revocation or a lock that the backup lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Restriction {
    /// What kind of object it is about; `request` if only the request is known.
    pub object: String,
    pub name: String,
    /// What is done to it, or has to be done by hand.
    pub change: String,
    /// Whether a restore can repeat it.
    pub repeatable: bool,
}

/// What a restore repeats, or would have to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Replayed {
    /// The revocations and locks.
    pub restrictions: Vec<Restriction>,
    /// Why there may be more.
    pub gaps: Vec<String>,
}

/// The audit journals of all nodes, for one backup.
pub struct Replay {
    /// In the order of their effect.
    entries: Vec<Entry>,
    gaps: Vec<String>,
    created_ms: u64,
    may_be_legacy: bool,
}

/// What became of one object after the backup.
#[derive(Default)]
struct Subject {
    object: Object,
    /// The share of a table, volume or source; the recipient of a grant; the user or group of a table grant.
    owner: String,
    name: String,
    id: Option<String>,
    /// Before its first change.
    before: Option<Access>,
    /// Its last certain state, and those that later changes may have given it. `None`: removed.
    states: Vec<Option<Access>>,
    /// Its last state before any removal.
    seen: Option<Access>,
    was_removed: bool,
    /// No command of an owner has changed it.
    is_discovered: bool,
}

/// The rows being changed, and the list of what is done.
struct Work<'a> {
    control: &'a mut OfflineControl,
    /// The access snapshot, if it is newer than the backup.
    newest: Option<&'a ControlView>,
    restrictions: Vec<Restriction>,
}

/// The feature level from which on audit records say how access has changed.
const RECORDED_CHANGES_LEVEL: u32 = 11;

type Step = Result<(), ApplyError>;

impl Replay {
    /// The order of the surveys does not matter.
    pub fn new(backup: &Summary, surveys: &[Survey]) -> Self {
        let mut surveys: Vec<&Survey> = surveys.iter().collect();
        surveys.sort_by_key(|survey| survey.drives.first().map(|drive| drive.id));
        let mut entries = Vec::new();
        let mut gaps = Vec::new();
        for survey in surveys {
            let Some(journal) = &survey.journal else {
                gaps.push("a survey is of an earlier release, and has no audit journal".to_owned());
                continue;
            };
            entries.extend(journal.entries.iter().cloned());
            let later = journal.gaps.iter().filter(|(_, until_ms)| *until_ms >= backup.created_ms);
            gaps.extend(later.map(|(why, _)| why.clone()));
        }
        entries.sort_by_key(|entry| (entry.revision, entry.time_ms));
        Self {
            entries,
            gaps,
            created_ms: backup.created_ms,
            may_be_legacy: backup.feature_level < RECORDED_CHANGES_LEVEL,
        }
    }

    /// The locks to set while the index rows pass.
    pub fn locks(&self) -> LockReplay {
        let since_ms = self.created_ms.saturating_sub(MARGIN_MS);
        let entries = self.entries.iter().filter(|entry| entry.time_ms >= since_ms);
        LockReplay::new(entries, self.created_ms)
    }

    /// Repeats the revocations in the control rows of a backup, which had this revision. `locks` has seen all its index rows.
    pub fn run(
        mut self,
        control: &mut OfflineControl,
        revision: u64,
        newest: NewestAccess,
        locks: LockReplay,
    ) -> Result<Replayed, Error> {
        self.gaps.extend(newest.gaps);
        let newest = newest.view.as_ref().filter(|newest| newest.revision() > revision);
        let mut work = Work { control, newest, restrictions: Vec::new() };
        if let Some(newest) = newest {
            self.entries.extend(work.differences(newest).map_err(Error::failed)?);
            self.entries.sort_by_key(|entry| (entry.revision, entry.time_ms));
            work.follow_shares(newest).map_err(Error::failed)?;
        }
        let later = self.entries.iter().filter(|entry| self.is_later(entry, revision));
        let later: Vec<&Entry> = later.collect();
        work.repeat(&subjects(&later)).map_err(Error::failed)?;
        if let Some(newest) = newest {
            work.intersect(newest).map_err(Error::failed)?;
        }
        for erasure in later.iter().flat_map(|entry| &entry.erasures) {
            let row = erasure.clone().into_row();
            let name = format!("{}/{}", row.bucket, row.prefix);
            let put = Kind::PutErasure(PutErasure { row: Some(row), forget: Vec::new() });
            let repeatable = work.control.apply(put).map_err(Error::failed)?.is_none();
            let change =
                "retained versions erased; objects that the backup still has are not deleted"
                    .to_owned();
            work.restrictions.push(Restriction {
                object: "erasure".to_owned(),
                name,
                change,
                repeatable,
            });
        }
        let mut restrictions = work.restrictions;
        restrictions.extend(locks.finish());
        let requests = later.iter().filter_map(|entry| entry.request.clone());
        restrictions.extend(requests.map(|name| Restriction {
            object: "request".to_owned(),
            name,
            change: "its record does not say what it changed".to_owned(),
            repeatable: false,
        }));
        Ok(Replayed { restrictions, gaps: self.gaps })
    }

    /// Whether the backup may lack a change. Revisions decide where they can, since they need no clock.
    fn is_later(&self, entry: &Entry, revision: u64) -> bool {
        let age_ms = entry.time_ms.checked_sub(self.created_ms);
        match entry.revision {
            // One that was in progress may have been applied after the snapshot.
            Some(based_on) => based_on >= revision || age_ms.is_some_and(|age| age < MARGIN_MS),
            None => age_ms.is_some() && (self.may_be_legacy || !entry.is_legacy),
        }
    }
}

/// The objects that were changed, in the order in which to handle them: containers before their contents.
fn subjects(entries: &[&Entry]) -> Vec<Subject> {
    let mut all: BTreeMap<(usize, String, String), Subject> = BTreeMap::new();
    let order = [
        Object::Share,
        Object::Recipient,
        Object::Grant,
        Object::Token,
        Object::Source,
        Object::Table,
        Object::Volume,
        Object::IdentityProvider,
        Object::Policy,
        Object::BucketPolicy,
        Object::User,
        Object::Group,
        Object::TableGrant,
        Object::AccessKey,
    ];
    for entry in entries {
        for change in &entry.changes {
            let Some(rank) = order.iter().position(|object| *object == change.object) else {
                continue;
            };
            let access = change.after.as_ref().or(change.before.as_ref());
            let (owner, name) = match change.object {
                Object::Source | Object::Table | Object::Volume => {
                    (entry.share.clone(), fold_name(&change.name))
                }
                Object::Grant => {
                    let name = access.and_then(|access| access.recipient.as_ref());
                    let recipient = name.or(entry.recipient.as_ref());
                    (recipient.map(|name| fold_name(name)), fold_name(&change.name))
                }
                Object::TableGrant => match access.and_then(grants::identify) {
                    Some((grantee, target)) => (Some(grantee), target),
                    None => continue,
                },
                Object::BucketPolicy => {
                    (access.and_then(|a| a.source_id.clone()), change.name.clone())
                }
                _ => (None, change.id.as_ref().unwrap_or(&change.name).clone()),
            };
            let owner = owner.unwrap_or_default();
            let subject = all.entry((rank, owner.clone(), name)).or_insert_with(|| Subject {
                object: change.object.clone(),
                owner,
                name: change.name.clone(),
                id: change.id.clone(),
                before: change.before.clone(),
                is_discovered: true,
                ..Subject::default()
            });
            if !entry.is_uncertain {
                subject.states.clear();
            }
            subject.states.push(change.after.clone());
            subject.seen = access.cloned();
            subject.was_removed |= change.after.is_none();
            subject.is_discovered &= entry.is_discovery;
        }
    }
    all.into_values().collect()
}

impl Work<'_> {
    fn repeat(&mut self, subjects: &[Subject]) -> Step {
        for subject in subjects {
            for state in &subject.states {
                let state = state.as_ref();
                match subject.object {
                    Object::Share => self.share(subject, state),
                    Object::Recipient => self.recipient(subject, state),
                    Object::Grant => self.grant(subject, state),
                    Object::Token => self.token(subject, state),
                    Object::Source => self.source(subject, state),
                    Object::Table => self.table(subject, state, subjects),
                    Object::Volume => self.volume(subject, state),
                    Object::IdentityProvider => self.provider(subject, state),
                    Object::Policy => self.policy(subject, state),
                    Object::BucketPolicy => self.bucket_policy(subject, state),
                    Object::User => self.user(subject, state, subjects),
                    Object::Group => self.group(subject, state, subjects),
                    Object::TableGrant => self.table_grant(subject, state),
                    Object::AccessKey => self.access_key(subject, state),
                    _ => Ok(()),
                }?;
            }
        }
        Ok(())
    }

    fn view(&self) -> Result<ControlView, ApplyError> {
        Ok(self.control.view()?)
    }

    fn apply(&mut self, object: &Object, name: &str, change: &str, command: Kind) -> Step {
        match self.control.apply(command)? {
            None => self.list(object, name, change, true),
            Some(refused) => {
                let change = format!("{change}; refused: {}", refused.detail);
                self.list(object, name, &change, false);
            }
        }
        Ok(())
    }

    fn list(&mut self, object: &Object, name: &str, change: &str, repeatable: bool) {
        self.restrictions.push(Restriction {
            object: object.to_string(),
            name: name.to_owned(),
            change: change.to_owned(),
            repeatable,
        });
    }
}

/// The expiry of a state, if it is before `current`. Records have it to the second.
fn earlier_end(state: &Access, current: Option<TimestampMs>) -> Option<TimestampMs> {
    let end_ms = parse_time(state.expires_at.as_deref()?)?;
    let is_earlier = current.is_none_or(|current| end_ms / 1_000 < current.0 / 1_000);
    is_earlier.then_some(TimestampMs(end_ms))
}

/// Those of `all` that `others` lacks.
fn except(all: &[String], others: &[String]) -> Vec<String> {
    let rest = all.iter().filter(|one| !others.contains(one));
    rest.cloned().collect()
}
