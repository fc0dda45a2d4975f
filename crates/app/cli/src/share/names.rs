//! Finds the name that a table has in a share.

use crate::table_path::{SCHEME, resolve_in};
use crate::target::ShareName;
use crate::{ClientError, Context};
use lakeport_admin_api::{self as api, TableRef};

/// Replaces each table path and dotted name in these comma-separated lists by its `SCHEMA/TABLE`.
pub(crate) async fn replace_paths(
    lists: &mut [String],
    share: &ShareName,
    context: &Context,
) -> Result<(), ClientError> {
    for list in lists {
        let mut names = Vec::new();
        for item in list.split(',') {
            let path = item.trim();
            let below_alias = path.strip_prefix(&format!("{}/", share.alias));
            names.push(
                if path.starts_with(SCHEME) || below_alias.is_some_and(|rest| rest.contains('/')) {
                    name_of(path, share, context).await?
                } else {
                    with_slash(item, &share.share)
                },
            );
        }
        *list = names.join(",");
    }
    Ok(())
}

/// `SCHEMA/TABLE` for `SCHEMA.TABLE`, which messages print, or for the `SHARE.SCHEMA.TABLE` of clients. Only the name
/// of a share can have dots.
pub(crate) fn with_slash(name: &str, share: &str) -> String {
    let parts: Vec<&str> = name.trim().rsplitn(3, '.').collect();
    match parts[..] {
        _ if name.contains('/') => name.to_owned(),
        [table, schema] => format!("{schema}/{table}"),
        [table, schema, own] if own.eq_ignore_ascii_case(share) => format!("{schema}/{table}"),
        _ => name.to_owned(),
    }
}

async fn name_of(path: &str, name: &ShareName, context: &Context) -> Result<String, ClientError> {
    let wanted = location_of(&resolve_in(&name.alias, path, context).await?.source);
    let share = context.api(&name.alias)?.get(&api::GET_SHARE, [&name.share]).await?;
    let mut found = Vec::new();
    for schema in &share.schemas {
        let tables = schema.tables.iter().filter(|table| {
            let source = if table.is_delta() { &table.base_table() } else { &table.source };
            location_of(source) == wanted
        });
        found.extend(tables.map(|table| format!("{}/{}", schema.name, table.name)));
    }
    match &found[..] {
        [only] => Ok(only.clone()),
        [] => Err(ClientError::refused(
            404,
            "NoSuchTable",
            &format!("share '{}' does not have '{path}'", name.share),
        )
        .with_remedy(&format!(
            "write SCHEMA/TABLE, as `lakeport share info {}/{}` lists it",
            name.alias,
            lakeport_diagnostics::shell_word(&name.share)
        ))),
        _ => Err(ClientError::usage(
            format!("'{path}' is in the share more than once"),
            format!("write {}", found.join(" or ")),
        )),
    }
}

/// `s3://BUCKET/PATH` or `WAREHOUSE/NAMESPACE/TABLE`, as the audit log names a source.
pub(crate) fn location_of(source: &TableRef) -> String {
    match source {
        TableRef::Delta { bucket, location } => {
            format!("{SCHEME}{bucket}/{}", location.trim_matches('/'))
        }
        TableRef::Uniform { warehouse, namespace, table, .. } => {
            format!("{warehouse}/{namespace}/{table}")
        }
        TableRef::Other(_) => String::new(),
    }
}
