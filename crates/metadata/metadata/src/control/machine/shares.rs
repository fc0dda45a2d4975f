use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::nodes::feature_level;
use super::recipients::{delete_recipient, get_recipient};
use super::share_edit::ShareEdit;
use super::{check, history};
use crate::control::keys as key;
use crate::control::level::GUARDED_ADDITIONS;
use crate::control::limits::{NOTICE_BYTES_MAX, SHARES_MAX, TABLE_OPTIONS_BYTES_MAX};
use crate::control::names::{check_share_name, fold_name};
use crate::control::rows::{decode, scan, scan_uuids};
use bytes::Bytes;
use lakeport_proto::control::outcome::Kind as OutcomeKind;
use lakeport_proto::control::{
    CreateShare, Reason, RemoveShare, ShareNotice, ShareRow, ShareRule, TableOptions, TableRow,
    UpdateShare, VolumeRow,
};
use lakeport_restrictions::Restrictions;
use prost::Message;
use uuid::Uuid;

/// Tables from which a share records that none is restricted, so that adding one need not read the others.
const SCANNED_TABLES_MAX: u32 = 100;

pub(super) fn get_share(change: &Change<'_>, id: Uuid) -> Result<ShareRow, Stop> {
    change.get("share", &key::uuid(key::SHARE, id), Reason::NoSuchShare, id)
}

/// Makes a share with its schemas and tables. A retry, known by the id, gets the share as it is.
pub(super) fn create_share(change: &mut Change<'_>, command: CreateShare) -> Applied {
    let id = check::id("share", &command.share_id)?;
    let name = command.name;
    check::named("share", &name, check_share_name(&name))?;
    check::description(&command.description)?;
    let there: Option<ShareRow> = change.lookup("share", &key::uuid(key::SHARE, id))?;
    if let Some(there) = there {
        return if fold_name(&there.name) == fold_name(&name) {
            Ok(OutcomeKind::Share(there))
        } else {
            Err(refuse(Reason::AlreadyExists, "the share id is taken"))
        };
    }
    let name_key = key::folded(key::SHARE_NAME, &name);
    if change.exists(&name_key)? {
        return Err(refuse(Reason::AlreadyExists, format!("share {name} already exists")));
    }
    change.grow(|c| &mut c.n_shares, SHARES_MAX, "shares")?;
    let revision = change.revise(Area::Sharing);
    let mut share = ShareRow {
        share_id: Bytes::copy_from_slice(id.as_bytes()),
        name,
        description: command.description,
        created_ms: change.now_ms(),
        publishing: command.publishing.filter(|p| p.mode.is_some()),
        owner: command.owner,
        prunes_before_copy: command.prunes_before_copy,
        rule: command.rule.map_or(Ok(None), checked_rule)?,
        notice: checked_notice(change, command.notice)?,
        ..ShareRow::default()
    };
    history::begin(change)?;
    change.put_raw(&name_key, id.as_bytes());
    let mut edit = ShareEdit::new(change, id, &mut share, revision);
    for schema in command.schemas {
        edit.add_schema(schema)?;
    }
    for table in command.tables {
        edit.add_table(table)?;
    }
    for volume in command.volumes {
        edit.add_volume(volume)?;
    }
    for source in command.sources {
        edit.set_source(source)?;
    }
    edit.withhold(&[], &command.withhold)?;
    edit.finish()?;
    Ok(put_share(change, id, share))
}

