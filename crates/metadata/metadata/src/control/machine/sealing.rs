//! Rotation of the sealing key.

use super::change::{Applied, Area, Change, Stop, done, refuse};
use super::check;
use crate::control::keys as key;
use crate::control::view::FIRST_SEALING_KEY;
use lakeport_proto::control::resealed_secret::Place;
use lakeport_proto::control::{
    AccessKeyRow, NodeRow, NodeState, Reason, ResealSecrets, ResealedSecret, Sealed,
    SealedSecretRow, SealingKeyRow, SigningKeyRow,
};
use prost::Message;

fn lookup(change: &Change<'_>) -> Result<Option<SealingKeyRow>, Stop> {
    change.lookup("sealing key", &key::single(key::SEALING_KEY))
}

/// A secret that may be stored. One sealed with a former key would be lost when nodes delete that key.
pub(super) fn current(
    change: &Change<'_>,
    what: &str,
    sealed: Option<Sealed>,
) -> Result<Sealed, Stop> {
    let sealed = check::sealed(what, sealed)?;
    check_key(change, &sealed.key_id)?;
    Ok(sealed)
}

/// Refuses any sealing key but the current one.
pub(super) fn check_key(change: &Change<'_>, key_id: &str) -> Result<(), Stop> {
    match lookup(change)? {
        Some(row) if row.key_id != key_id => {
            Err(refuse(Reason::StaleRevision, "the sealing key was just rotated: try again"))
        }
        _ => Ok(()),
    }
}

pub(super) fn reseal(change: &mut Change<'_>, command: ResealSecrets) -> Applied {
    check::present("the id of the sealing key", &command.key_id)?;
    let mut row = lookup(change)?.unwrap_or_else(|| SealingKeyRow {
        key_id: FIRST_SEALING_KEY.to_owned(),
        is_complete: true,
        ..SealingKeyRow::default()
    });
    if row.key_id != command.key_id {
        check_start(change, &row, &command)?;
        row.key_id = command.key_id;
        row.changed_ms = change.now_ms();
    } else if row.is_complete {
        return Ok(done(row.revision));
    }
    for secret in command.secrets {
        replace(change, &row.key_id, secret)?;
    }
    row.is_complete = command.is_last;
    row.revision = change.revise(Area::Keys);
    change.put(&key::single(key::SEALING_KEY), &row);
    Ok(done(row.revision))
}

fn check_start(
    change: &Change<'_>,
    row: &SealingKeyRow,
    command: &ResealSecrets,
) -> Result<(), Stop> {
    if row.key_id != command.former_key_id || !row.is_complete {
        let detail = "another rotation of the sealing key came first";
        return Err(refuse(Reason::StaleRevision, detail));
    }
    for node in change.all::<NodeRow>("node", key::NODE)? {
        let is_member = node.state() != NodeState::NodeRemoved && !node.lost;
        if is_member && !command.nodes.contains(&node.node_id) {
            let detail = format!("node {} does not have the new sealing key", node.node_id);
            return Err(refuse(Reason::WrongState, detail));
        }
    }
    Ok(())
}

fn replace(change: &mut Change<'_>, key_id: &str, secret: ResealedSecret) -> Result<(), Stop> {
    let sealed = Sealed { key_id: key_id.to_owned(), ciphertext: secret.ciphertext };
    let new = check::sealed("secret", Some(sealed))?;
    match secret.place {
        Some(Place::AccessKeyId(id)) => {
            change.revise(Area::Iam);
            let key = key::name(key::ACCESS_KEY, &id);
            replace_in(change, &key, secret.revision, new, |row: &mut AccessKeyRow| {
                (row.revision, &mut row.secret)
            })
        }
        Some(Place::SigningKey(number)) => {
            let key = key::number64(key::SIGNING_KEY, number);
            replace_in(change, &key, secret.revision, new, |row: &mut SigningKeyRow| {
                (row.revision, &mut row.secret)
            })
        }
        Some(Place::Name(name)) => {
            let key = key::name(key::SEALED_SECRET, &name);
            replace_in(change, &key, secret.revision, new, |row: &mut SealedSecretRow| {
                (row.revision, &mut row.secret)
            })
        }
        None => Err(check::invalid("the place of a secret is missing")),
    }
}

/// Skips a row that has changed, or that another node has resealed already.
fn replace_in<M: Message + Default>(
    change: &mut Change<'_>,
    key: &[u8],
    based_on: u64,
    new: Sealed,
    fields: fn(&mut M) -> (u64, &mut Option<Sealed>),
) -> Result<(), Stop> {
    let Some(mut row) = change.lookup::<M>("sealed secret", key)? else {
        return Ok(());
    };
    let (revision, secret) = fields(&mut row);
    if revision == based_on && secret.as_ref().is_some_and(|s| s.key_id != new.key_id) {
        *secret = Some(new);
        change.put(key, &row);
    }
    Ok(())
}
