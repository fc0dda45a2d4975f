//! Looks up the shares that a command affects, for its confirmation. A look-up that fails leaves them unknown, not absent.

use super::names::Entry;
use crate::confirm::confirm;
use crate::output::escaped;
use crate::table_path::{by_name, view_of};
use crate::{Advice, ClientError, Context};
use lakeport_admin_api::{
    GET_SHARE, LIST_SHARED_USES, LIST_SHARES, ObjectSelection, ShareList, ShareView, TableRef,
    TableView,
};
use lakeport_diagnostics::Warning;

/// Shares that are named, so that people can read the line; the others are counted.
const NAMED_MAX: usize = 10;

/// The endings of the files that Delta and Iceberg tables consist of.
const TABLE_FILE_SUFFIXES: [&str; 7] =
    [".parquet", ".orc", ".avro", ".puffin", ".bin", ".metadata.json", "_last_checkpoint"];

/// Names the shares that a table is in, for the report of a change that takes nothing from them.
pub(super) async fn shares_of(
    table: &Entry,
    context: &Context,
) -> Result<Option<String>, ClientError> {
    let list = all_shares(&table.namespace.alias, context).await?;
    let found = by_name(table.clone(), context).await;
    let view = found.map_or_else(|_| view_of(table).1, |table| table.view);
    Ok(list_matches(&list, |shared| is_same(shared, &view.source)))
}

/// Names the shares of a warehouse's tables. `with_bucket` includes the Delta tables in its bucket.
pub(super) async fn shares_in(
    alias: &str,
    warehouse: &str,
    with_bucket: bool,
    context: &Context,
) -> Result<Option<String>, ClientError> {
    let list = all_shares(alias, context).await?;
    Ok(list_matches(&list, |shared| is_in(shared, warehouse, with_bucket)))
}

/// The sentence for a look-up of shares that has failed.
pub(super) fn unknown_shares(error: &ClientError) -> String {
    format!(
        "It is not known which shares are affected: {}.",
        error.to_string().trim_end_matches('.')
    )
}

/// Returns a sentence for the confirmation of a delete at `path`, which is a key or a folder, unless no share has files there.
///
/// A user who may not list shares is asked only about the files of tables, whose loss breaks more than the object itself.
pub(crate) async fn shares_at(
    alias: &str,
    bucket: &str,
    path: &str,
    context: &Context,
) -> Option<String> {
    let is_folder = path.is_empty() || path.ends_with('/');
    let prefix = if is_folder { path.to_owned() } else { format!("{path}/") };
    let selection = ObjectSelection { keys: vec![path.to_owned()], prefix: Some(prefix) };
    let found = async { context.api(alias)?.call(&LIST_SHARED_USES, [bucket], &selection).await };
    let uses = match found.await {
        Ok(found) => found.uses,
        Err(
            ClientError::Refused { status: 403, .. }
            | ClientError::Foreign { status: 400..=499, .. },
        ) if !is_folder && !is_table_file(path) => return None,
        Err(error) => return Some(unknown_shares(&error)),
    };
    let labels: Vec<String> =
        uses.iter().map(|one| format!("{} (as {}.{})", one.share, one.schema, one.name)).collect();
    let shares = abridged(labels.iter().map(String::as_str).collect())?;
    Some(escaped(&format!("Recipients of these shares read files there: {shares}."), &[]))
}

fn is_table_file(key: &str) -> bool {
    key.contains("_delta_log/") || TABLE_FILE_SUFFIXES.iter().any(|suffix| key.ends_with(suffix))
}

async fn all_shares(alias: &str, context: &Context) -> Result<ShareList, ClientError> {
    context.api(alias)?.get(&LIST_SHARES, []).await
}

/// The places where one table is shared.
pub(crate) struct Uses {
    alias: String,
    all: Vec<Use>,
    /// Says why `all` is empty although the table may be shared.
    unknown: Option<String>,
}

struct Use {
    share: String,
    /// Such as `sales (as emea.orders)`.
    label: String,
    table: TableView,
    /// Whether the share still serves its published version after the table is dropped.
    is_retained: bool,
}

impl Uses {
    pub(crate) async fn of(alias: &str, source: &TableRef, context: &Context) -> Self {
        let shares = all_shares(alias, context).await.map(|list| list.shares);
        let unknown = shares.as_ref().err().map(unknown_shares);
        let shares = shares.unwrap_or_default();
        let all = matches(&shares, |shared| is_same(shared, source));
        Self { alias: alias.to_owned(), all, unknown }
    }

    /// Removes and names the shares that have a Delta table by its location, and so don't need its entry.
    pub(crate) fn take_by_location(&mut self) -> Option<String> {
        let by_location = |one: &mut Use| matches!(one.table.source, TableRef::Delta { .. });
        listed(self.all.extract_if(.., by_location).collect::<Vec<_>>().iter())
    }