/// Changes a share: all that is asked for, or nothing.
pub(super) fn update_share(change: &mut Change<'_>, command: UpdateShare) -> Applied {
    let id = check::id("share", &command.share_id)?;
    let mut share = get_share(change, id)?;
    check_basis(command.based_on.as_ref(), Some(share.revision), "the share")?;
    if share.rule.is_some() && !command.add_tables.is_empty() && command.based_on.is_none() {
        // Its proposer may not have seen the rule.
        return Err(refuse(Reason::StaleRevision, "the share was given a rule meanwhile"));
    }
    check_additions(change, id, &mut share, &command)?;
    let nothing_listed = command.remove_tables.is_empty()
        && command.remove_schemas.is_empty()
        && command.add_schemas.is_empty()
        && command.add_tables.is_empty()
        && command.alter_tables.is_empty()
        && command.remove_volumes.is_empty()
        && command.add_volumes.is_empty()
        && command.set_sources.is_empty()
        && command.publishing.is_none()
        && command.publish.is_none()
        && command.rule.is_none()
        && command.withhold.is_empty()
        && command.release.is_empty()
        && command.prunes_before_copy.is_none()
        && command.notice.is_none()
        && command.owner.is_empty();
    if nothing_listed && !command.set_description {
        return Ok(OutcomeKind::Share(share));
    }
    let revision = change.revise(Area::Sharing);
    if command.set_description {
        check::description(&command.description)?;
        share.description = command.description;
    }
    share.prunes_before_copy = command.prunes_before_copy.unwrap_or(share.prunes_before_copy);
    if !command.owner.is_empty() {
        share.owner = command.owner;
    }
    if let Some(text) = command.notice {
        share.notice = checked_notice(change, text)?;
    }
    if let Some(rule) = command.rule {
        share.rule = checked_rule(rule)?;
    }
    let mut edit = ShareEdit::new(change, id, &mut share, revision);
    for table in &command.remove_tables {
        edit.remove_table(table)?;
    }
    for volume in &command.remove_volumes {
        edit.remove_volume(volume)?;
    }
    for schema in &command.remove_schemas {
        edit.remove_schema(schema)?;
    }
    for schema in command.add_schemas {
        edit.add_schema(schema)?;
    }
    for table in command.add_tables {
        edit.add_table(table)?;
    }
    for volume in command.add_volumes {
        edit.add_volume(volume)?;
    }
    for source in command.set_sources {
        edit.set_source(source)?;
    }
    for table in command.alter_tables {
        edit.alter_table(table)?;
    }
    edit.withhold(&command.release, &command.withhold)?;
    let is_new_mode = command.publishing.is_some();
    if let Some(publishing) = command.publishing {
        edit.refuse_withdrawal(&command.frozen, &command.seen_until_ms)?;
        edit.set_publishing(publishing, &command.visible)?;
        edit.freeze(command.frozen)?;
    }
    if let Some(publish) = command.publish {
        edit.publish(publish, is_new_mode)?;
    }
    edit.finish()?;
    Ok(put_share(change, id, share))
}

/// Refuses an unrestricted table whose proposer may not have seen that the share has a restricted one, and keeps
/// `is_known_unrestricted` true only while it has none.
fn check_additions(
    change: &Change<'_>,
    id: Uuid,
    share: &mut ShareRow,
    command: &UpdateShare,
) -> Result<(), Stop> {
    let is_restricted =
        |options: &TableOptions| Restrictions::of(options).withholds_columns_or_rows();
    let added = || command.add_tables.iter().map(|table| table.options.as_ref());
    let adds_unrestricted =
        added().any(|options| options.is_none_or(|own| !own.exempt && !is_restricted(own)));
    let is_large = share.n_tables >= SCANNED_TABLES_MAX;
    if adds_unrestricted
        && !share.is_known_unrestricted
        && (command.based_on.is_none() || is_large)
        && feature_level(change)? >= GUARDED_ADDITIONS
    {
        let mut has_restricted = false;
        for (table_key, value) in scan(change.rows(), &key::uuid(key::TABLE, id), None, usize::MAX)?
        {
            let row: TableRow = decode("shared table", &table_key, value)?;
            has_restricted |= row.options.as_ref().is_some_and(is_restricted);
        }
        if has_restricted && command.based_on.is_none() {
            return Err(refuse(
                Reason::StaleRevision,
                "a table of the share was restricted meanwhile",
            ));
        }
        share.is_known_unrestricted = is_large && !has_restricted;
    }
    let altered = command.alter_tables.iter().map(|table| table.options.as_ref());
    if added().chain(altered).flatten().any(is_restricted) {
        share.is_known_unrestricted = false;
    }
    Ok(())
}

