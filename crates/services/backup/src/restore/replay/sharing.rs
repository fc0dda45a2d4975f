//! Repeats what took access away from recipients.

use super::{Step, Subject, Work, digest_of, earlier_end, except};
use crate::manifest::print_time;
use bytes::Bytes;
use lakeport_admin_api::{Access, AccessObject as Object};
use lakeport_metadata::control::{
    Aspect, ControlView, Publishing, ReadError, Recipient, Restrictions, SchemaSource, Share,
    SharedTable, TableOptions, fold_name, properties_row,
};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AlterTable, PutRecipient, RecipientSettings, RemoveRecipient, RemoveShare, RemoveToken,
    RevokeShare, SetSchemaSource, TableName, UpdateShare,
};
use uuid::Uuid;

const FILTERED: &str = "removed, because its columns or filters were restricted and the audit log has no filter text: \
                        share it again with them";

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
fn locate<'a>(
    view: &ControlView,
    subject: &'a Subject,
) -> Result<Option<(Share, &'a str, &'a str)>, ReadError> {
    let (Ok(id), Some((schema, name))) = (subject.owner.parse(), subject.name.split_once('.'))
    else {
        return Ok(None);
    };
    Ok(view.share_by_id(id)?.map(|share| (share, schema, name)))
}

fn update(share: &Share) -> UpdateShare {
    UpdateShare { share_id: bytes_of(share.id), ..UpdateShare::default() }
}

fn table_name(schema: &str, table: &str) -> TableName {
    TableName { schema: schema.to_owned(), table: table.to_owned() }
}

fn set_source(schema: &str, source: Option<SchemaSource>) -> Vec<SetSchemaSource> {
    let schema = schema.to_owned();
    vec![SetSchemaSource { schema, source }]
}

/// What makes a source exclude a table; nothing if there is none, or it does already.
fn excluding(schema: &str, source: Option<SchemaSource>, table: &str) -> Vec<SetSchemaSource> {
    let table = table.to_owned();
    let Some(mut source) = source.filter(|source| !source.exclude.contains(&table)) else {
        return Vec::new();
    };
    source.exclude.push(table);
    set_source(schema, Some(source))
}

/// Whether the name has come to mean other data. A renamed table keeps its ID, and a rebuilt one its name.
fn has_other_source(subject: &Subject, last: &Access) -> bool {
    subject.before.as_ref().is_some_and(|before| {
        before.source != last.source
            && (before.source_id.is_none() || before.source_id != last.source_id)
    })
}

/// Whether the last state may withhold a column or row that these options give.
fn withholds_more(options: &TableOptions, last: &Access) -> bool {
    Restrictions::of(options).filters.bypasses(&last.restrictions().filters)
        || (last.closed && options.view.as_ref().is_some_and(|view| !view.closed))
}

/// Turns off what the last state has off, and says what that was.
fn narrow(
    (history, start_version): (&mut bool, &mut u64),
    options: &mut TableOptions,
    last: &Access,
) -> Vec<String> {
    let last = last.restrictions();
    let widenings =
        Restrictions::of(options).with_history(*history, *start_version).widenings(&last);
    let mut done = Vec::new();
    for widening in widenings {
        match (widening.aspect, last.history_from) {
            (Aspect::History, None) => {
                *history = false;
                done.push("history turned off".to_owned());
            }
            (Aspect::History, Some(start)) => {
                *start_version = start;
                done.push(format!("history starts at version {start}"));
            }
            (Aspect::StoredFiles, _) => {
                options.rewrite = true;
                done.push("rewriting turned on".to_owned());
            }
            (Aspect::DirectoryAccess, _) => {
                options.directory_access = false;
                done.push("directory access turned off".to_owned());
            }
            (Aspect::ByName, _) => {
                options.by_name = false;
                done.push("sharing by name turned off".to_owned());
            }
            (Aspect::Locations, _) => {
                for location in except(&options.allowed_locations, last.allowed_locations) {
                    options.allowed_locations.retain(|other| *other != location);
                    done.push(format!("{location} no longer allowed"));
                }
            }
            // These are repeated by removing the table, or for its share or source.
            (Aspect::ColumnsOrRows | Aspect::Publishing | Aspect::Tables, _) => {}
            // The backup's binding fits the backup's tables.
            (Aspect::Binding, _) => {}
        }
    }
    done
}