    /// The names of the shares.
    pub(crate) fn names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.all.iter().map(|one| one.share.as_str()).collect();
        names.dedup();
        names
    }

    pub(crate) fn listed(&self) -> Option<String> {
        listed(self.all.iter())
    }

    /// Says which shares have the table, or that this is not known.
    pub(crate) fn sentence(&self) -> Option<String> {
        let known = self.listed().map(|shares| format!("Recipients of shares read it: {shares}."));
        known.or_else(|| self.unknown.clone())
    }

    pub(crate) async fn ask(&self, question: &str, context: &Context) -> Result<(), ClientError> {
        let shares = self.sentence().map(|sentence| sentence + " ").unwrap_or_default();
        confirm(context, &escaped(&(shares + question), &[])).await
    }

    /// Sentences about the shares that a change of these columns may close.
    pub(crate) fn risks(&self, columns: &[String]) -> Vec<String> {
        columns.iter().filter_map(|column| self.risk(column)).collect()
    }

    /// Warnings about the shares that a change of these columns has closed, or in a dry run may close.
    pub(crate) async fn closures(
        &self,
        columns: &[String],
        is_dry: bool,
        context: &Context,
    ) -> Vec<Warning> {
        if columns.is_empty() {
            return Vec::new();
        }
        if let Some(unknown) = &self.unknown {
            return vec![Warning::new(Advice::PartialResult, unknown)];
        }
        let closed = |text: String| Warning::new(Advice::TableNotShared, text);
        if is_dry {
            return self.risks(columns).into_iter().map(closed).collect();
        }
        let mut warnings = Vec::new();
        for name in self.names() {
            let share = async { context.api(&self.alias)?.get(&GET_SHARE, [name]).await };
            let is_own = |shared: &TableView| self.all.iter().any(|one| one.table.id == shared.id);
            match share.await {
                Ok(share) => {
                    warnings.extend(matches(&[share], is_own).into_iter().filter_map(|one| {
                        Some(closed(format!("share {}: {}", one.label, one.table.closed?)))
                    }))
                }
                Err(error) => warnings.push(Warning::new(
                    Advice::PartialResult,
                    format!("share {name} could not be checked: {error}"),
                )),
            }
        }
        warnings
    }

    fn risk(&self, column: &str) -> Option<String> {
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let has_name = |text: &String| {
            let text = text.to_lowercase();
            let name = column.to_lowercase();
            let mut found = text.match_indices(name.as_str());
            found.any(|(at, _)| {
                !text[..at].ends_with(is_word) && !text[at + name.len()..].starts_with(is_word)
            })
        };
        let shares = listed(self.all.iter().filter(|one| {
            let options = &one.table.options;
            let masked = options.masks.iter().flat_map(|masks| masks.keys());
            let of_view = one.table.view.iter().flat_map(|view| &view.row_filter);
            masked
                .chain(of_view)
                .chain(&options.row_filter)
                .chain(&options.partition_filter)
                .any(has_name)
        }))?;
        Some(format!(
            "Column '{column}' is filtered or masked in {shares}. If such a rule no longer fits or could select other \
             rows, the table closes there until you set its rules again."
        ))
    }

    /// The sentence for the confirmation of an undo, if shares may go on serving the undone version.
    pub(crate) fn undone_history(&self) -> Option<String> {
        if self.unknown.is_some() {
            return Some("Shares with history would go on serving the undone version.".to_owned());
        }
        let shares = listed(self.all.iter().filter(|one| one.table.options.history == Some(true)))?;
        Some(format!(
            "Recipients can still read the undone version in the history of {shares}. To withhold it, turn history \
             off there, or set the start version to the current one."
        ))
    }

    /// The sentence for the confirmation of a purge, if shares go on serving the table.
    pub(crate) fn retention(&self) -> Option<String> {
        let shares = listed(self.all.iter().filter(|one| one.is_retained))?;
        Some(format!(
            "Pinned and delayed shares retain its files, and go on serving what they have published until you remove \
             the table from them: {shares}."
        ))
    }

    /// Warnings about the shares that lose the table when it is removed.
    pub(crate) fn removal_warnings(&self) -> Vec<Warning> {
        let closed = listed(self.all.iter().filter(|one| !one.is_retained)).map(|shares| {
            let text = format!(
                "once it is removed, recipients can't read it: {shares}. `lakeport share info {}/SHARE` says what to do",
                self.alias
            );
            Warning::new(Advice::TableNotShared, text)
        });
        let unknown = self.unknown.as_ref().map(|why| Warning::new(Advice::PartialResult, why));
        closed.into_iter().chain(unknown).collect()
    }

    /// Prints the warnings of a removal. It also repeats what was confirmed, because `--yes` shows no question.
    pub(crate) fn report_removal(&self, context: &Context) {
        if let Some(sentence) = self.retention() {
            context.out.note(&escaped(&sentence, &[]));
        }
        self.removal_warnings().iter().for_each(|warning| context.out.warning(warning));
    }
}

