//! Says which recipients an erasure makes reload.

use crate::output::escaped;
use lakeport_admin_api::{ErasureOutcome, ErasureReader, TableErasure};
use std::collections::BTreeSet;

/// Recipients that one sentence names. The others are counted.
const NAMED_MAX: usize = 10;

fn name_of(reader: &ErasureReader) -> String {
    let tokens = || format!("the tokens of share {}", reader.share);
    escaped(&reader.recipient.clone().unwrap_or_else(tokens), &[])
}

fn with_outcome<'a>(
    erasure: &'a TableErasure,
    outcome: &'a ErasureOutcome,
) -> impl Iterator<Item = &'a ErasureReader> {
    erasure.readers.iter().filter(move |reader| reader.outcome == *outcome)
}

fn abridged(names: BTreeSet<String>) -> String {
    let n_more = names.len().saturating_sub(NAMED_MAX);
    let named = Vec::from_iter(names.into_iter().take(NAMED_MAX)).join(", ");
    if n_more == 0 { named } else { format!("{named} and {n_more} more") }
}

/// Returns a line for each recipient that must reload, and one for each other outcome.
pub(super) fn readers(erasure: &TableErasure) -> Vec<String> {
    let mut lines = Vec::new();
    for reader in with_outcome(erasure, &ErasureOutcome::MustReload) {
        let place = escaped(&format!("{} of share {}", reader.table, reader.share), &[]);
        lines.push(format!("Must reload {place}: {}, because {}.", name_of(reader), reader.reason));
    }
    lines.extend((erasure.hidden_reloads > 0).then(|| {
        format!("Must reload: {} recipients that you may not see.", erasure.hidden_reloads)
    }));
    let unknown = || with_outcome(erasure, &ErasureOutcome::Unknown);
    for reason in unknown().map(|reader| &reader.reason).collect::<BTreeSet<_>>() {
        let names = abridged(unknown().filter(|one| one.reason == *reason).map(name_of).collect());
        lines.push(format!("Not known for {names}: {reason}."));
    }
    let continuing: BTreeSet<_> =
        with_outcome(erasure, &ErasureOutcome::Continues).map(name_of).collect();
    lines.extend((!continuing.is_empty()).then(|| format!("Can go on: {}.", abridged(continuing))));
    lines
}

/// Returns the sentences about recipients for the confirmation of several plans, each with a space after it.
pub(super) fn consequences<'a>(plans: impl Iterator<Item = &'a TableErasure> + Clone) -> String {
    let mut text = String::new();
    for (outcome, heading) in [
        (ErasureOutcome::MustReload, "These recipients will have to reload"),
        (ErasureOutcome::Unknown, "These recipients may have to reload, if they follow changes"),
    ] {
        let readers = plans.clone().flat_map(|plan| &plan.readers);
        let names: BTreeSet<_> =
            readers.filter(|one| one.outcome == outcome).map(name_of).collect();
        if !names.is_empty() {
            text += &format!("{heading}: {}. ", abridged(names));
        }
    }
    if plans.into_iter().any(|plan| plan.hidden_reloads > 0) {
        text += "Recipients that you may not see will have to reload. ";
    }
    text
}
