use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use super::nodes::feature_level;
use crate::control::AccessKey;
use crate::control::keys as key;
use crate::control::level::{REPLICATION, SESSIONS_STAY_ENDED};
use crate::control::limits::{ACCESS_KEYS_PER_USER_MAX, POLICY_BYTES_MAX};
use crate::control::names::check_access_key_id;
use crate::control::rows::{rest_as_text, scan};
use lakeport_proto::control::{
    AccessKeyRow, DeleteAccessKey, PutAccessKey, Reason, RootKey, SetKeyStatus, SetRootKey,
};

/// Holder of the root's key among the keys of users. No user has this name.
const ROOT: &str = "";

/// Makes an access key of a user, or replaces it. A key never changes its user.
pub(super) fn put_access_key(change: &mut Change<'_>, command: PutAccessKey) -> Applied {
    let mut row = command.key.ok_or_else(|| check::invalid("the access key is missing"))?;
    let id = row.access_key_id.clone();
    check::named("access key", &id, check_access_key_id(&id))?;
    check::description(&row.description)?;
    check::expiry(row.expires_ms, change.now_ms())?;
    row.secret = Some(super::sealing::current(change, "secret", row.secret)?);
    check::at_most("the policy", row.policy.len(), POLICY_BYTES_MAX)?;
    // Below that level it was refused, and a replayed log must have the same outcome.
    let is_of_root = row.user == AccessKey::ROOT && feature_level(change)? >= REPLICATION;
    if row.user.is_empty() || !is_of_root && !change.exists(&key::name(key::USER, &row.user))? {
        return Err(refuse(Reason::NoSuchUser, format!("user {} does not exist", row.user)));
    }
    let there = lookup(change, &id)?;
    let current = there.as_ref().map(|r| r.revision);
    check_basis(command.based_on.as_ref(), current, "the access key")?;
    match there {
        Some(there) if there.user != row.user => {
            let detail = format!("access key {id} belongs to another user");
            return Err(refuse(Reason::AlreadyExists, detail));
        }
        Some(there) => row.created_ms = there.created_ms,
        None => {
            check_room(change, &row.user)?;
            row.created_ms = change.now_ms();
        }
    }
    let revision = put_row(change, row)?;
    Ok(done(revision))
}

pub(super) fn delete_access_key(change: &mut Change<'_>, command: &DeleteAccessKey) -> Applied {
    let row = get_users_key(change, &command.access_key_id)?;
    check_basis(command.based_on.as_ref(), Some(row.revision), "the access key")?;
    let revision = delete_row(change, &row.user, &row.access_key_id);
    Ok(done(revision))
}

pub(super) fn set_key_status(change: &mut Change<'_>, command: &SetKeyStatus) -> Applied {
    let mut row = get_users_key(change, &command.access_key_id)?;
    check_basis(command.based_on.as_ref(), Some(row.revision), "the access key")?;
    if row.enabled == command.enabled {
        return Ok(done(row.revision));
    }
    row.enabled = command.enabled;
    let revision = put_row(change, row)?;
    Ok(done(revision))
}

/// Replaces the root's access key, or takes it away where root comes from the environment.
pub(super) fn set_root_key(change: &mut Change<'_>, command: SetRootKey) -> Applied {
    let revision = change.revise(Area::Iam);
    delete_keys_of(change, ROOT)?;
    if let Some(root) = command.key {
        put_root_row(change, root)?;
    }
    Ok(done(revision))
}

pub(super) fn put_root_row(change: &mut Change<'_>, root: RootKey) -> Result<(), Stop> {
    let id = root.access_key_id;
    check::named("access key", &id, check_access_key_id(&id))?;
    if lookup(change, &id)?.is_some() {
        let detail = format!("access key {id} belongs to a user");
        return Err(refuse(Reason::AlreadyExists, detail));
    }
    let row = AccessKeyRow {
        secret: Some(super::sealing::current(change, "secret", root.secret)?),
        access_key_id: id,
        enabled: true,
        created_ms: change.now_ms(),
        ..AccessKeyRow::default()
    };
    put_row(change, row)?;
    Ok(())
}

pub(super) fn delete_keys_of(change: &mut Change<'_>, user: &str) -> Result<(), Stop> {
    let prefix = key::keys_of_user(user);
    for (held, _) in scan(change.rows(), &prefix, None, usize::MAX)? {
        let id = rest_as_text("key of a user", &prefix, &held)?;
        delete_row(change, user, &id);
    }
    Ok(())
}

pub(super) fn disable_keys_of(change: &mut Change<'_>, user: &str) -> Result<(), Stop> {
    let prefix = key::keys_of_user(user);
    for (held, _) in scan(change.rows(), &prefix, None, usize::MAX)? {
        let access_key_id = rest_as_text("key of a user", &prefix, &held)?;
        set_key_status(change, &SetKeyStatus { access_key_id, enabled: false, based_on: None })?;
    }
    Ok(())
}

fn lookup(change: &Change<'_>, id: &str) -> Result<Option<AccessKeyRow>, Stop> {
    change.lookup("access key", &key::name(key::ACCESS_KEY, id))
}

fn get_users_key(change: &Change<'_>, id: &str) -> Result<AccessKeyRow, Stop> {
    let row = lookup(change, id)?.filter(|row| row.user != ROOT);
    row.ok_or_else(|| {
        let detail = format!("no user has the access key {id}");
        refuse(Reason::NoSuchAccessKey, detail)
    })
}

fn check_room(change: &Change<'_>, user: &str) -> Result<(), Stop> {
    let n = change.count(&key::keys_of_user(user), ACCESS_KEYS_PER_USER_MAX)?;
    if n == ACCESS_KEYS_PER_USER_MAX {
        let detail = format!("user {user} has reached the limit of {n} access keys");
        return Err(refuse(Reason::LimitReached, detail));
    }
    Ok(())
}

fn put_row(change: &mut Change<'_>, mut row: AccessKeyRow) -> Result<u64, Stop> {
    row.revision = change.revise(Area::Iam);
    let row_key = key::name(key::ACCESS_KEY, &row.access_key_id);
    let before = lookup(change, &row.access_key_id)?;
    if before.is_none() {
        change.counters.n_access_keys += 1;
    }
    let before = before.unwrap_or_default();
    row.enabled_revision = before.enabled_revision;
    if row.enabled
        && !before.enabled
        && row.user != ROOT
        && feature_level(change)? >= SESSIONS_STAY_ENDED
    {
        row.enabled_revision = row.revision;
    }
    change.put_raw(&key::key_of_user(&row.user, &row.access_key_id), &[]);
    change.put(&row_key, &row);
    Ok(row.revision)
}

fn delete_row(change: &mut Change<'_>, user: &str, id: &str) -> u64 {
    change.shrink(|c| &mut c.n_access_keys);
    change.delete(&key::key_of_user(user, id));
    change.delete(&key::name(key::ACCESS_KEY, id));
    change.revise(Area::Iam)
}
