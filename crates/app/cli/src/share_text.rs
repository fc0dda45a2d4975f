//! Shares and the checks of their tables as text. Words and order are AIStor's, so that what
//! people know, and what scripts look for, stays true.

use crate::share::states;
use lakeport_admin_api::{
    SchemaView, ShareView, TableCheckView, TableOptionsView, TableRef, TableView, name_warning,
};
use lakeport_diagnostics::Warning;
use std::collections::BTreeMap;

pub(crate) fn info_text(share: &ShareView) -> String {
    let mut lines = vec![format!("Share: {}", share.name), format!("ID: {}", share.id)];
    if !share.description.is_empty() {
        lines.push(format!("Description: {}", share.description));
    }
    lines.extend(share.notice.iter().map(|text| format!("Notice: {text}")));
    lines.extend(share.publish.iter().map(|mode| format!("Publish: {mode}")));
    lines.extend(
        (share.prune_before_copy == Some(true)).then(|| "Prune before copy: on".to_owned()),
    );
    for one in &share.copying {
        let protocol = if one.iceberg { "Iceberg" } else { "Delta Sharing" };
        let total = one.files.map(|files| format!(" of at most {files}")).unwrap_or_default();
        lines.push(format!(
            "Copying: {} for {protocol} clients, {}{total} files done after {} s",
            one.table, one.files_done, one.seconds
        ));
    }
    if let Some(rule) = &share.rule {
        lines.push("Rule: for all tables that are not exempt, including later ones".to_owned());
        let fields = option_fields(&rule.options());
        lines.extend(fields.iter().map(|(name, value)| format!("  {name}: {value}")));
    }
    if !share.required_properties.is_empty() {
        lines.push(format!(
            "Recipients need the properties: {}",
            share.required_properties.join(", ")
        ));
    }
    lines.push(format!("Created: {}", share.created_at));
    lines.push(format!("Updated: {}", share.updated_at));
    lines.push(if share.schemas.is_empty() { "Schemas: none" } else { "Schemas:" }.to_owned());
    for (branch, trunk, schema) in branches(&share.schemas) {
        lines.push(format!("{branch}{} ({} tables)", schema.name, schema.tables.len()));
        for (twig, stem, (title, fields)) in branches(&entries(share, schema)) {
            lines.push(format!("{trunk}{twig}{title}"));
            lines.extend(fields.iter().map(|(k, v)| format!("{trunk}{stem}{k}: {v}")));
        }
    }
    lines.join("\n")
}

