//! Repeats what took access away from recipients.

use super::{Step, Subject, Work, digest_of, earlier_end, except};
use crate::manifest::print_time;
use bytes::Bytes;
use lakeport_admin_api::{Access, AccessObject as Object};
use lakeport_metadata::control::{
    ControlView, Publishing, ReadError, Recipient, Share, properties_row,
};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    PutRecipient, RecipientSettings, RemoveRecipient, RemoveShare, RemoveToken, RevokeShare,
    TableName, UpdateShare,
};
use uuid::Uuid;

fn bytes_of(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

fn find_share(
    view: &ControlView,
    id: Option<&str>,
    name: &str,
) -> Result<Option<Share>, ReadError> {
    match id.and_then(|id| id.parse().ok()) {
        Some(id) => view.share_by_id(id),
        None => view.share(name),
    }
}

/// The share of a table, volume or source, its schema, and its name there.
pub(super) fn locate<'a>(
    view: &ControlView,
    subject: &'a Subject,
) -> Result<Option<(Share, &'a str, &'a str)>, ReadError> {
    let (Ok(id), Some((schema, name))) = (subject.owner.parse(), subject.name.split_once('.'))
    else {
        return Ok(None);
    };
    Ok(view.share_by_id(id)?.map(|share| (share, schema, name)))
}

pub(super) fn update(share: &Share) -> UpdateShare {
    UpdateShare { share_id: bytes_of(share.id), ..UpdateShare::default() }
}

pub(super) fn table_name(schema: &str, table: &str) -> TableName {
    TableName { schema: schema.to_owned(), table: table.to_owned() }
}

/// Whether the name has come to mean other data. A renamed table keeps its ID, and a rebuilt one its name.
pub(super) fn has_other_source(subject: &Subject, last: &Access) -> bool {
    subject.before.as_ref().is_some_and(|before| {
        before.source != last.source
            && (before.source_id.is_none() || before.source_id != last.source_id)
    })
}