/// An empty notice is none.
fn checked_notice(change: &Change<'_>, text: String) -> Result<Option<ShareNotice>, Stop> {
    check::at_most("the notice", text.len(), NOTICE_BYTES_MAX)?;
    Ok((!text.is_empty()).then(|| ShareNotice { text, set_ms: change.now_ms() }))
}

/// An empty rule is none.
fn checked_rule(rule: ShareRule) -> Result<Option<ShareRule>, Stop> {
    check::at_most("the share's rule", rule.encoded_len(), TABLE_OPTIONS_BYTES_MAX)?;
    Ok((rule != ShareRule::default()).then_some(rule))
}

/// Removes a share, its grants, and every token that was made for it alone.
pub(super) fn remove_share(change: &mut Change<'_>, command: &RemoveShare) -> Applied {
    let id = check::id("share", &command.share_id)?;
    let share = get_share(change, id)?;
    check_basis(command.based_on.as_ref(), Some(share.revision), "the share")?;
    let revision = change.revise(Area::Sharing);
    remove_tables(change, id)?;
    remove_grants(change, id)?;
    change.shrink(|c| &mut c.n_shares);
    change.delete(&key::folded(key::SHARE_NAME, &share.name));
    change.delete(&key::uuid(key::SHARE, id));
    Ok(done(revision))
}

fn remove_tables(change: &mut Change<'_>, share: Uuid) -> Result<(), Stop> {
    let tables = key::uuid(key::TABLE, share);
    for (table_key, value) in scan(change.rows(), &tables, None, usize::MAX)? {
        let row: TableRow = decode("shared table", &table_key, value)?;
        change.shrink(|c| &mut c.n_shared_tables);
        change.delete(&key::hash(key::TABLE_ID, &row.table_id));
        change.delete(&table_key);
        history::link(change, &row, false);
    }
    let volumes = key::uuid(key::VOLUME, share);
    for (volume_key, value) in scan(change.rows(), &volumes, None, usize::MAX)? {
        let row: VolumeRow = decode("volume", &volume_key, value)?;
        change.shrink(|c| &mut c.n_shared_tables);
        change.delete(&key::hash(key::VOLUME_ID, &row.volume_id));
        change.delete(&volume_key);
    }
    for tag in [
        key::SCHEMA,
        key::FORMER_TABLE,
        key::WITHHELD_TABLE,
        key::TABLE_STATE,
        key::TABLE_CONDITION,
    ] {
        for (row_key, _) in scan(change.rows(), &key::uuid(tag, share), None, usize::MAX)? {
            change.delete(&row_key);
        }
    }
    Ok(())
}

fn remove_grants(change: &mut Change<'_>, share: Uuid) -> Result<(), Stop> {
    let grantees = key::uuid(key::GRANTEE, share);
    for id in scan_uuids(change.rows(), "grantee", &grantees, None, usize::MAX)? {
        let mut recipient = get_recipient(change, id)?;
        change.delete(&key::uuid_pair(key::GRANTEE, share, id));
        change.delete(&key::uuid_pair(key::GRANT, id, share));
        if recipient.name.is_empty() {
            delete_recipient(change, id, &recipient)?;
        } else {
            recipient.n_grants -= 1;
            change.put(&key::uuid(key::RECIPIENT, id), &recipient);
        }
    }
    Ok(())
}

fn put_share(change: &mut Change<'_>, id: Uuid, mut share: ShareRow) -> OutcomeKind {
    share.updated_ms = change.now_ms();
    share.revision = change.revise(Area::Sharing);
    change.put(&key::uuid(key::SHARE, id), &share);
    OutcomeKind::Share(share)
}
