//! `share update --reattach`: shares what is now in the place of a shared table, with that table's restrictions.
//!
//! They are read when the command runs, so a printed command also keeps those that were set after it was printed.

use crate::ClientError;
use lakeport_admin_api::{
    ShareChange, ShareView, SourceChange, SourceView, StartVersion, TableChange, TableOptionsView,
    TableView, VolumeChange,
};

/// Extends a change so that it removes `SCHEMA/NAME` and adds it again. The `given` options take precedence.
pub(super) fn reattach(
    share: &ShareView,
    path: &str,
    given: &TableOptionsView,
    change: &mut ShareChange,
) -> Result<(), ClientError> {
    let missing = || {
        let message = format!("share '{}' does not have '{path}'", share.name);
        ClientError::refused(404, "NoSuchTable", &message)
            .with_remedy("write SCHEMA/TABLE, as `lakeport share info ALIAS/SHARE` lists it")
    };
    let same = |a: &str, b: &str| a.to_lowercase() == b.to_lowercase();
    let (schema, name) = path.split_once('/').ok_or_else(missing)?;
    let found = share.schemas.iter().find(|one| same(&one.name, schema)).ok_or_else(missing)?;
    let schema = found.name.clone();
    if let Some(source) = found.source.as_ref().filter(|_| name == "*") {
        let source = SourceView {
            options: given.or(found.source_own_options.as_ref().unwrap_or(&source.options)),
            ..source.clone()
        };
        change.remove_sources.push(schema.clone());
        change.add_sources.push(SourceChange { schema, source });
    } else if let Some(old) = found.tables.iter().find(|table| same(&table.name, name)) {
        // The number of a version means nothing in another table.
        let start_version = old.options.start_version.map(|_| StartVersion::Current);
        let options = given.or(&TableOptionsView { start_version, ..old.without_rule().clone() });
        let table = TableView { options, ..TableView::new(&old.name, old.source.clone()) };
        change.remove.push(path.to_owned());
        change.add.push(TableChange { schema, table });
    } else {
        let old = found.volumes.iter().find(|volume| same(&volume.name, name));
        let old = old.ok_or_else(missing)?.clone();
        if !given.is_empty() {
            return Err(super::options_without_table());
        }
        let name = old.name;
        let bucket = old.bucket;
        let location = old.location;
        change.remove.push(path.to_owned());
        change.add_volumes.push(VolumeChange { schema, name, bucket, location });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_admin_api::{SchemaView, TableRef};
    use serde_json::{from_value, json};

    #[test]
    fn every_restriction_is_kept() {
        let mut options = json!({
            "history": true, "startVersion": 7, "columns": ["a,b", "c"], "masks": {"c": "hash"},
            "excludeColumns": ["d"], "rowFilter": "e = 1", "partitionFilter": "f = 2", "rewrite": true,
        });
        let source = TableRef::Delta { bucket: "b".into(), location: "t".into() };
        let table = TableView::new("t", source);
        let tables = vec![TableView { options: from_value(options.clone()).unwrap(), ..table }];
        let schemas = vec![SchemaView { name: "s".into(), tables, ..SchemaView::default() }];
        let share = ShareView { schemas, ..ShareView::default() };
        let given = from_value(json!({"masks": {"a,b": "null"}})).unwrap();
        let mut change = ShareChange::default();
        reattach(&share, "S/T", &given, &mut change).unwrap();
        (options["startVersion"], options["masks"]["a,b"]) = (json!("current"), json!("null"));
        assert_eq!(json!(change.add[0].table.options), options);
        assert!(reattach(&share, "s/*", &given, &mut change).is_err());
    }
}