impl Work<'_> {
    pub(super) fn share(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let share = find_share(&self.view()?, subject.id.as_deref(), &subject.name)?;
        let Some(share) = share else {
            return Ok(());
        };
        if let Some(last) = last {
            self.rule(&share, last)?;
            // A mode that this release does not know publishes nothing.
            let wanted =
                last.publish.as_ref().map(|text| text.parse().unwrap_or(Publishing::Manual));
            let Some(wanted) = wanted.filter(|wanted| *wanted != share.publishing) else {
                return Ok(());
            };
            let change = format!("publishing set to {wanted}");
            let set = UpdateShare { publishing: Some(wanted.into()), ..update(&share) };
            return self.apply(&subject.object, &share.name, &change, Kind::UpdateShare(set));
        }
        let remove =
            Kind::RemoveShare(RemoveShare { share_id: bytes_of(share.id), based_on: None });
        self.apply(&subject.object, &share.name, "removed", remove)
    }

    /// Makes the rule at least as strict as the last one, for tables that are added or discovered after the restore.
    fn rule(&mut self, share: &Share, last: &Access) -> Step {
        let newest = self.newest.map(|newest| newest.share_by_id(share.id)).transpose()?.flatten();
        if newest
            .iter()
            .chain([share])
            .any(|known| !known.restrictions().filters.is_wider_than(&last.restrictions().filters))
        {
            return Ok(());
        }
        let mut rule = share.rule.clone().unwrap_or_default();
        let mut change = "rule set again";
        rule.masks.extend(last.masks.clone());
        rule.excluded_columns.extend(except(&last.excluded_columns, &rule.excluded_columns));
        if [(&rule.row_filter, &last.row_filter), (&rule.partition_filter, &last.partition_filter)]
            .iter()
            .any(|(text, digest)| digest.is_some() && digest_of(text) != **digest)
        {
            "FALSE".clone_into(&mut rule.row_filter);
            change = "its rule now passes no row, because the audit log has no filter text: set the rule again before you add tables";
        }
        self.apply(
            &Object::Share,
            &share.name,
            change,
            Kind::UpdateShare(UpdateShare { rule: Some(rule), ..update(share) }),
        )
    }

    pub(super) fn recipient(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let recipient = match subject.id.as_deref().and_then(|id| id.parse().ok()) {
            Some(id) => self.view()?.recipient(id)?,
            None => self.view()?.recipient_by_name(&subject.name)?,
        };
        match (recipient, last) {
            (None, _) => Ok(()),
            (Some(recipient), Some(last)) => self.restrict_recipient(subject, recipient, last),
            (Some(recipient), None) => {
                let remove = Kind::RemoveRecipient(RemoveRecipient {
                    recipient_id: bytes_of(recipient.id),
                    based_on: None,
                });
                self.apply(&subject.object, &subject.name, "removed", remove)
            }
        }
    }

    fn restrict_recipient(&mut self, subject: &Subject, old: Recipient, last: &Access) -> Step {
        let mut settings = RecipientSettings {
            suspended: old.is_suspended,
            properties: properties_row(old.properties),
            allowed_addresses: old.allowed_addresses,
            endpoint: old.endpoint.unwrap_or_default(),
            limits: Some(old.limits.into()),
        };
        let mut done = Vec::new();
        settings.properties.retain(|name, stored| {
            let digest = digest_of(serde_json::json!(stored.values).to_string().as_bytes());
            let is_same = last.properties.get(name) == digest.as_ref();
            done.extend(
                (!is_same).then(|| format!("property {name} removed, because it was changed")),
            );
            is_same
        });
        if last.enabled == Some(false) && !settings.suspended {
            settings.suspended = true;
            done.push("suspended".to_owned());
        }
        let old_ranges = &settings.allowed_addresses;
        let ranges = &last.allowed_addresses;
        if !ranges.is_empty() && (old_ranges.is_empty() || !except(old_ranges, ranges).is_empty()) {
            settings.allowed_addresses.clone_from(ranges);
            done.push(format!("limited to {}", ranges.join(", ")));
        }
        if done.is_empty() {
            return Ok(());
        }
        let put = Kind::PutRecipient(PutRecipient {
            recipient_id: bytes_of(old.id),
            description: old.description,
            settings: Some(settings),
            ..PutRecipient::default()
        });
        self.apply(&subject.object, &subject.name, &done.join(", "), put)
    }

    pub(super) fn grant(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let view = self.view()?;
        let share = view.share(&subject.name)?;
        let recipient = view.recipient_by_name(&subject.owner)?;
        let (Some(share), Some(recipient), None) = (share, recipient, last) else {
            return Ok(());
        };
        if !view.is_granted(recipient.id, share.id)? {
            return Ok(());
        }
        let revoke = Kind::RevokeShare(RevokeShare {
            recipient_id: bytes_of(recipient.id),
            share_id: bytes_of(share.id),
        });
        let name = format!("{} to {}", share.name, recipient.name.unwrap_or_default());
        self.apply(&subject.object, &name, "revoked", revoke)
    }

    pub(super) fn token(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let Ok(id) = subject.name.parse::<Uuid>() else {
            return Ok(());
        };
        let Some(token) = self.view()?.token(id)? else {
            return Ok(());
        };
        let Some(last) = last else {
            let token_id = bytes_of(id);
            let remove = Kind::RemoveToken(RemoveToken { token_id });
            return self.apply(&subject.object, &subject.name, "removed", remove);
        };
        if let Some(end) = earlier_end(last, token.expires) {
            self.control.end_token(id, end)?;
            let change = format!("ends at {}", print_time(end));
            self.list(&subject.object, &subject.name, &change, true);
        }
        Ok(())
    }

    pub(super) fn volume(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let view = self.view()?;
        let Some((share, schema, name)) = locate(&view, subject)? else {
            return Ok(());
        };
        let stays = last.is_some_and(|last| !has_other_source(subject, last));
        if stays || view.volume(share.id, schema, name)?.is_none() {
            return Ok(());
        }
        let remove = Kind::UpdateShare(UpdateShare {
            remove_volumes: vec![table_name(schema, name)],
            ..update(&share)
        });
        let label = format!("{}/{}", share.name, subject.name);
        self.apply(&subject.object, &label, "removed", remove)
    }
}
