//! A table by its path: `ALIAS/WAREHOUSE/NAMESPACE/TABLE`, or for Delta `ALIAS/BUCKET/PATH` and `s3://BUCKET/PATH`.
//!
//! A path that fits both means the table of the catalog.

use crate::alias_file::AliasFile;
use crate::catalog::{Place, parse_entry};
use crate::target::check_word;
use crate::{ClientError, Context};
use lakeport_admin_api::{TableRef, TableView};

pub(crate) const SCHEME: &str = "s3://";
const FORM: &str = "ALIAS/WAREHOUSE/NAMESPACE/TABLE, ALIAS/BUCKET/PATH or s3://BUCKET/PATH";

/// Puts an alias in place of `s3://`: the one in `LAKEPORT_ALIAS`, or the only one.
pub(crate) fn with_alias(word: &str) -> Result<String, ClientError> {
    let Some(path) = word.strip_prefix(SCHEME) else {
        return Ok(word.to_owned());
    };
    let mut known = AliasFile::of_this_user()?.read()?.into_keys();
    let only = known.next().filter(|_| known.len() == 0);
    let alias = std::env::var("LAKEPORT_ALIAS")
        .ok()
        .filter(|name| !name.is_empty())
        .or(only);
    alias.map(|alias| format!("{alias}/{path}")).ok_or_else(|| {
        ClientError::usage(
            format!("'{word}' does not say which store it is in"),
            format!("write ALIAS/{path}, or set LAKEPORT_ALIAS"),
        )
    })
}

/// The alias, and the Delta table that would be at a path.
pub(crate) fn delta_at(word: &str) -> Result<(String, TableView), ClientError> {
    let path = with_alias(word)?;
    let parts: Vec<&str> = path.trim_end_matches('/').split('/').collect();
    let [alias, bucket, folders @ ..] = &parts[..] else {
        return Err(ClientError::wrong_form(
            format!("'{word}' is not the path of a table"),
            FORM,
        ));
    };
    parts
        .iter()
        .try_for_each(|part| check_word("bucket or folder", part))?;
    let source = TableRef::Delta {
        bucket: (*bucket).to_owned(),
        location: folders.join("/"),
    };
    Ok((
        (*alias).to_owned(),
        TableView::new(folders.last().unwrap_or(bucket), source),
    ))
}

/// Whether an error of the catalog, or of reading a name for it, leaves it open that the path is a Delta table's.
pub(crate) fn is_not_in_catalog(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Usage { .. }
            | ClientError::Refused {
                status: 400 | 404,
                ..
            }
    )
}

/// The alias and the table. Only the catalog is asked, so a Delta table may not exist.
pub(crate) async fn resolve(
    word: &str,
    context: &Context,
) -> Result<(String, TableView), ClientError> {
    let in_catalog = async {
        let entry = parse_entry(&[word.to_owned()], FORM)?;
        let catalog = context.catalog(&entry.namespace.alias)?;
        let place = Place::of(&catalog, &entry, "tables").await?;
        catalog.get(&place.path(), &[("snapshots", "refs")]).await?;
        let source = TableRef::Uniform {
            namespace: entry.namespace.rendered(),
            warehouse: entry.namespace.warehouse,
            table: entry.name.clone(),
            leave_out_columns: false,
        };
        Ok((
            entry.namespace.alias,
            TableView::new(entry.name.as_str(), source),
        ))
    };
    match in_catalog.await {
        Err(error) if is_not_in_catalog(&error) => delta_at(word),
        Err(error @ ClientError::Refused { status: 403, .. }) => Err(error
            .with_remedy("ask for s3tables:GetTable; for a Delta table, write s3://BUCKET/PATH")),
        found => found,
    }
}

/// Turns a path into a TABLE-SPEC for a share of this alias. A spec has a colon before any slash, and stays as it is.
pub(crate) async fn to_spec(
    word: &str,
    alias: &str,
    context: &Context,
) -> Result<String, ClientError> {
    let (_, table) = match (word.strip_prefix(SCHEME), word.split_once('/')) {
        (Some(path), _) => delta_at(&format!("{alias}/{path}"))?,
        (_, Some((own, _))) if own == alias => resolve(word, context).await?,
        (_, Some(_)) if !word.contains(':') => {
            return Err(ClientError::usage(
                format!("'{word}' is not in the store of the share"),
                format!("begin its path with {alias}/ or {SCHEME}"),
            ));
        }
        _ => return Ok(word.to_owned()),
    };
    let name = table.name;
    match table.source {
        TableRef::Delta { bucket, location }
            if name != "*" && !(name.contains(':') || bucket.contains(':')) =>
        {
            Ok(format!("{name}:delta:{bucket}:{location}"))
        }
        TableRef::Uniform {
            warehouse,
            namespace,
            ..
        } if !word.contains(':') => Ok(format!("{name}:iceberg:{warehouse}:{namespace}:{name}")),
        _ => Err(ClientError::usage(
            format!("'{word}' can't be shared under its own name"),
            "write a TABLE-SPEC; --help shows its forms",
        )),
    }
}
