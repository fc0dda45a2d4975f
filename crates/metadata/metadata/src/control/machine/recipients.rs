use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use super::shares::get_share;
use super::tokens::delete_token;
use crate::control::basis::basis_revision;
use crate::control::keys as key;
use crate::control::limits::{
    ADDRESSES_PER_RECIPIENT_MAX, GRANTS_PER_RECIPIENT_MAX, GRANTS_PER_SHARE_MAX, RECIPIENTS_MAX,
};
use crate::control::names::{check_share_name, fold_name};
use crate::control::rows::scan_uuids;
use bytes::Bytes;
use lakeport_iam::Network;
use lakeport_proto::control::{
    CreateRecipient, GrantRow, GrantShare, PutRecipient, Reason, RecipientRow, RecipientSettings,
    RemoveRecipient, RevokeShare, ShareRow,
};
use uuid::Uuid;

pub(super) fn get_recipient(change: &Change<'_>, id: Uuid) -> Result<RecipientRow, Stop> {
    let key = key::uuid(key::RECIPIENT, id);
    change.get("recipient", &key, Reason::NoSuchRecipient, id)
}

/// Makes a named recipient. A retry, known by the id, changes nothing.
pub(super) fn create_recipient(change: &mut Change<'_>, command: CreateRecipient) -> Applied {
    let id = check::id("recipient", &command.recipient_id)?;
    let name = command.name;
    check::named("recipient", &name, check_share_name(&name))?;
    check::description(&command.description)?;
    let there: Option<RecipientRow> = change.lookup("recipient", &key::uuid(key::RECIPIENT, id))?;
    if let Some(there) = there {
        return if fold_name(&there.name) == fold_name(&name) {
            Ok(done(there.revision))
        } else {
            Err(refuse(Reason::AlreadyExists, "the recipient id is taken"))
        };
    }
    let name_key = key::folded(key::RECIPIENT_NAME, &name);
    if change.exists(&name_key)? {
        let detail = format!("recipient {name} already exists");
        return Err(refuse(Reason::AlreadyExists, detail));
    }
    change.put_raw(&name_key, id.as_bytes());
    let revision = put_new_recipient(change, id, name, command.description)?;
    Ok(done(revision))
}

pub(super) fn put_recipient(change: &mut Change<'_>, command: PutRecipient) -> Applied {
    let id = check::id("recipient", &command.recipient_id)?;
    let row_key = key::uuid(key::RECIPIENT, id);
    let settings = command.settings.unwrap_or_default();
    check::description(&command.description)?;
    check_settings(&settings)?;
    if !command.name.is_empty() {
        let is_retry = change.exists(&row_key)?;
        let create = CreateRecipient {
            recipient_id: command.recipient_id.clone(),
            name: command.name,
            description: String::new(),
        };
        let created = create_recipient(change, create)?;
        if is_retry {
            return Ok(created);
        }
    }
    let mut row = get_recipient(change, id)?;
    check_named(&row)?;
    let basis = basis_revision(command.based_on_revision);
    check_basis(basis.as_ref(), Some(row.revision), "the recipient")?;
    row.description = command.description;
    if row.settings.take().unwrap_or_default().properties != settings.properties {
        row.properties_epoch = row.properties_epoch.wrapping_add(1);
    }
    row.settings = Some(settings);
    row.revision = change.revise(Area::Recipients);
    change.put(&row_key, &row);
    for share_id in command.revoke {
        let recipient_id = command.recipient_id.clone();
        revoke_share(change, &RevokeShare { recipient_id, share_id })?;
    }
    for share_id in command.grant {
        let recipient_id = command.recipient_id.clone();
        grant_share(change, &GrantShare { recipient_id, share_id })?;
    }
    Ok(done(row.revision))
}

fn check_settings(settings: &RecipientSettings) -> Result<(), Stop> {
    check::label("the endpoint", &settings.endpoint)?;
    let ranges = &settings.allowed_addresses;
    check::distinct("address ranges", ranges, ADDRESSES_PER_RECIPIENT_MAX)?;
    if ranges.iter().all(|range| Network::parse(range).is_some()) {
        Ok(())
    } else {
        Err(check::invalid("an address range is malformed"))
    }
}

/// Removes a recipient with its grants and tokens.
pub(super) fn remove_recipient(change: &mut Change<'_>, command: &RemoveRecipient) -> Applied {
    let id = check::id("recipient", &command.recipient_id)?;
    let row = get_recipient(change, id)?;
    check_basis(command.based_on.as_ref(), Some(row.revision), "the recipient")?;
    let revision = change.revise(Area::Recipients);
    delete_grants_of(change, id)?;
    delete_recipient(change, id, &row)?;
    Ok(done(revision))
}

pub(super) fn grant_share(change: &mut Change<'_>, command: &GrantShare) -> Applied {
    let recipient_id = check::id("recipient", &command.recipient_id)?;
    let share_id = check::id("share", &command.share_id)?;
    let mut recipient = get_recipient(change, recipient_id)?;
    check_named(&recipient)?;
    let mut share = get_share(change, share_id)?;
    let grant_key = key::uuid_pair(key::GRANT, recipient_id, share_id);
    if let Some(grant) = change.lookup::<GrantRow>("grant", &grant_key)? {
        return Ok(done(grant.revision));
    }
    let revision = put_grant(change, recipient_id, &mut recipient, share_id, &mut share)?;
    Ok(done(revision))
}

