//! Checks whether a grant works, and whether a revocation has ended the access, by the state after the change.

use super::simulate;
use super::target::Target;
use super::words::rules_text;
use crate::error::AdminError;
use crate::router::Admin;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_gateway::{Examined, Extent, Requester, Simulated, Simulation};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Grantee};

/// The pairs of a user and a table that are checked.
const PAIRS_MAX: usize = 5_000;
/// The members of a group that are checked.
const MEMBERS_MAX: usize = 500;
/// The findings that are spelt out.
const LINES_MAX: usize = 5;

/// One user, or any member of a group, and one table.
struct Pair<'a> {
    view: &'a ControlView,
    who: &'a Simulated,
    name: &'a str,
    table: &'a Examined,
    path: &'a str,
}

/// Describes what is wrong with a pair. The flag says whether writing is in question.
type Check = fn(&mut Simulation<'_>, &Pair<'_>, bool) -> Result<Option<String>, AdminError>;

pub(super) async fn of_grant(
    admin: &Admin,
    grantee: &Grantee,
    target: &Target,
    write: bool,
) -> Vec<Warning> {
    let review = async {
        let view = admin.control(Freshness::Linearizable).await?;
        let is_active = match grantee {
            Grantee::User(name) => view.user(name)?.is_none_or(|user| user.is_active()),
            Grantee::Group(name) => view.group(name)?.is_none_or(|g| g.enabled && !g.is_missing()),
        };
        if !is_active {
            let text =
                format!("{grantee} is disabled, so the grant has no effect until that changes");
            return Ok(vec![Warning::new(Advice::GrantWithoutEffect, text)]);
        }
        review(admin, grantee, target, Advice::GrantWithoutEffect, obstacle, write).await
    };
    or_unchecked(review.await)
}

/// With `only_writing`, the grantee is meant to go on reading.
pub(super) async fn of_revocation(
    admin: &Admin,
    grantee: &Grantee,
    target: &Target,
    only_writing: bool,
) -> Vec<Warning> {
    or_unchecked(
        review(admin, grantee, target, Advice::AccessRemains, remainder, only_writing).await,
    )
}

/// The change has been made, so a failed review must not fail the request.
fn or_unchecked(found: Result<Vec<Warning>, AdminError>) -> Vec<Warning> {
    found.unwrap_or_else(|error| {
        let text = format!("the resulting access can't be checked now: {}", error.body().message);
        vec![Warning::new(Advice::PartialResult, text)]
    })
}

fn obstacle(
    simulation: &mut Simulation<'_>,
    pair: &Pair<'_>,
    write: bool,
) -> Result<Option<String>, AdminError> {
    let Pair { view, who, name, table, path } = *pair;
    let mut abilities = vec![("read", simulation.reading(who, table)?)];
    if write {
        abilities.push(("write", simulation.writing(who, table)?));
    }
    for (verb, ability) in abilities {
        if ability.extent != Extent::Full && !ability.denied_by.is_empty() {
            let rules = rules_text(view, &ability.denied_by)?;
            return Ok(Some(format!("{name} can't {verb} {path}, because of a Deny in {rules}")));
        }
    }
    let is_hidden = !simulation.can_load(who, table)?;
    Ok(is_hidden
        .then(|| format!("{name} can't load {path}, because a policy denies s3tables:GetTable")))
}

fn remainder(
    simulation: &mut Simulation<'_>,
    pair: &Pair<'_>,
    only_writing: bool,
) -> Result<Option<String>, AdminError> {
    let Pair { view, who, name, table, path } = *pair;
    let mut abilities = vec![("write", simulation.writing(who, table)?)];
    if !only_writing {
        abilities.insert(0, ("read", simulation.reading(who, table)?));
    }
    abilities.retain(|(_, ability)| ability.extent != Extent::None);
    let Some((_, first)) = abilities.first() else {
        return Ok(None);
    };
    let verbs = Vec::from_iter(abilities.iter().map(|(verb, _)| *verb)).join(" and ");
    let limits = if first.extent == Extent::Limited { " within limits" } else { "" };
    let rules = rules_text(view, &first.allowed_by)?;
    Ok(Some(format!("{name} can still {verbs} {path}{limits}, by {rules}")))
}

async fn review(
    admin: &Admin,
    grantee: &Grantee,
    target: &Target,
    advice: Advice,
    check: Check,
    flag: bool,
) -> Result<Vec<Warning>, AdminError> {
    let view = admin.control(Freshness::Linearizable).await?;
    let mut people = people(&view, grantee)?;
    let n_tables_max = PAIRS_MAX / people.len().max(1);
    let mut entries = Vec::new();
    match target {
        Target::Entry(entry) => entries.push(entry.clone()),
        Target::Namespace(namespace) => {
            let mut below = namespace.tables(&view)?;
            while entries.len() <= n_tables_max {
                let batch = below.next_batch()?;
                if batch.is_empty() {
                    break;
                }
                entries.extend(batch);
            }
        }
        Target::Unknown(_) => {}
    }
    let is_partial = people.len() > MEMBERS_MAX || entries.len() > n_tables_max;
    people.truncate(MEMBERS_MAX);
    entries.truncate(n_tables_max);
    let mut tables = Vec::new();
    for entry in entries {
        tables.push((entry.path(), entry.examine(admin, &view).await?));
    }
    let partial = is_partial.then(|| {
        let text = format!(
            "the resulting access was checked only for {} users and {} tables; `lakeport table access` checks one table in full",
            people.len(),
            tables.len()
        );
        Warning::new(Advice::PartialResult, text)
    });
    let mut lines = simulate(admin, move |gateway| {
        let mut simulation = Simulation::new(gateway, &view);
        let mut lines = Vec::new();
        for (name, requester) in &people {
            let who = &simulation.simulate(requester)?;
            for (path, table) in &tables {
                let pair = Pair { view: &view, who, name, table, path };
                lines.extend(check(&mut simulation, &pair, flag)?);
            }
        }
        Ok(lines)
    })
    .await?;
    if lines.len() > LINES_MAX {
        let n_more = lines.drain(LINES_MAX..).count();
        lines.push(format!("there are {n_more} more such cases; see `lakeport table access`"));
    }
    Ok(lines.into_iter().map(|line| Warning::new(advice, line)).chain(partial).collect())
}

/// Up to one more than [`MEMBERS_MAX`].
fn people(view: &ControlView, grantee: &Grantee) -> Result<Vec<(String, Requester)>, AdminError> {
    let names = match grantee {
        Grantee::User(name) => vec![name.clone()],
        Grantee::Group(name) => view.members(name, None, MEMBERS_MAX + 1)?,
    };
    let mut people = Vec::new();
    for name in names {
        people
            .extend(view.user(&name)?.map(|user| (format!("user {name}"), Requester::User(user))));
    }
    if let Grantee::Group(name) = grantee
        && people.is_empty()
        && view.group(name)?.is_some()
    {
        people.push((format!("members of group {name}"), Requester::Member(name.clone())));
    }
    Ok(people)
}
