//! Gives the users and recipients of a restored store no more than the newest access snapshot does.

use super::{Work, digest_of};
use crate::manifest::print_time;
use crate::restore::journal::Entry;
use bytes::Bytes;
use lakeport_admin_api::{Access, AccessChange, AccessObject as Object};
use lakeport_metadata::ApplyError;
use lakeport_metadata::control::replicated::{lane_of, tag};
use lakeport_metadata::control::{ControlView, LDAP_CONFIG, ldap_dn, ldap_name};
use lakeport_sharing_policy::access::intersect::{self, Overlay, State, describe, narrow};
use prost::Message;
use uuid::Uuid;

/// The rows that are intersected as on a replica, with the names of their objects in a restore's list.
const INTERSECTED: [(u8, &str); 9] = [
    (tag::SETTING, "setting"),
    (tag::USER, "user"),
    (tag::GROUP, "group"),
    (tag::ACCESS_KEY, "accessKey"),
    (tag::POLICY, "policy"),
    (tag::IDENTITY_PROVIDER, "identityProvider"),
    (tag::BUCKET_ACCESS, "bucketPolicy"),
    (tag::RECIPIENT, "recipient"),
    (tag::TOKEN, "token"),
];

struct Restored(ControlView);

impl State for Restored {
    fn row(&self, key: &[u8]) -> intersect::Result<Option<Bytes>> {
        Ok(self.0.raw_row(key)?)
    }

    fn keys_under(&self, prefix: &[u8]) -> intersect::Result<Vec<Bytes>> {
        Ok(self.0.raw_rows(prefix)?.into_iter().map(|(key, _)| key).collect())
    }
}

/// Entries like those of a journal, which a later one supersedes.
struct Differences<'a> {
    backup: ControlView,
    newest: &'a ControlView,
    entries: Vec<Entry>,
}

impl Differences<'_> {
    fn add(
        &mut self,
        object: Object,
        id: Option<Uuid>,
        name: &str,
        after: Option<Access>,
    ) -> &mut Entry {
        let change = AccessChange {
            object,
            name: name.to_owned(),
            id: id.map(|id| id.to_string()),
            after,
            ..AccessChange::default()
        };
        // A change that was based on an earlier revision may have been applied after the snapshot, so it counts too.
        self.entries.push_mut(Entry {
            revision: Some(self.newest.revision()),
            is_uncertain: true,
            changes: vec![change],
            ..Entry::default()
        })
    }

    fn add_sharing(&mut self) -> Result<(), ApplyError> {
        let backup = self.backup.clone();
        let newest = self.newest;
        for share in backup.shares(None, usize::MAX)? {
            let last = newest.share_by_id(share.id)?;
            self.add(
                Object::Share,
                Some(share.id),
                &share.name,
                last.map(|last| last.restrictions().into()),
            );
            for volume in backup.volumes(share.id, None, usize::MAX)? {
                let last = newest.volume(share.id, &volume.schema, &volume.name)?;
                if last.is_none_or(|last| {
                    (last.bucket, last.location) != (volume.bucket, volume.location)
                }) {
                    self.add(
                        Object::Volume,
                        None,
                        &format!("{}.{}", volume.schema, volume.name),
                        None,
                    )
                    .share = Some(share.id.to_string());
                }
            }
            for id in backup.recipients_of_share(share.id, None, usize::MAX)? {
                if let (Some(name), false) = (
                    backup.recipient(id)?.and_then(|one| one.name),
                    newest.is_granted(id, share.id)?,
                ) {
                    self.add(Object::Grant, None, &share.name, None).recipient = Some(name);
                }
            }
        }
        for (key, _) in backup.raw_rows(&[tag::RECIPIENT])? {
            let id = Uuid::from_slice(&key[1..]).unwrap_or_default();
            if let (Some(name), None) =
                (backup.recipient(id)?.and_then(|one| one.name), newest.recipient(id)?)
            {
                self.add(Object::Recipient, Some(id), &name, None);
            }
            for token in backup.tokens_of_recipient(id)? {
                let last = newest.token(token.id)?.map(|last| last.expires);
                if last != Some(token.expires) {
                    let last = last
                        .map(|end| Access { expires_at: end.map(print_time), ..Access::default() });
                    self.add(Object::Token, Some(token.id), &token.id.to_string(), last);
                }
            }
        }
        Ok(())
    }

    fn add_identities(&mut self) -> Result<(), ApplyError> {
        let backup = self.backup.clone();
        let newest = self.newest;
        for user in backup.users(None, usize::MAX)? {
            if newest.user(&user.name)?.is_none_or(|last| last.created != user.created) {
                self.add(Object::User, None, &user.name, None);
            }
        }
        for (kind, object) in [
            (tag::ACCESS_KEY, Object::AccessKey),
            (tag::IDENTITY_PROVIDER, Object::IdentityProvider),
        ] {
            for (key, _) in backup.raw_rows(&[kind])? {
                if newest.raw_row(&key)?.is_none() && is_compared(&backup, newest, &key)? {
                    self.add(object.clone(), None, &String::from_utf8_lossy(&key[1..]), None);
                }
            }
        }
        let old = backup.sealed_secret(LDAP_CONFIG)?;
        let last = newest.sealed_secret(LDAP_CONFIG)?;
        if old.map(|row| row.revision) != last.as_ref().map(|row| row.revision) {
            let last = last
                .map(|row| Access { document: digest_of(&row.sealed_secret), ..Access::default() });
            self.add(Object::IdentityProvider, None, &ldap_name(""), last);
        }
        // Blocks and denials also hold for the directory's users and groups that the backup does not know.
        let users = newest
            .users(None, usize::MAX)?
            .into_iter()
            .map(|one| (Object::User, tag::USER, one.name, one.enabled, one.policies));
        let groups = newest
            .groups(None, usize::MAX)?
            .into_iter()
            .map(|one| (Object::Group, tag::GROUP, one.name, one.enabled, one.policies));
        for (object, kind, name, enabled, policies) in users.chain(groups) {
            if ldap_dn(&name).is_some()
                && backup.raw_row(&[&[kind], name.as_bytes()].concat())?.is_none()
            {
                for name in &policies {
                    let policy = newest.policy(name)?.map(|policy| policy.document);
                    self.add(
                        Object::Policy,
                        None,
                        name,
                        Some(Access { policy, ..Access::default() }),
                    );
                }
                self.add(
                    object,
                    None,
                    &name,
                    Some(Access { enabled: Some(enabled), policies, ..Access::default() }),
                );
            }
        }
        Ok(())
    }
}

