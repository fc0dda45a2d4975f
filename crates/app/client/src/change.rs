//! `--dry-run` and `--if-revision`, which the binary adds to the commands that change access, and the global `--yes`.
//!
//! [`Api`](crate::api::Api) applies them to the request that makes the change. In a dry run it asks for the plan
//! instead, and ends the command with [`ClientError::Planned`], so the code after that request never runs.

use crate::output::escaped;
use crate::{ClientError, Output};
use lakeport_admin_api::{AccessChange, AccessObject, Plan};
use serde_json::json;
use std::collections::HashMap;

/// Lines that are printed of each list: a namespace may have thousands of tables.
const LINES_MAX: usize = 200;
/// The subjects that are named when many have the same effect.
const NAMED_MAX: usize = 3;

#[derive(Clone, Copy, Debug, Default)]
pub struct ChangeOptions {
    /// Print the plan of the change, and do not make it.
    pub dry_run: bool,
    /// The revision that the object must have; 0 if it must not be set.
    pub if_revision: Option<u64>,
    /// Confirm whatever needs a confirmation.
    pub yes: bool,
}

pub fn print_plan(plan: &Plan, out: Output) -> Result<(), ClientError> {
    plan.notes.iter().for_each(|note| out.note(&escaped(note, &[])));
    plan.warnings.iter().for_each(|warning| out.warning(warning));
    let mut object = json!(plan);
    object["dryRun"] = json!(true);
    out.result("Plan", &object, || plan_text(plan))
}

fn plan_text(plan: &Plan) -> String {
    let changes = Vec::from_iter(plan.changes.iter().map(change_line));
    let others = plan
        .consequences
        .iter()
        .filter(|one| !plan.deletes.iter().any(|line| one.starts_with(line)));
    let mut lines = Vec::new();
    for (heading, items) in [
        ("Would delete data:", &plan.deletes),
        ("Would ask:", &others.cloned().collect()),
        ("Would widen access:", &grouped(&plan.widens)),
        ("Would narrow access:", &grouped(&plan.narrows)),
        ("Would affect:", &plan.affected),
        ("Would change:", &changes),
    ] {
        lines.extend((!items.is_empty()).then(|| heading.to_owned()));
        lines.extend(items.iter().take(LINES_MAX).map(|item| format!("  {}", escaped(item, &[]))));
        if items.len() > LINES_MAX {
            lines.push(format!("  and {} more, which --json lists", items.len() - LINES_MAX));
        }
    }
    if plan.widens.is_empty() {
        lines.push("It would not widen access.".to_owned());
    }
    if !plan.consequences.is_empty() {
        lines.push("It needs a confirmation, which --yes gives.".to_owned());
    }
    lines.push("Dry run: nothing was changed.".to_owned());
    lines.join("\n")
}

/// Merges lines of the form `SUBJECT: EFFECT` if many have the same effect, which then comes first.
pub fn grouped(lines: &[String]) -> Vec<String> {
    let mut subjects: HashMap<&str, Vec<&str>> = HashMap::new();
    for (subject, effect) in lines.iter().filter_map(|line| line.split_once(": ")) {
        subjects.entry(effect).or_default().push(subject);
    }
    let merged = lines.iter().filter_map(|line| match line.split_once(": ") {
        Some((subject, effect)) if subjects[effect].len() > NAMED_MAX => {
            let (named, others) = subjects[effect].split_at(NAMED_MAX);
            (subject == named[0])
                .then(|| format!("{effect}: {} and {} more", named.join(", "), others.len()))
        }
        _ => Some(line.clone()),
    });
    merged.collect()
}

/// With the signs of `apply`.
fn change_line(change: &AccessChange) -> String {
    let sign = match (&change.before, &change.after) {
        // The real change would generate another ID.
        (None, _) if matches!(change.object, AccessObject::Token | AccessObject::AccessKey) => {
            return format!("+ {}", change.object);
        }
        (None, _) => '+',
        (_, None) => '-',
        _ => '~',
    };
    format!("{sign} {} {}", change.object, change.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_effects_are_grouped_and_a_single_one_is_not_hidden() {
        let mut lines = Vec::from_iter((0..120).map(|n| format!("t{n}: has no filter")));
        lines.insert(70, "t69: salary is not masked".to_owned());
        assert_eq!(
            grouped(&lines),
            ["has no filter: t0, t1, t2 and 117 more", "t69: salary is not masked"]
        );
    }

    #[test]
    fn a_long_plan_is_cut_and_names_stay_on_their_line() {
        let text =
            plan_text(&Plan { widens: vec!["a\nb".to_owned(); LINES_MAX + 2], ..Plan::default() });
        assert!(text.starts_with("Would widen access:\n  a\\nb\n"), "{text}");
        assert!(text.ends_with("2 more, which --json lists\nDry run: nothing was changed."));
    }
}
