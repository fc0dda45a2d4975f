//! The namespace routes. Namespaces can be nested, and hold tables, views and properties.

use crate::api::Warehouse;
use crate::body::Body;
use crate::change::{answered, decide};
use crate::error::{Error, Kind};
use crate::location::Location;
use crate::names::{check_new, no_such_namespace};
use crate::page::Page;
use crate::request::CatalogRequest;
use crate::rights::On;
use crate::tables::answer::{empty, json};
use axum::response::Response;
use http::StatusCode;
use lakeport_iam::Action as A;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::command::Kind as Command;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{
    CreateNamespace, NamespaceRow, Property, RemoveNamespace, UpdateNamespace,
};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json as object};
use std::collections::BTreeSet;

/// The property that tells clients where to put new tables.
const LOCATION: &str = "location";

/// `GET /namespaces`
pub(crate) async fn list_namespaces(req: CatalogRequest) -> Result<Response, Error> {
    let view = req.api.view().await?;
    let warehouse = req.warehouse(&view).await?;
    let parent = match req.query("parent").filter(|p| !p.is_empty()) {
        Some(joined) => parent_of(&req, &view, &warehouse, joined)?,
        None => Vec::new(),
    };
    let on = On::Namespace(warehouse.name(), &parent);
    req.may_discover(req.action, on).await?;
    let usable = req.usable(&view, &warehouse)?;
    if !parent.is_empty() && view.namespace(warehouse.id, &parent)?.is_none() {
        return Err(no_such_namespace(&parent));
    }
    let scope = format!("namespaces of {} {parent:?}", warehouse.id);
    let page = Page::parse(req.query("pageToken"), req.query("pageSize"), scope)?;
    page.answer(
        "namespaces",
        Box::new(move |after, n_max| {
            let rows = usable.namespaces(&parent, after, n_max)?;
            let named = rows.into_iter().map(|row| {
                let name = row.levels.last().cloned().unwrap_or_default();
                (name, Value::from(row.levels))
            });
            Ok(named.collect())
        }),
    )
}

/// Parses the `parent` parameter. PyIceberg escapes each level and then the whole value, so a space
/// arrives as `%2520`. If the namespace does not exist as given, it is decoded once more.
fn parent_of(
    req: &CatalogRequest,
    view: &ControlView,
    warehouse: &Warehouse,
    joined: &str,
) -> Result<Vec<String>, Error> {
    let separator = req.api.separator(view)?;
    let levels = crate::names::levels(joined, separator)?;
    if !joined.contains('%') || view.namespace(warehouse.id, &levels)?.is_some() {
        return Ok(levels);
    }
    let decode = |level: &String| percent_decode_str(level).decode_utf8_lossy().into_owned();
    let decoded: Vec<String> = levels.iter().map(decode).collect();
    let is_there = view.namespace(warehouse.id, &decoded)?.is_some();
    Ok(if is_there { decoded } else { levels })
}

/// `GET /namespaces/{namespace}`
///
/// A default `location` is added if none is set, because Trino derives the locations of new tables
/// from it. Without one it creates a table before it writes the rows, so a failed query leaves an
/// empty table, and versions before 483 then refuse to write.
pub(crate) async fn load_namespace(req: CatalogRequest) -> Result<Response, Error> {
    let (warehouse, row) = find(&req).await?;
    let folder = warehouse.folder(&row.levels)?;
    let mut namespace = namespace_json(row);
    let properties = &mut namespace["properties"];
    if properties.get(LOCATION).is_none() && can_write_before_create(&req, &folder).await? {
        properties[LOCATION] = folder.url().into();
    }
    Ok(json(&namespace))
}

/// Whether the caller can write a table's files before the table exists, with vended credentials or
/// with their own permissions. Other callers get access only through an existing table.
async fn can_write_before_create(req: &CatalogRequest, folder: &Location) -> Result<bool, Error> {
    if req.api.gateway.may_vend(&req.caller.context()) {
        return Ok(true);
    }
    match req.authorize_files(folder).await {
        Ok(()) => Ok(true),
        Err(error) if error.kind == Kind::Forbidden => Ok(false),
        Err(error) => Err(error),
    }
}

/// `HEAD /namespaces/{namespace}`
pub(crate) async fn namespace_exists(req: CatalogRequest) -> Result<Response, Error> {
    find(&req).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

async fn find(req: &CatalogRequest) -> Result<(Warehouse, NamespaceRow), Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let on = On::Namespace(warehouse.name(), &levels);
    req.may_discover(req.action, on).await?;
    let row = view.namespace(warehouse.id, &levels)?;
    let row = row.ok_or_else(|| no_such_namespace(&levels))?;
    Ok((warehouse, row))
}

