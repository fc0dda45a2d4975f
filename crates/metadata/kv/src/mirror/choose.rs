//! A pure function that decides from the locations and witness files which copies are current.

use super::options::Missing;
use super::records::{CopyRows, Generation, Id, Members};
use super::witness::Witness;
use crate::Error;

pub(super) struct Candidate {
    pub(super) name: String,
    pub(super) seen: Seen,
    pub(super) witness: Option<Witness>,
}

pub(super) enum Seen {
    /// The location is unavailable.
    Absent,
    /// The location has never held a copy.
    Blank,
    /// The store doesn't open, or is not a copy of a mirror.
    Unusable,
    Copy(CopyRows),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// Create a new set over all locations.
    Initialize,
    /// Continue with the existing set.
    Join(Join),
}

/// The copies with which an existing set continues, as indexes into the candidates.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Join {
    /// The copy with the newest state.
    pub(super) winner: usize,
    /// The other live copies, which are at the same batch or a few batches behind.
    pub(super) followers: Vec<usize>,
    /// The live copies that are missing. This excludes a copy whose location is present and shows
    /// that it never finished joining.
    pub(super) lost: Vec<Id>,
}

/// Decides how to open the mirror, before anything is changed.
pub(super) fn choose(
    candidates: &[Candidate],
    witnesses: &[(String, Witness)],
    missing: Missing,
    initialize_if_blank: bool,
) -> Result<Plan, Error> {
    check_one_set(candidates, witnesses)?;
    let newest = copies(candidates).map(|(_, rows)| rows.members.generation().number);
    let Some(newest) = newest.max() else {
        return choose_without_copies(candidates, witnesses, initialize_if_blank);
    };
    let missing_copy = |reason: String| Error::CurrentCopyMissing { generation: newest, reason };
    let winner = copies(candidates)
        .filter(|(_, rows)| rows.members.generation().number == newest && is_live(rows))
        .max_by_key(|(index, rows)| (rows.sequence, std::cmp::Reverse(*index)));
    let Some((winner, current)) = winner else {
        return Err(missing_copy("the available copies were dropped in that generation".into()));
    };
    check_one_history(candidates, witnesses, winner, &current.members)?;
    let keeps = |rows: &CopyRows| {
        let known = current.members.live.contains(&rows.record.copy);
        known && rows.sequence <= current.sequence
    };
    let followers: Vec<usize> = copies(candidates)
        .filter(|(index, rows)| *index != winner && keeps(rows))
        .map(|(index, _)| index)
        .collect();
    check_no_clones(candidates, winner, &followers)?;
    let there = |id: &Id| {
        let mut kept = followers.iter().chain([&winner]);
        kept.any(|index| matches!(&candidates[*index].seen, Seen::Copy(r) if r.record.copy == *id))
    };
    let never_joined = |id: &Id| {
        let witnesses = candidates.iter().filter_map(|candidate| candidate.witness.as_ref());
        witnesses.filter_map(|w| w.joining).any(|joining| joining == *id)
    };
    let lost: Vec<Id> = (current.members.live.iter().copied())
        .filter(|id| !there(id) && !never_joined(id))
        .collect();
    if missing == Missing::Refuse && !lost.is_empty() {
        return Err(missing_copy(format!(
            "{} of {} live copies are missing, and none may be assumed lost",
            lost.len(),
            current.members.live.len()
        )));
    }
    Ok(Plan::Join(Join { winner, followers, lost }))
}

fn copies(candidates: &[Candidate]) -> impl Iterator<Item = (usize, &CopyRows)> {
    let candidates = candidates.iter().enumerate();
    candidates.filter_map(|(index, candidate)| match &candidate.seen {
        Seen::Copy(rows) => Some((index, rows)),
        _ => None,
    })
}

fn is_live(rows: &CopyRows) -> bool {
    rows.members.live.contains(&rows.record.copy)
}