fn matches(shares: &[ShareView], is_meant: impl Fn(&TableView) -> bool) -> Vec<Use> {
    let mut all = Vec::new();
    for share in shares {
        for schema in &share.schemas {
            all.extend(schema.tables.iter().filter(|shared| is_meant(shared)).map(|table| Use {
                share: share.name.clone(),
                label: format!("{} (as {}.{})", share.name, schema.name, table.name),
                table: table.clone(),
                is_retained: table.is_delta()
                    && share.publish.as_deref().is_some_and(|mode| mode != "immediate"),
            }));
        }
    }
    all
}

fn list_matches(list: &ShareList, is_meant: impl Fn(&TableView) -> bool) -> Option<String> {
    listed(matches(&list.shares, is_meant).iter())
}

fn listed<'a>(uses: impl Iterator<Item = &'a Use>) -> Option<String> {
    abridged(uses.map(|one| one.label.as_str()).collect())
}

fn abridged(mut names: Vec<&str>) -> Option<String> {
    let n_more = names.len().saturating_sub(NAMED_MAX);
    names.truncate(NAMED_MAX);
    match (names.is_empty(), n_more) {
        (true, _) => None,
        (false, 0) => Some(names.join(", ")),
        (false, _) => Some(format!("{} and {n_more} more", names.join(", "))),
    }
}

/// Whether it is this very table that is shared: the store says what that is called now.
fn is_same(shared: &TableView, source: &TableRef) -> bool {
    let mut own = shared.base_table();
    if let TableRef::Uniform { leave_out_columns, .. } = &mut own {
        *leave_out_columns = false;
    }
    !shared.removed && own == *source
}

fn is_in(shared: &TableView, name: &str, with_bucket: bool) -> bool {
    match &shared.source {
        TableRef::Uniform { warehouse, .. } => {
            let is_in_bucket = shared.delta.as_ref().is_some_and(|delta| delta.bucket == name);
            !shared.removed && (warehouse == name || with_bucket && is_in_bucket)
        }
        TableRef::Delta { bucket, .. } => with_bucket && bucket == name,
        TableRef::Other(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::parse_entry;
    use serde_json::{Value, json};

    #[test]
    fn shares_that_a_table_is_in() {
        let table = |name: &str, source: [&str; 3], removed: bool| {
            let [warehouse, namespace, table] = source;
            json!({"name": name, "sourceType": "uniform", "warehouse": warehouse,
                "namespace": namespace, "table": table, "removed": removed})
        };
        let share = |name: &str, tables: Vec<Value>| {
            let schema = json!({"name": "s", "tables": tables});
            json!({"name": name, "schemas": [schema]})
        };
        let orders = ["lake", "eu.tpch", "orders"];
        let check = |shares: Vec<Value>, expected: Option<&str>| {
            let list = serde_json::from_value(json!({ "shares": shares })).unwrap();
            let words = ["here/lake/eu.tpch/orders".to_owned()];
            let requested = view_of(&parse_entry(&words, "").unwrap()).1.source;
            let found = list_matches(&list, |shared| is_same(shared, &requested));
            assert_eq!(found.as_deref(), expected);
        };
        let delta = json!({"name": "d", "sourceType": "delta", "bucket": "lake", "location": "x"});
        let others = vec![
            delta,
            table("gone", orders, true),
            table("a", ["sea", "eu.tpch", "orders"], false),
            table("b", ["lake", "tpch", "orders"], false),
            table("c", ["lake", "eu.tpch", "parts"], false),
        ];
        check(vec![share("x", others.clone())], None);
        let all = json!({ "shares": [share("x", others.clone())] });
        let all: ShareList = serde_json::from_value(all).unwrap();
        for (with_bucket, expected) in
            [(false, "x (as s.b), x (as s.c)"), (true, "x (as s.d), x (as s.b), x (as s.c)")]
        {
            let found = list_matches(&all, |shared| is_in(shared, "lake", with_bucket));
            assert_eq!(found.as_deref(), Some(expected));
        }
        let one = share("sales", vec![table("sold", orders, false)]);
        check(vec![share("x", others), one.clone()], Some("sales (as s.sold)"));
        let named = ["sales (as s.sold)"; NAMED_MAX].join(", ");
        let more = format!("{named} and 2 more");
        check(vec![one; NAMED_MAX + 2], Some(&more));
    }
}