/// Whether a difference in this row is a change of access.
fn is_compared(backup: &ControlView, newest: &ControlView, key: &[u8]) -> Result<bool, ApplyError> {
    let name = String::from_utf8_lossy(&key[1..]);
    Ok(match key[0] {
        // The root credentials must keep working, and a rotation of the sealing key changes no revision.
        tag::ACCESS_KEY => {
            let last = newest.access_key(&name)?.map(|last| last.revision);
            backup
                .access_key(&name)?
                .is_some_and(|old| old.user.is_some() && last != Some(old.revision))
        }
        tag::BUCKET_ACCESS => backup.bucket(&name)?.is_some(),
        _ => lane_of(key).is_some(),
    })
}

impl Work<'_> {
    /// The removals and other changes since the backup that the journals would have recorded.
    pub(super) fn differences(&self, newest: &ControlView) -> Result<Vec<Entry>, ApplyError> {
        let mut all = Differences { backup: self.view()?, newest, entries: Vec::new() };
        all.add_sharing()?;
        all.add_identities()?;
        Ok(all.entries)
    }

    /// Takes away whatever else the snapshot does not permit.
    pub(super) fn intersect(&mut self, newest: &ControlView) -> intersect::Result<()> {
        let restored = Restored(self.view()?);
        let mut differing = Overlay::new();
        for (kind, _) in INTERSECTED {
            for (key, _) in [restored.0.raw_rows(&[kind])?, newest.raw_rows(&[kind])?].concat() {
                let value = newest.raw_row(&key)?;
                if value != restored.row(&key)? && is_compared(&restored.0, newest, &key)? {
                    differing.insert(key, value);
                }
            }
        }
        let narrowed = narrow(&differing, &restored)?;
        let mut counters = *restored.0.counters();
        counters.n_policies += narrowed.n_extra_policies;
        for (key, value) in narrowed.rows {
            counters.n_settings +=
                u64::from(key[0] == tag::SETTING && restored.row(&key)?.is_none());
            self.control.change(key.into(), value)?;
        }
        self.control.change(vec![tag::COUNTERS], Some(counters.encode_to_vec().into()))?;
        for subject in narrowed.subjects {
            let object = INTERSECTED
                .iter()
                .chain(&[(tag::ENTRY, "tableGrant")])
                .find(|(kind, _)| *kind == subject.kind)
                .map_or("", |(_, object)| object);
            let what = if subject.is_closed && subject.kind == tag::ENTRY {
                "revoked"
            } else if subject.is_closed {
                "disabled"
            } else {
                "limited to what its last state permitted"
            };
            let change = format!(
                "{what}; to change that, use {}",
                describe(subject.kind, subject.is_closed).1
            );
            self.restrictions.push(super::Restriction {
                object: object.to_owned(),
                name: subject.name,
                change,
                repeatable: true,
            });
        }
        Ok(())
    }
}