fn namespace_json(row: NamespaceRow) -> Value {
    let properties = row.properties.into_iter();
    let properties = properties.map(|p| (p.name, Value::from(p.value)));
    let properties: serde_json::Map<_, _> = properties.collect();
    object!({"namespace": row.levels, "properties": properties})
}

/// `POST /namespaces`
pub(crate) async fn create_namespace(req: CatalogRequest) -> Result<Response, Error> {
    let view = req.api.view().await?;
    let warehouse = req.warehouse(&view).await?;
    let body = req.parsed(Body::parse).await?;
    let levels = body.texts("namespace")?;
    let row = req.create_namespace(&view, &warehouse, levels, body.properties("properties")?);
    Ok(json(&namespace_json(row.await?)))
}

impl CatalogRequest {
    /// Authorises and creates a namespace. `properties` must be sorted by name.
    pub async fn create_namespace(
        &self,
        view: &ControlView,
        warehouse: &Warehouse,
        levels: Vec<String>,
        properties: Vec<Property>,
    ) -> Result<NamespaceRow, Error> {
        check_new(levels.iter().map(String::as_str))?;
        self.may(A::CreateNamespace, On::Namespace(warehouse.name(), &levels)).await?;
        let principal = self.principal();
        if let Some(Outcome::Namespace(row)) =
            answered(view, warehouse.id, &principal, self.once.as_ref())?
        {
            return Ok(row);
        }
        let command = Command::CreateNamespace(CreateNamespace {
            created_revision: None,
            warehouse_id: warehouse.row.warehouse_id.clone(),
            levels,
            properties,
            once: self.once.map(|once| once.to_command(&principal)),
        });
        match decide(&self.api, command).await? {
            Outcome::Namespace(row) => Ok(row),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// Authorises and drops a namespace, which must be empty.
    pub async fn drop_namespace(
        &self,
        view: &ControlView,
        warehouse: &Warehouse,
        levels: Vec<String>,
    ) -> Result<(), Error> {
        self.may(A::DeleteNamespace, On::Namespace(warehouse.name(), &levels)).await?;
        let principal = self.principal();
        if answered(view, warehouse.id, &principal, self.once.as_ref())?.is_none() {
            let command = Command::RemoveNamespace(RemoveNamespace {
                warehouse_id: warehouse.row.warehouse_id.clone(),
                levels,
                once: self.once.map(|once| once.to_command(&principal)),
            });
            decide(&self.api, command).await?;
        }
        Ok(())
    }
}

/// `POST /namespaces/{namespace}/properties`
pub(crate) async fn update_properties(req: CatalogRequest) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let on = On::Namespace(warehouse.name(), &levels);
    req.may(req.action, on).await?;
    let body = req.parsed(Body::parse).await?;
    let set = body.properties("updates")?;
    let unset = body.texts("removals")?;
    let unset: BTreeSet<String> = unset.into_iter().collect();
    if let Some(both) = set.iter().find(|p| unset.contains(&p.name)) {
        let message =
            format!("Invalid simultaneous update and removal of property {:?}", both.name);
        return Err(Error::new(Kind::Contradiction, message));
    }
    let before = view.namespace(warehouse.id, &levels)?;
    let before = before.ok_or_else(|| no_such_namespace(&levels))?;
    let answer = summary(&before.properties, &set, &unset);
    let principal = req.principal();
    if answered(&view, warehouse.id, &principal, req.once.as_ref())?.is_some() {
        return Ok(json(&answer));
    }
    let command = Command::UpdateNamespace(UpdateNamespace {
        warehouse_id: warehouse.row.warehouse_id,
        levels,
        set,
        unset: unset.into_iter().collect(),
        once: req.once.map(|once| once.to_command(&principal)),
    });
    match decide(&req.api, command).await? {
        Outcome::Namespace(_) => Ok(json(&answer)),
        other => Err(Error::unexpected(&other)),
    }
}

/// Builds the response that lists the updated, removed and missing properties.
fn summary(before: &[Property], set: &[Property], unset: &BTreeSet<String>) -> Value {
    let is_there = |name: &&String| before.iter().any(|p| p.name == **name);
    let (removed, missing): (Vec<&String>, Vec<&String>) = unset.iter().partition(is_there);
    let updated: Vec<&String> = set.iter().map(|p| &p.name).collect();
    object!({"updated": updated, "removed": removed, "missing": missing})
}

/// `DELETE /namespaces/{namespace}`
pub(crate) async fn drop_namespace(req: CatalogRequest) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    req.drop_namespace(&view, &warehouse, levels).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_lists_updated_removed_and_missing() {
        let property = |name: &str| Property { name: name.into(), value: "x".into() };
        let before = [property("a"), property("b")];
        let unset = ["b".to_owned(), "c".to_owned()].into();
        let expected = object!({"updated": ["a"], "removed": ["b"], "missing": ["c"]});
        assert_eq!(summary(&before, &[property("a")], &unset), expected);
    }
}
