//! Finds the change of options that opens a table which a schema change has closed.
//!
//! **Invariant:** a repair has passed the validation of an edit, and shares no column that is or may be a masked or excluded one.

use super::filter_text::with_names;
use crate::shares::rule;
use crate::shares::terms::{Terms, base_of, kept_filters};
use lakeport_admin_api::TableOptionsView;
use lakeport_diagnostics::shell_word;
use lakeport_metadata::control::{ControlView, Share, SharedTable, TableOptions, TableSource};
use lakeport_sharing_pipeline::Pipeline;
use lakeport_sharing_policy::binding::{self, SchemaChanges};
use lakeport_sharing_policy::projection::is_within;
use lakeport_table_read::Head;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub(crate) struct Repair {
    pub(crate) options: TableOptionsView,
    /// The steps of the repair, such as "mask 'mobile' like 'phone'".
    pub(super) steps: Vec<String>,
}

/// Whether new masks or exclusions alone open a closed table: every column that it lists or filters is still the same, and
/// none that was hidden becomes plain. The owner then need not repeat the other options.
pub(crate) async fn hiding_suffices(
    sharing: &Pipeline,
    source: &TableSource,
    retained: Option<&Arc<Head>>,
    old: &TableOptions,
    new: &TableOptions,
) -> bool {
    let Some(schema_binding) = binding::without_hidden(&old.schema_binding) else {
        return false;
    };
    let others = TableOptions {
        masks: BTreeMap::new(),
        excluded_columns: Vec::new(),
        schema_binding,
        ..old.clone()
    };
    let validator = &sharing.validator;
    validator.check_at(source, &others, retained).await.is_ok()
        && validator.carry_binding(source, new, retained, &old.schema_binding).await.is_ok()
}

/// Returns the smallest of a few changes that opens the table's latest version; `None` if only its owner can tell.
pub(crate) async fn find(
    sharing: &Pipeline,
    view: &ControlView,
    share: &Share,
    table: &SharedTable,
) -> Option<Repair> {
    let validator = &sharing.validator;
    let retained = validator.retained_head(view, table).await.ok()?;
    let retained = retained.as_ref();
    let changes = validator.schema_changes(&table.source, &table.options, retained).await.ok()?;
    let source = view.schema(share.id, &table.schema).ok()?.and_then(|schema| schema.source);
    let base = base_of(table, source.as_ref());
    let rule = share.rule.clone().unwrap_or_default();
    let old = Terms::of_table(table);
    for repair in candidates(&table.options, &changes) {
        let new = old.changed(&repair.options, &base, table.source.is_delta());
        let Ok(new) = new.and_then(|new| new.derived(&base, &rule)) else {
            continue;
        };
        let new = &new.options;
        let earlier = &table.options.schema_binding;
        let absent = rule::absent_columns(new);
        if (kept_filters(&table.options, &repair.options).is_empty()
            || hiding_suffices(sharing, &table.source, retained, &table.options, new).await)
            && validator.bind(&table.source, new, retained, earlier, None, absent).await.is_ok()
        {
            return Some(repair);
        }
    }
    None
}

/// The changes to try, the smallest first.
fn candidates(old: &TableOptions, changes: &SchemaChanges) -> Vec<Repair> {
    let mut all = Vec::new();
    for may_mask in [true, false] {
        let hiding = hide_suspects(old, changes, may_mask);
        if !hiding.options.is_empty() {
            all.push(hiding.clone());
        }
        let Some(whole) = restate(old, changes, hiding) else {
            continue;
        };
        all.push(whole.clone());
        if let Some(filter) = &whole.options.partition_filter {
            let mut moved = whole.clone();
            let others = whole.options.row_filter.as_ref();
            let both =
                others.map_or_else(|| filter.clone(), |rows| format!("({filter}) AND ({rows})"));
            moved.options.row_filter = Some(both);
            moved.options.partition_filter = Some(String::new());
            moved.steps.push("apply the partition filter as a row filter".to_owned());
            all.push(moved);
        }
        if old.inherited.is_some() {
            let mut exempt = whole;
            exempt.options.exempt = Some(true);
            exempt
                .steps
                .push("give the table the restrictions of the share's rule as its own".to_owned());
            all.push(exempt);
        }
    }
    all
}