/// Returns all witness files with their locations' names, including those next to copies.
fn all_witnesses<'a>(
    candidates: &'a [Candidate],
    witnesses: &'a [(String, Witness)],
) -> impl Iterator<Item = (&'a String, &'a Witness)> {
    let colocated = candidates.iter().filter_map(|s| Some((&s.name, s.witness.as_ref()?)));
    colocated.chain(witnesses.iter().map(|(name, witness)| (name, witness)))
}

fn check_one_set(candidates: &[Candidate], witnesses: &[(String, Witness)]) -> Result<(), Error> {
    let of_copies =
        copies(candidates).map(|(index, rows)| (&candidates[index].name, rows.record.set));
    let of_witnesses = all_witnesses(candidates, witnesses).map(|(name, w)| (name, w.set));
    let mut sets = of_copies.chain(of_witnesses);
    let Some((store, set)) = sets.next() else {
        return Ok(());
    };
    match sets.find(|(_, other)| *other != set) {
        None => Ok(()),
        Some((other_store, other_set)) => Err(Error::ForeignCopy {
            store: store.clone(),
            set: set.to_string(),
            other_store: other_store.clone(),
            other_set: other_set.to_string(),
        }),
    }
}

fn check_one_history(
    candidates: &[Candidate],
    witnesses: &[(String, Witness)],
    winner: usize,
    members: &Members,
) -> Result<(), Error> {
    let newest = members.generation().number;
    let parted = |other: &String, generation: Generation| Error::Parted {
        store: candidates[winner].name.clone(),
        other_store: other.clone(),
        generation: generation.number,
    };
    for (index, rows) in copies(candidates) {
        let generation = rows.members.generation();
        let same_but_unlike = generation.number == newest && rows.members != *members;
        if members.diverged_from(generation) || same_but_unlike {
            return Err(parted(&candidates[index].name, generation));
        }
    }
    for (name, witness) in all_witnesses(candidates, witnesses) {
        if witness.generation.number > newest {
            return Err(Error::CurrentCopyMissing {
                generation: witness.generation.number,
                reason: format!(
                    "the witness file in {name} records it, but the newest available copy has generation {newest}"
                ),
            });
        }
        if members.diverged_from(witness.generation) {
            return Err(parted(name, witness.generation));
        }
    }
    Ok(())
}

/// Rejects a cloned drive, because only one of the two clones has received the later writes.
fn check_no_clones(
    candidates: &[Candidate],
    winner: usize,
    followers: &[usize],
) -> Result<(), Error> {
    let mut ids: Vec<(Id, &String)> = copies(candidates)
        .filter(|(index, _)| *index == winner || followers.contains(index))
        .map(|(index, rows)| (rows.record.copy, &candidates[index].name))
        .collect();
    ids.sort_unstable();
    match ids.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        None => Ok(()),
        Some(pair) => Err(Error::Open {
            store: pair[0].1.clone(),
            reason: format!("holds the same copy as {}", pair[1].1),
        }),
    }
}

fn choose_without_copies(
    candidates: &[Candidate],
    witnesses: &[(String, Witness)],
    initialize_if_blank: bool,
) -> Result<Plan, Error> {
    let generations = all_witnesses(candidates, witnesses).map(|(_, w)| w.generation.number);
    let witnessed = generations.max();
    let not_blank = candidates.iter().find(|s| !matches!(s.seen, Seen::Blank));
    if let Some(candidate) = not_blank {
        let what = match candidate.seen {
            Seen::Absent => "is missing",
            _ => "holds an unusable store",
        };
        return Err(Error::CurrentCopyMissing {
            generation: witnessed.unwrap_or(0),
            reason: format!("no copy was found, and {} {what}", candidate.name),
        });
    }
    if let Some(generation) = witnessed {
        let reason = "all directories are empty, but a witness file records an earlier copy".into();
        return Err(Error::CurrentCopyMissing { generation, reason });
    }
    if initialize_if_blank {
        return Ok(Plan::Initialize);
    }
    let names: Vec<&str> = candidates.iter().map(|s| s.name.as_str()).collect();
    Err(Error::NotFormatted { places: names.join(", ") })
}
