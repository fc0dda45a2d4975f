//! Gives Delta tables their names in the catalog.

use crate::catalog::Catalog;
use crate::names::{Entry, Namespace};
use crate::outlook::plan_registration;
use crate::{ClientError, Context};
use lakeport_diagnostics::shell_word;
use lakeport_table_read::TableRef;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The most tables that the catalog takes in one request.
const BATCH: usize = 500;

/// A table and what its registration has done, or would do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Registration {
    pub name: String,
    pub location: String,
    #[serde(rename(serialize = "result"))]
    pub status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    uuid: Option<String>,
    /// Why it is skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The HTTP status of that refusal.
    #[serde(skip_serializing)]
    pub code: Option<u16>,
    /// The path of the entry that has the location already.
    #[serde(rename(deserialize = "registered-as", serialize = "registeredAs"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registered_as: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Registered,
    Unchanged,
    Skipped,
}

impl Registration {
    pub fn new(name: &str, location: String) -> Self {
        Self {
            name: name.to_owned(),
            location,
            status: Status::Registered,
            uuid: None,
            reason: None,
            code: None,
            registered_as: None,
        }
    }

    pub fn skipped(self, reason: String) -> Self {
        Self { status: Status::Skipped, reason: Some(reason), ..self }
    }

    pub fn refusal(&self) -> ClientError {
        let reason = self.reason.as_deref().unwrap_or_default();
        match self.code.unwrap_or(400) {
            403 => ClientError::refused(403, "ForbiddenException", reason),
            404 => ClientError::refused(404, "NotFoundException", reason).with_remedy(
                "check the location, or pass --prefix to register the tables below a folder",
            ),
            409 => ClientError::refused(409, "AlreadyExistsException", reason),
            status => ClientError::refused(status, "ValidationException", reason),
        }
    }
}

/// How the catalog is asked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    DryRun,
    Existing,
    /// The tables are about to be written.
    New,
}

/// Sends the tables that are still to be registered, in batches, and replaces each by its result.
pub async fn send(
    catalog: &Catalog,
    namespace: &Namespace,
    tables: &mut [Registration],
    mode: Mode,
) -> Result<(), ClientError> {
    let joined = catalog.joined(&namespace.warehouse, &namespace.levels).await?;
    let mut path = vec![namespace.warehouse.as_str(), "namespaces", &joined, "register-delta"];
    path.extend((mode == Mode::DryRun).then_some("dry-run"));
    let mut open: Vec<_> =
        tables.iter_mut().filter(|one| one.status == Status::Registered).collect();
    for batch in open.chunks_mut(BATCH) {
        let wanted = batch.iter().map(
            |one| json!({"name": one.name, "location": one.location, "new": mode == Mode::New}),
        );
        let body = json!({"tables": wanted.collect::<Vec<_>>()});
        let answer = catalog.change(Method::POST, &path, &[], &body).await?;
        let results = Vec::<Registration>::deserialize(&answer["tables"]).ok();
        let results = results.filter(|results| results.len() == batch.len());
        let results =
            results.ok_or_else(|| catalog.store().foreign(200, answer.to_string().as_bytes()))?;
        for (table, result) in batch.iter_mut().zip(results) {
            **table = result;
        }
    }
    Ok(())
}

/// Checks the tables, registers them unless it is a dry run, and says who gains access. Returns whether any is new.
pub async fn register(
    namespace: &Namespace,
    tables: &mut [Registration],
    is_dry: bool,
    context: &Context,
) -> Result<bool, ClientError> {
    let catalog = context.catalog(&namespace.alias)?;
    let checked = send(&catalog, namespace, tables, Mode::DryRun).await;
    checked.map_err(|error| match error.code() {
        "NoSuchNamespaceException" => {
            let Namespace { alias, warehouse, .. } = namespace;
            let path = shell_word(&format!("{alias}/{warehouse}/{}", namespace.rendered()));
            error.with_remedy(&format!("run `lakeport table namespace create {path}`"))
        }
        "NoSuchEndpointException" => {
            error.with_remedy("upgrade the store to register Delta tables")
        }
        _ => error,
    })?;
    let accepted = tables.iter().filter(|one| one.status == Status::Registered).map(|one| {
        (one.location.clone(), Entry { namespace: namespace.clone(), name: one.name.clone() })
    });
    let accepted: Vec<_> = accepted.collect();
    if accepted.is_empty() {
        return Ok(false);
    }
    let plan = Box::pin(plan_registration(&accepted, context)).await?;
    if !is_dry {
        send(&catalog, namespace, tables, Mode::Existing).await?;
    }
    plan.report(context);
    Ok(true)
}

pub fn url_of(folder: &TableRef) -> String {
    format!("s3://{}/{}", folder.bucket, folder.prefix).trim_end_matches('/').to_owned()
}

/// The name of the table at a path below the prefix: its folders, joined by underscores.
pub fn name_of(root: &TableRef, path: &str) -> String {
    match path.trim_end_matches('/') {
        "" if root.prefix.is_empty() => root.bucket.clone(),
        "" => root.prefix.rsplit('/').next().unwrap_or_default().to_owned(),
        path => path.replace('/', "_"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_from_folders() {
        let root = TableRef::new("b", "raw/sales");
        let names = ["", "orders/", "eu/orders/"].map(|path| name_of(&root, path));
        assert_eq!(names, ["sales", "orders", "eu_orders"]);
    }
}