/// Masks or excludes the columns that are or may be hidden ones. The former names stay hidden too, for earlier versions.
fn hide_suspects(old: &TableOptions, changes: &SchemaChanges, may_mask: bool) -> Repair {
    let listed = listed_now(old, changes);
    let mut suspects = Vec::from_iter(&changes.suspects);
    suspects.retain(|one| {
        old.columns.is_empty() || listed.iter().any(|name| is_within(&one.column, name))
    });
    let mut repair = Repair::default();
    for suspect in &suspects {
        let column = &suspect.column;
        let hidden = &suspect.hidden;
        let is_known = suspects.iter().any(|other| other.is_certain && other.column == *column);
        let options = &mut repair.options;
        if (is_known && !suspect.is_certain)
            || options.masks.iter().any(|masks| masks.contains_key(column))
            || options.exclude_columns.iter().any(|names| names.contains(column))
        {
            continue;
        }
        // A mask that suits one column may reveal too much of another.
        let is_clear = is_known || suspects.len() == 1;
        if let Some(mask) = old.masks.get(hidden).filter(|_| may_mask && is_clear) {
            options.masks.get_or_insert_default().insert(column.clone(), mask.clone());
            repair.steps.push(format!("mask '{column}' like '{hidden}'"));
        } else {
            let excluded =
                options.exclude_columns.get_or_insert_with(|| old.excluded_columns.clone());
            excluded.push(column.clone());
            repair.steps.push(format!("exclude '{column}'"));
        }
    }
    repair
}

fn new_name<'a>(changes: &'a SchemaChanges, name: &str) -> Option<&'a String> {
    let mut renamed = changes.renamed.iter();
    renamed.find(|(old, _)| old.to_lowercase() == name.to_lowercase()).map(|(_, new)| new)
}

fn listed_now(old: &TableOptions, changes: &SchemaChanges) -> Vec<String> {
    let is_dropped =
        |name: &str| changes.dropped.iter().any(|one| one.to_lowercase() == name.to_lowercase());
    let kept = old.columns.iter().filter(|name| !is_dropped(name));
    kept.map(|name| new_name(changes, name).unwrap_or(name).clone()).collect()
}

/// Adds all other restrictions to a repair, with the present names of their columns. Returns `None` if no listed column is left.
fn restate(old: &TableOptions, changes: &SchemaChanges, mut repair: Repair) -> Option<Repair> {
    let columns = listed_now(old, changes);
    if columns.is_empty() && !old.columns.is_empty() {
        return None;
    }
    let mut masks = old.masks.clone();
    let mut excluded =
        repair.options.exclude_columns.take().unwrap_or_else(|| old.excluded_columns.clone());
    masks.extend(repair.options.masks.take().unwrap_or_default());
    // The binding of an earlier release has hidden columns among the listed ones, and so gives no suspects.
    for (name, mask) in &old.masks {
        if let Some(new) = new_name(changes, name).filter(|new| !excluded.contains(new)) {
            masks.entry(new.clone()).or_insert_with(|| mask.clone());
        }
    }
    for new in old.excluded_columns.iter().filter_map(|name| new_name(changes, name)) {
        if !excluded.contains(new) {
            excluded.push(new.clone());
        }
    }
    let filter = |text: &str| (!text.is_empty()).then(|| with_names(text, &changes.renamed));
    repair.options = TableOptionsView {
        columns: Some(columns).filter(|names| !names.is_empty()),
        masks: Some(masks).filter(|masks| !masks.is_empty()),
        exclude_columns: Some(excluded).filter(|names| !names.is_empty()),
        row_filter: filter(&old.row_filter),
        partition_filter: filter(&old.partition_filter),
        ..TableOptionsView::default()
    };
    let steps = &mut repair.steps;
    steps.extend(
        changes.renamed.iter().map(|(old, new)| format!("follow the rename of '{old}' to '{new}'")),
    );
    steps.extend(changes.dropped.iter().map(|name| format!("stop listing '{name}'")));
    steps.extend(
        changes
            .replaced
            .iter()
            .map(|name| format!("accept the column that is called '{name}' now")),
    );
    Some(repair)
}

/// A flag with its value, which the shell and the CLI read back as it is.
pub(super) fn flag(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!("{name}{separator}{}", shell_word(value))
}

impl Repair {
    /// Its flags for `share update`; `None` if the CLI would split a column's name.
    pub(crate) fn flags(&self) -> Option<Vec<String>> {
        let options = &self.options;
        let mut flags = Vec::new();
        for (name, list) in
            [("--columns", &options.columns), ("--exclude-columns", &options.exclude_columns)]
        {
            if list.iter().flatten().any(|column| column.contains(',') || column.trim() != column) {
                return None;
            }
            flags.extend(list.as_ref().map(|list| flag(name, &list.join(","))));
        }
        for (column, mask) in options.masks.iter().flatten() {
            if column.contains('=') {
                return None;
            }
            flags.push(flag("--mask", &format!("{column}={mask}")));
        }
        for (name, filter) in [
            ("--row-filter", &options.row_filter),
            ("--partition-filter", &options.partition_filter),
        ] {
            flags.extend(filter.as_ref().map(|filter| flag(name, filter)));
        }
        flags.extend(options.exempt.map(|_| "--exempt on".to_owned()));
        Some(flags)
    }
}
