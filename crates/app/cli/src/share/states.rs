//! The states of a share's tables as text, with commands that can be pasted.

use lakeport_admin_api::{ShareView, TableCondition, TableState, TableStateName};
use lakeport_diagnostics::{Advice, Warning, shell_word};

/// Conditions whose remedies one command prints.
const REMEDIES_MAX: usize = 50;
/// Changes of a table's columns that `share info` prints. Its JSON has all.
const CHANGES_MAX: usize = 3;

/// Such as "open", or "1 closed, 2 stale".
pub(super) fn summary(share: &ShareView) -> String {
    use TableStateName::{Changed, Closed, Stale, Unknown, Withheld};
    let mut parts = Vec::new();
    for name in [Closed, Withheld, Stale, Changed, Unknown] {
        if let n @ 1.. = share.table_states.iter().filter(|table| table.state == name).count() {
            parts.push(format!("{n} {name}"));
        }
    }
    if parts.is_empty() { "open".to_owned() } else { parts.join(", ") }
}

/// Points from a list to the details of a share that has closed or stale tables.
pub(super) fn pointer(alias: &str, share: &ShareView) -> Option<Warning> {
    let mut states = share.table_states.iter();
    let is_failing =
        states.any(|one| matches!(one.state, TableStateName::Closed | TableStateName::Stale));
    is_failing.then(|| {
        let text = format!(
            "share '{}' has closed or stale tables: `lakeport share info {}` prints the causes and the remedies",
            share.name,
            shell_word(&format!("{alias}/{}", share.name))
        );
        Warning::new(Advice::TableNotShared, text)
    })
}

/// The lines about a table's state in `share info`.
pub(crate) fn fields(table: &TableState) -> Vec<(&'static str, String)> {
    let mut fields = Vec::new();
    if table.state != TableStateName::Open {
        let since = table.since.as_ref().map(|time| format!(" since {time}")).unwrap_or_default();
        fields.push(("State", format!("{}{since}", table.state)));
    }
    for condition in &table.conditions {
        let label = match condition.state {
            TableStateName::Closed if condition.cause == "TableDropped" => "Removed",
            TableStateName::Closed if condition.recipients.is_some() => "Closed for some",
            TableStateName::Closed => "Closed",
            TableStateName::Withheld => "Withheld",
            TableStateName::Stale => "Stale",
            TableStateName::Changed if !table.column_changes.is_empty() => continue,
            TableStateName::Changed => "Columns changed",
            _ => "Note",
        };
        fields.push((label, condition.message.clone()));
    }
    for change in table.column_changes.iter().take(CHANGES_MAX) {
        fields.push(("Columns changed", format!("{}: {}", change.seen_at, change.summary())));
    }
    fields
}

/// The share's warnings. Those about a condition with a command have that on a line of its own.
pub(crate) fn warnings(alias: &str, share: &ShareView) -> Vec<Warning> {
    // Conditions with the tables that have them.
    let mut found: Vec<(&TableCondition, Vec<String>)> = Vec::new();
    for table in &share.table_states {
        let name = format!("{}.{}", table.schema, table.table);
        for condition in &table.conditions {
            // The cause of a table that was never added is printed with the skipped ones.
            if condition.cause == "TableWithheld"
                || condition.remedies.iter().all(|remedy| remedy.command.is_none())
            {
                continue;
            }
            if let Some(at) = found.iter().position(|(other, _)| *other == condition) {
                found[at].1.push(name.clone());
            } else if found.len() < REMEDIES_MAX {
                found.push((condition, vec![name.clone()]));
            }
        }
    }
    let is_repeated = |warning: &Warning| {
        found.iter().any(|(condition, _)| {
            let mut commands = condition.remedies.iter().flat_map(|remedy| &remedy.command);
            warning.contains(&condition.message)
                && commands.any(|command| warning.contains(command))
        })
    };
    let own = found.iter().map(|(condition, tables)| warning(alias, condition, tables));
    own.chain(share.warnings.iter().filter(|warning| !is_repeated(warning)).cloned()).collect()
}

fn warning(alias: &str, condition: &TableCondition, tables: &[String]) -> Warning {
    let names = match tables {
        [first, _, _, _, _, _, ..] => format!("{first} and {} more", tables.len() - 1),
        few => few.join(", "),
    };
    let mut text = format!("{names}: {}.", condition.message);
    for remedy in &condition.remedies {
        text = match &remedy.command {
            Some(command) => {
                let command = command.replacen("ALIAS/", &format!("{}/", shell_word(alias)), 1);
                format!("{text}\n{}:\n  {command}", remedy.text)
            }
            None => format!("{text}\n{}.", remedy.text),
        };
    }
    // The last line takes the warning's code, which must not follow a command.
    let (advice, effect) = match condition.state {
        _ if condition.recipients.is_some() => {
            (Advice::ClientCannotRead, "Other recipients can read it.")
        }
        TableStateName::Stale => {
            (Advice::TableNotShared, "Until then, recipients get its earlier state.")
        }
        _ => (Advice::TableNotShared, "Until then, recipients can't read it."),
    };
    Warning::new(advice, format!("{text}\n{effect}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_command_has_the_alias_and_a_line_of_its_own() {
        let command =
            "lakeport share update ALIAS/x --table s/t --row-filter 'a = '\\''ALIAS/'\\'''";
        let condition = json!({ "state": "closed", "cause": "SchemaChanged", "message": "why",
            "remedies": [{ "action": "update", "text": "To open it", "command": command }] });
        let share: ShareView = serde_json::from_value(json!({ "name": "x",
            "warnings": [format!("s.t: why. To open it, run `{command}` [TableNotShared]"), "other [SlowReads]"],
            "tableStates": [{ "schema": "s", "table": "t", "state": "closed", "conditions": [condition] }] }))
        .unwrap();
        let lines = Vec::from_iter(warnings("here", &share).iter().map(ToString::to_string));
        let pasted = command.replacen("ALIAS", "here", 1);
        let first = format!(
            "s.t: why.\nTo open it:\n  {pasted}\nUntil then, recipients can't read it. [TableNotShared]"
        );
        assert_eq!(lines, [first.as_str(), "other [SlowReads]"]);
        assert_eq!(summary(&share), "1 closed");
    }
}