pub(super) fn revoke_share(change: &mut Change<'_>, command: &RevokeShare) -> Applied {
    let recipient_id = check::id("recipient", &command.recipient_id)?;
    let share_id = check::id("share", &command.share_id)?;
    let mut recipient = get_recipient(change, recipient_id)?;
    check_named(&recipient)?;
    let mut share = get_share(change, share_id)?;
    let grant_key = key::uuid_pair(key::GRANT, recipient_id, share_id);
    if !change.exists(&grant_key)? {
        return Ok(done(change.counters.sharing_revision));
    }
    let revision = change.revise(Area::Recipients);
    recipient.n_grants -= 1;
    share.n_grants -= 1;
    change.put(&key::uuid(key::RECIPIENT, recipient_id), &recipient);
    change.put(&key::uuid(key::SHARE, share_id), &share);
    change.delete(&key::uuid_pair(key::GRANTEE, share_id, recipient_id));
    change.delete(&grant_key);
    Ok(done(revision))
}

/// Writes the row of a new recipient; without a name it is one made for a single token.
pub(super) fn put_new_recipient(
    change: &mut Change<'_>,
    id: Uuid,
    name: String,
    description: String,
) -> Result<u64, Stop> {
    change.grow(|c| &mut c.n_recipients, RECIPIENTS_MAX, "recipients")?;
    let row = RecipientRow {
        recipient_id: Bytes::copy_from_slice(id.as_bytes()),
        name,
        description,
        created_ms: change.now_ms(),
        revision: change.revise(Area::Recipients),
        ..RecipientRow::default()
    };
    change.put(&key::uuid(key::RECIPIENT, id), &row);
    Ok(row.revision)
}

/// Writes a grant that is not there yet, and counts it on both sides.
pub(super) fn put_grant(
    change: &mut Change<'_>,
    recipient_id: Uuid,
    recipient: &mut RecipientRow,
    share_id: Uuid,
    share: &mut ShareRow,
) -> Result<u64, Stop> {
    if recipient.n_grants >= GRANTS_PER_RECIPIENT_MAX {
        let detail =
            format!("the recipient has reached the limit of {GRANTS_PER_RECIPIENT_MAX} shares");
        return Err(refuse(Reason::LimitReached, detail));
    }
    if share.n_grants >= GRANTS_PER_SHARE_MAX {
        let detail =
            format!("the share has reached the limit of {GRANTS_PER_SHARE_MAX} recipients");
        return Err(refuse(Reason::LimitReached, detail));
    }
    recipient.n_grants += 1;
    share.n_grants += 1;
    let grant = GrantRow { granted_ms: change.now_ms(), revision: change.revise(Area::Recipients) };
    change.put(&key::uuid(key::RECIPIENT, recipient_id), recipient);
    change.put(&key::uuid(key::SHARE, share_id), share);
    change.put(&key::uuid_pair(key::GRANT, recipient_id, share_id), &grant);
    change.put_raw(&key::uuid_pair(key::GRANTEE, share_id, recipient_id), &[]);
    Ok(grant.revision)
}

/// Deletes every grant of a recipient that goes.
pub(super) fn delete_grants_of(change: &mut Change<'_>, recipient: Uuid) -> Result<(), Stop> {
    let grants = key::uuid(key::GRANT, recipient);
    for share_id in scan_uuids(change.rows(), "grant", &grants, None, usize::MAX)? {
        let mut share = get_share(change, share_id)?;
        share.n_grants -= 1;
        change.put(&key::uuid(key::SHARE, share_id), &share);
        change.delete(&key::uuid_pair(key::GRANTEE, share_id, recipient));
        change.delete(&key::uuid_pair(key::GRANT, recipient, share_id));
    }
    Ok(())
}

/// Deletes a recipient whose grants are gone, and its tokens.
pub(super) fn delete_recipient(
    change: &mut Change<'_>,
    id: Uuid,
    row: &RecipientRow,
) -> Result<(), Stop> {
    let tokens = key::uuid(key::TOKEN_OF_RECIPIENT, id);
    for token in scan_uuids(change.rows(), "token of a recipient", &tokens, None, usize::MAX)? {
        delete_token(change, token)?;
    }
    if !row.name.is_empty() {
        change.delete(&key::folded(key::RECIPIENT_NAME, &row.name));
    }
    change.shrink(|c| &mut c.n_recipients);
    change.delete(&key::uuid(key::RECIPIENT, id));
    Ok(())
}

/// A recipient made for one token of one share exists only with that token, and can't be changed.
pub(super) fn check_named(recipient: &RecipientRow) -> Result<(), Stop> {
    if recipient.name.is_empty() {
        let detail = "the recipient belongs to a single token of one share, and can't be changed";
        return Err(refuse(Reason::WrongState, detail));
    }
    Ok(())
}
