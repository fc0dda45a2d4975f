use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use crate::control::keys as key;
use crate::control::limits::{MASTER_KEYS_MAX, SEALED_SECRETS_MAX, SIGNING_KEYS_MAX};
use crate::control::names::check_setting_key;
use lakeport_proto::control::{
    AddSigningKey, MasterKeyRow, PutSealedSecret, Reason, RemoveSigningKey, Sealed,
    SealedSecretRow, SetSigningKeyState, SigningKeyRow, SigningKeyState,
};

fn get_signing_key(change: &Change<'_>, number: u64) -> Result<SigningKeyRow, Stop> {
    let key = key::number64(key::SIGNING_KEY, number);
    change.get("signing key", &key, Reason::NoSuchSigningKey, number)
}

/// Adds a URL signing key. It verifies at once and signs when told to.
pub(super) fn add_signing_key(change: &mut Change<'_>, command: AddSigningKey) -> Applied {
    let secret = super::sealing::current(change, "signing key", command.secret)?;
    let row_key = key::number64(key::SIGNING_KEY, command.number);
    let there: Option<SigningKeyRow> = change.lookup("signing key", &row_key)?;
    if let Some(there) = there
        && there.secret.as_ref() == Some(&secret)
    {
        return Ok(done(there.revision));
    }
    let next = change.counters.last_signing_key + 1;
    if command.number != next {
        let detail = format!("the next signing key has number {next}");
        return Err(refuse(Reason::StaleRevision, detail));
    }
    if change.count(&[key::SIGNING_KEY], SIGNING_KEYS_MAX)? == SIGNING_KEYS_MAX {
        let detail = format!("the limit of {SIGNING_KEYS_MAX} signing keys is reached");
        return Err(refuse(Reason::LimitReached, detail));
    }
    let revision = change.revise(Area::Keys);
    change.counters.last_signing_key = next;
    let row = SigningKeyRow {
        number: next,
        secret: Some(secret),
        state: SigningKeyState::SigningKeyAdded.into(),
        created_ms: change.now_ms(),
        state_since_ms: change.now_ms(),
        revision,
    };
    change.put(&row_key, &row);
    Ok(done(revision))
}

/// Lets a key sign, which retires the one that signed before it, or retires a key.
pub(super) fn set_signing_key_state(
    change: &mut Change<'_>,
    command: &SetSigningKeyState,
) -> Applied {
    let row = get_signing_key(change, command.number)?;
    check_basis(command.based_on.as_ref(), Some(row.revision), "the signing key")?;
    let to = command.state();
    if !matches!(to, SigningKeyState::SigningKeySigning | SigningKeyState::SigningKeyRetired) {
        return Err(check::invalid("the state of a signing key must be signing or retired"));
    }
    if row.state() == to {
        return Ok(done(row.revision));
    }
    let revision = change.revise(Area::Keys);
    if to == SigningKeyState::SigningKeySigning {
        for other in change.all::<SigningKeyRow>("signing key", key::SIGNING_KEY)? {
            if other.state() == to {
                put_state(change, other, SigningKeyState::SigningKeyRetired, revision);
            }
        }
    }
    put_state(change, row, to, revision);
    Ok(done(revision))
}

fn put_state(
    change: &mut Change<'_>,
    mut row: SigningKeyRow,
    state: SigningKeyState,
    revision: u64,
) {
    row.set_state(state);
    row.state_since_ms = change.now_ms();
    row.revision = revision;
    change.put(&key::number64(key::SIGNING_KEY, row.number), &row);
}

/// Removes a key that signs no more: every URL it signed is void from now on.
pub(super) fn remove_signing_key(change: &mut Change<'_>, command: &RemoveSigningKey) -> Applied {
    let row = get_signing_key(change, command.number)?;
    check_basis(command.based_on.as_ref(), Some(row.revision), "the signing key")?;
    if row.state() == SigningKeyState::SigningKeySigning {
        return Err(refuse(Reason::InUse, "the key is still used for signing"));
    }
    let revision = change.revise(Area::Keys);
    change.delete(&key::number64(key::SIGNING_KEY, row.number));
    Ok(done(revision))
}

pub(super) fn put_sealed_secret(change: &mut Change<'_>, command: PutSealedSecret) -> Applied {
    let row_key = key::name(key::SEALED_SECRET, &command.name);
    let there: Option<SealedSecretRow> = change.lookup("sealed secret", &row_key)?;
    check_basis(command.based_on.as_ref(), there.map(|r| r.revision), "the sealed secret")?;
    if command.secret.is_none()
        && super::nodes::feature_level(change)? >= crate::control::level::REPLICATION
    {
        change.delete(&row_key);
        return Ok(done(change.revise(Area::Keys)));
    }
    let revision = put_secret_row(change, &command.name, command.secret)?;
    Ok(done(revision))
}

pub(super) fn put_secret_row(
    change: &mut Change<'_>,
    name: &str,
    secret: Option<Sealed>,
) -> Result<u64, Stop> {
    check::named("sealed secret", name, check_setting_key(name))?;
    let secret = super::sealing::current(change, "secret", secret)?;
    let row_key = key::name(key::SEALED_SECRET, name);
    let is_new = !change.exists(&row_key)?;
    if is_new && change.count(&[key::SEALED_SECRET], SEALED_SECRETS_MAX)? == SEALED_SECRETS_MAX {
        let detail = format!("the limit of {SEALED_SECRETS_MAX} sealed secrets is reached");
        return Err(refuse(Reason::LimitReached, detail));
    }
    let row = SealedSecretRow {
        name: name.to_owned(),
        secret: Some(secret),
        changed_ms: change.now_ms(),
        revision: change.revise(Area::Keys),
    };
    change.put(&row_key, &row);
    Ok(row.revision)
}

/// Records the version of a master key that is in use.
pub(super) fn put_master_key(change: &mut Change<'_>, row: &MasterKeyRow) -> Applied {
    check::present("the name of the master key", &row.name)?;
    check::present("the wrapped key", &row.wrapped)?;
    let row_key = key::name(key::MASTER_KEY, &row.name);
    let is_new = !change.exists(&row_key)?;
    if is_new && change.count(&[key::MASTER_KEY], MASTER_KEYS_MAX)? == MASTER_KEYS_MAX {
        let detail = format!("the limit of {MASTER_KEYS_MAX} master keys is reached");
        return Err(refuse(Reason::LimitReached, detail));
    }
    change.put(&row_key, row);
    Ok(done(change.revise_no_area()))
}