type Fields = Vec<(&'static str, String)>;

/// The source, tables and volumes of a schema, each with a title.
fn entries(share: &ShareView, schema: &SchemaView) -> Vec<(String, Fields)> {
    let mut entries = Vec::new();
    let states = share.table_states.iter().filter(|state| state.schema == schema.name);
    let states: BTreeMap<_, _> = states.map(|state| (state.table.as_str(), state)).collect();
    if let Some(source) = &schema.source {
        let mut fields = Fields::new();
        fields.extend(source.delta.clone().map(|url| ("Prefix", url)));
        if let Some(iceberg) = &source.iceberg {
            fields.push(("Warehouse", iceberg.warehouse.clone()));
            fields.push(("Namespace", iceberg.namespace.clone()));
        }
        if !source.exclude.is_empty() {
            fields.push(("Exclude", source.exclude.join(", ")));
        }
        fields.extend(option_fields(&source.options));
        entries.push(("* [all tables]".to_owned(), fields));
    }
    if !schema.skipped.is_empty() {
        let skipped = schema.skipped.iter();
        let fields =
            skipped.map(|table| ("Skipped", format!("{:?}: {}", table.name, table.reason)));
        entries.push(("[not shared]".to_owned(), fields.collect()));
    }
    for table in &schema.tables {
        let (kind, fields) = described(table);
        let mut fields: Fields = fields.into_iter().map(|(k, v)| (k, v.to_owned())).collect();
        if let Some(view) = &table.view {
            fields.push(("Base table", format!("{}.{}", view.namespace, view.table)));
            fields.push(("View columns", view.columns.join(", ")));
            fields.extend(view.row_filter.clone().map(|filter| ("View filter", filter)));
        }
        if !is_plain(table) {
            fields.extend(option_fields(&table.options));
        }
        let published = share.published_versions.get(&format!("{}.{}", schema.name, table.name));
        fields.extend(published.map(|version| ("Published version", version.to_string())));
        if table.version_offset > 0 {
            let numbers = format!("the table's + {}", table.version_offset);
            fields.push(("Recipients' version numbers", numbers));
        }
        if table.discovered {
            fields.push((
                "Discovered",
                if table.is_declared() { "yes, with options of its own" } else { "yes" }.to_owned(),
            ));
        }
        fields.extend(
            states.get(table.name.as_str()).into_iter().flat_map(|own| states::fields(own)),
        );
        entries.push((format!("{} [{kind}]", table.name), fields));
    }
    for volume in &schema.volumes {
        let fields = vec![("Bucket", volume.bucket.clone()), ("Location", volume.location.clone())];
        entries.push((format!("{} [Volume]", volume.name), fields));
    }
    entries
}

/// Whether a table has the default options. It is printed without them, as AIStor prints a table.
fn is_plain(table: &TableView) -> bool {
    let plain = TableOptionsView { history: Some(false), ..TableOptionsView::default() };
    table.options.without(&plain).is_empty()
}

fn option_fields(options: &TableOptionsView) -> Fields {
    let switch = |value: Option<bool>| value.map(|on| if on { "on" } else { "off" }.to_owned());
    let list = |values: &Option<Vec<String>>| values.as_ref().map(|values| values.join(", "));
    let fields = [
        ("History", switch(options.history)),
        ("Start version", options.start_version.map(|start| start.to_string())),
        ("By name", switch(options.by_name)),
        ("Exempt", switch(options.exempt)),
        ("Rewrite", options.rewrite.map(|mode| mode.name().to_owned())),
        ("Self-contained", switch(options.self_contained)),
        ("Columns", list(&options.columns)),
        ("Excluded columns", list(&options.exclude_columns)),
        ("May be absent", list(&options.absent_columns)),
        (
            "Masks",
            list(
                &options.masks.as_ref().map(|all| {
                    all.iter().map(|(column, mask)| format!("{column}={mask}")).collect()
                }),
            ),
        ),
        ("Row filter", options.row_filter.clone()),
        ("Partition filter", options.partition_filter.clone()),
        ("Allowed locations", list(&options.allowed_locations)),
        ("Directory access", switch(options.directory_access)),
        ("Delete protection", switch(options.delete_protection)),
        ("Maintenance", options.maintenance.as_ref().map(|interval| format!("every {interval}"))),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Each item with what stands before it, and before what belongs to it.
fn branches<T>(items: &[T]) -> impl Iterator<Item = (&'static str, &'static str, &T)> {
    let last = items.len().saturating_sub(1);
    items
        .iter()
        .enumerate()
        .map(move |(i, item)| if i == last { ("└─ ", "   ", item) } else { ("├─ ", "│  ", item) })
}

fn described(table: &TableView) -> (&str, Vec<(&'static str, &str)>) {
    match &table.source {
        TableRef::Delta { bucket, location } => {
            ("Delta", vec![("Bucket", bucket), ("Location", location)])
        }
        TableRef::Uniform { warehouse, namespace, table: name, leave_out_columns } => {
            let mut facts =
                vec![("Warehouse", warehouse.as_str()), ("Namespace", namespace), ("Table", name)];
            if *leave_out_columns {
                facts.push(("Columns", "only those that recipients can read"));
            }
            if let Some(delta) = &table.delta {
                facts.extend([("Bucket", delta.bucket.as_str()), ("Location", &delta.location)]);
                return ("Delta", facts);
            }
            (if table.view.is_some() { "View" } else { "UniForm" }, facts)
        }
        TableRef::Other(source_type) => (source_type.as_str(), Vec::new()),
    }
}

/// What the check of a table found, and its warnings.
pub(crate) fn check_lines(share: &ShareView, check: &TableCheckView) -> (String, Vec<Warning>) {
    let readers = readers(check);
    let format = if is_iceberg(share, &check.table) { "Iceberg table, shared as" } else { "Delta" };
    let line = format!("checked {}: {format} version {}, {readers}", check.table, check.version);
    let warnings = check.warnings.iter().map(|w| w.about(&check.table)).collect();
    (line, warnings)
}

/// Who can read a table, followed by a line for each reason why others can't.
fn readers(check: &TableCheckView) -> String {
    let (readers, others): (Vec<_>, Vec<_>) =
        check.clients.iter().partition(|c| c.readable == Some(true));
    let readers: Vec<&str> = readers.iter().map(|c| c.client.as_str()).collect();
    let mut text = match (readers.is_empty(), others.is_empty()) {
        (false, true) => "readable by all Delta Sharing clients".to_owned(),
        (true, _) => "no Delta Sharing client is known to read it".to_owned(),
        (false, false) => format!("readable by {}", readers.join(", ")),
    };
    if check.delta_clients && !check.parquet_clients {
        text.push_str(" (Spark: set responseFormat=delta)");
    }
    for same in others.chunk_by(|a, b| a.reason == b.reason) {
        let clients: Vec<&str> = same.iter().map(|c| c.client.as_str()).collect();
        let verdict = match same[0].readable {
            Some(_) => "not readable by",
            None => "may not be readable by",
        };
        let reason = same[0].reason.as_deref().unwrap_or_default();
        text = format!("{text}\n  {verdict} {}: {reason}", clients.join(", "));
    }
    text
}

/// Warnings about the names of discovered tables, which have no check of their own.
pub(crate) fn name_warnings(share: &ShareView) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for schema in &share.schemas {
        let tables = schema.tables.iter().filter(|table| table.discovered);
        for table in tables {
            let warning = name_warning(&[&share.name, &schema.name, &table.name]);
            let warning = warning.filter(|new| warnings.last() != Some(new));
            warnings.extend(warning);
        }
    }
    warnings
}

/// `name` is `SCHEMA.TABLE`; names are case-insensitive.
fn is_iceberg(share: &ShareView, name: &str) -> bool {
    share.schemas.iter().any(|schema| {
        schema.tables.iter().any(|table| {
            matches!(table.source, TableRef::Uniform { .. })
                && !table.is_delta()
                && format!("{}.{}", schema.name, table.name).to_lowercase() == name.to_lowercase()
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_diagnostics::Advice;

    fn table(name: &str, source: TableRef) -> TableView {
        TableView::new(name, source)
    }

    fn orders() -> TableView {
        let source = TableRef::Delta { bucket: "testdelta".into(), location: "tpch/orders".into() };
        table("orders", source)
    }

    fn customer() -> TableView {
        let source = TableRef::Uniform {
            warehouse: "testice".into(),
            namespace: "tpch".into(),
            table: "customer".into(),
            leave_out_columns: false,
        };
        table("customer", source)
    }

    fn schema(name: &str, tables: Vec<TableView>) -> SchemaView {
        SchemaView { name: name.into(), tables, ..SchemaView::default() }
    }

    fn share(description: &str, schemas: Vec<SchemaView>) -> ShareView {
        ShareView {
            id: "c74c939b-d17a-4b8d-9270-7600ad53a71c".into(),
            name: "test".into(),
            description: description.into(),
            schemas,
            created_at: "2026-01-25T23:52:59Z".into(),
            updated_at: "2026-01-25T23:53:57Z".into(),
            revision: 2,
            ..ShareView::default()
        }
    }

    #[test]
    fn info_as_in_the_guide() {
        let share = share("", vec![schema("tpch", vec![orders(), customer()])]);
        insta::assert_snapshot!(info_text(&share), @r"
        Share: test
        ID: c74c939b-d17a-4b8d-9270-7600ad53a71c
        Created: 2026-01-25T23:52:59Z
        Updated: 2026-01-25T23:53:57Z
        Schemas:
        └─ tpch (2 tables)
           ├─ orders [Delta]
           │  Bucket: testdelta
           │  Location: tpch/orders
           └─ customer [UniForm]
              Warehouse: testice
              Namespace: tpch
              Table: customer
        ");
    }

    #[test]
    fn info_with_several_schemas_and_a_description() {
        let schemas = vec![schema("HR", vec![orders()]), schema("empty", Vec::new())];
        insta::assert_snapshot!(info_text(&share("For analysts", schemas)), @r"
        Share: test
        ID: c74c939b-d17a-4b8d-9270-7600ad53a71c
        Description: For analysts
        Created: 2026-01-25T23:52:59Z
        Updated: 2026-01-25T23:53:57Z
        Schemas:
        ├─ HR (1 tables)
        │  └─ orders [Delta]
        │     Bucket: testdelta
        │     Location: tpch/orders
        └─ empty (0 tables)
        ");
        assert!(info_text(&share("", Vec::new())).ends_with("\nSchemas: none"));
    }

    #[test]
    fn a_table_that_was_removed() {
        let condition = serde_json::json!({ "state": "closed", "cause": "TableDropped", "message": "it is gone" });
        let state = serde_json::json!({ "schema": "tpch", "table": "customer", "state": "closed",
            "since": "2026-01-26T00:00:00Z", "conditions": [condition] });
        let mut share = share("", vec![schema("tpch", vec![orders(), customer()])]);
        share.table_states.push(serde_json::from_value(state).unwrap());
        let text = info_text(&share);
        let expected = "      State: closed since 2026-01-26T00:00:00Z\n      Removed: it is gone";
        assert!(text.ends_with(expected), "{text}");
    }

    #[test]
    fn checks() {
        let client = |name: &str, readable| lakeport_admin_api::ClientCheck {
            client: name.into(),
            reason: (readable != Some(true)).then(|| format!("{readable:?}")),
            readable,
        };
        let mut check = TableCheckView {
            table: "HR.employees".into(),
            version: 3,
            parquet_clients: true,
            delta_clients: true,
            clients: vec![client("Spark", Some(true)), client("Python", Some(true))],
            warnings: vec![Warning::new(Advice::SlowReads, "no checkpoint")],
        };
        let share = share("", vec![schema("HR", vec![customer()])]);
        let (line, warnings) = check_lines(&share, &check);
        assert_eq!(
            line,
            "checked HR.employees: Delta version 3, readable by all Delta Sharing clients"
        );
        assert_eq!(warnings, [Warning::new(Advice::SlowReads, "HR.employees: no checkpoint")]);
        check.clients.extend([
            client("A", Some(false)),
            client("B", Some(false)),
            client("C", None),
        ]);
        assert_eq!(
            readers(&check),
            "readable by Spark, Python\n  not readable by A, B: Some(false)\n  may not be readable by C: None"
        );
        check.parquet_clients = false;
        assert!(check_lines(&share, &check).0.contains("responseFormat=delta"));
        check.table = "hr.customer".into();
        let (line, _) = check_lines(&share, &check);
        assert!(line.starts_with("checked hr.customer: Iceberg table, shared as version 3,"));
    }
}