impl Work<'_> {
    pub(super) fn share(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let share = find_share(&self.view()?, subject.id.as_deref(), &subject.name)?;
        let Some(share) = share else {
            return Ok(());
        };
        if let Some(last) = last {
            if share.restrictions().filters.bypasses(&last.restrictions().filters) {
                let change = "its rule was changed, and the audit log has no filter text: set the rule again before you add tables";
                self.list(&subject.object, &share.name, change, false);
            }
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
        let (old_ranges, ranges) = (&settings.allowed_addresses, &last.allowed_addresses);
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
        let (share, recipient) =
            (view.share(&subject.name)?, view.recipient_by_name(&subject.owner)?);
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

    pub(super) fn source(
        &mut self,
        subject: &Subject,
        last: Option<&Access>,
        all: &[Subject],
    ) -> Step {
        let view = self.view()?;
        let Some((share, schema, _)) = locate(&view, subject)? else {
            return Ok(());
        };
        let Some(mut source) = view.schema(share.id, schema)?.and_then(|schema| schema.source)
        else {
            return Ok(());
        };
        let mut discovered = view.tables_of_schema(share.id, schema, None, usize::MAX)?;
        discovered.retain(|table| table.discovered);
        let mut options = source.options.take().unwrap_or_default();
        let (name, mut command) = (format!("{}/{}", share.name, subject.name), update(&share));
        let is_filtered = last.is_some_and(|last| withholds_more(&options, last));
        let Some(last) = last.filter(|last| !is_filtered && !has_other_source(subject, last))
        else {
            command.set_sources = set_source(schema, None);
            command.remove_tables =
                discovered.iter().map(|t| table_name(schema, &t.name)).collect();
            let change = if is_filtered { FILTERED } else { "removed" };
            return self.apply(&subject.object, &name, change, Kind::UpdateShare(command));
        };
        let mut done = narrow((&mut source.history, &mut 0), &mut options, last);
        let excluded = except(&last.exclude, &source.exclude);
        done.extend(excluded.iter().map(|pattern| format!("{pattern} excluded")));
        if done.is_empty() {
            return Ok(());
        }
        // Discovery would follow the source too, but only after recipients can read.
        for table in discovered {
            let full_name = fold_name(&format!("{schema}.{}", table.name));
            let has_left = |other: &Subject| {
                other.object == Object::Table
                    && other.owner == subject.owner
                    && other.states.contains(&None)
                    && fold_name(&other.name) == full_name
            };
            match !excluded.is_empty() && all.iter().any(has_left) {
                true => command.remove_tables.push(table_name(schema, &table.name)),
                false => command.alter_tables.extend(altered(table, last).map(|(alter, _)| alter)),
            }
        }
        source.exclude.extend(excluded);
        source.options = Some(options);
        command.set_sources = set_source(schema, Some(source));
        self.apply(&subject.object, &name, &done.join(", "), Kind::UpdateShare(command))
    }

    pub(super) fn table(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let view = self.view()?;
        // Discovery follows the catalog and the buckets, which are restored too.
        let Some((share, schema, name)) =
            locate(&view, subject)?.filter(|_| !subject.is_discovered)
        else {
            return Ok(());
        };
        let (label, mut command) = (format!("{}/{}", share.name, subject.name), update(&share));
        let source = view.schema(share.id, schema)?.and_then(|schema| schema.source);
        let Some(table) = view.table(share.id, schema, name)? else {
            // It was created after the backup. When it is written again, discovery would share it whole.
            let is_withheld = |source: &SchemaSource| {
                last.is_none_or(|last| {
                    Restrictions::of_source(source).bypasses(&last.restrictions())
                })
            };
            command.set_sources = excluding(schema, source.filter(is_withheld), name);
            if command.set_sources.is_empty() {
                return Ok(());
            }
            let change = "excluded, because it was removed or restricted";
            return self.apply(&subject.object, &label, change, Kind::UpdateShare(command));
        };
        let is_filtered = last.is_some_and(|last| withholds_more(&table.options, last));
        let Some(last) = last.filter(|last| !is_filtered && !has_other_source(subject, last))
        else {
            command.remove_tables = vec![table_name(schema, name)];
            // Or else discovery would bring it back, without any restriction.
            command.set_sources = excluding(schema, source, name);
            let change = if is_filtered { FILTERED } else { "removed" };
            return self.apply(&subject.object, &label, change, Kind::UpdateShare(command));
        };
        let Some((alter, done)) = altered(table, last) else {
            return Ok(());
        };
        command.alter_tables = vec![alter];
        self.apply(&subject.object, &label, &done, Kind::UpdateShare(command))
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

/// The change that leaves a table no more than the last state gives, in words too; `None` if it has no more.
fn altered(mut table: SharedTable, last: &Access) -> Option<(AlterTable, String)> {
    let done = narrow((&mut table.history, &mut table.start_version), &mut table.options, last);
    let alter = AlterTable {
        schema: table.schema,
        table: table.name,
        history: table.history,
        start_version: table.start_version,
        description: table.description,
        options: Some(table.options),
    };
    (!done.is_empty()).then(|| (alter, done.join(", ")))
}
