//! What each item needs in the target, checked by the server's dry run; and making that change.

use super::connection::malformed;
use super::source::{Item, Kind, Source};
use lakeport_client::ClientError;
use lakeport_client::catalog::Catalog;
use lakeport_client::store::harmless;
use lakeport_diagnostics::{Advice, Warning};
use reqwest::Method;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::HashMap;

const COPY_FILES: &str = "copy the files into this store under the same bucket and keys, with `lakeport migrate minio` or `mc mirror`";

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    Create,
    Register,
    Update,
    Skip,
    Fail,
}

/// The state of a table or view in one catalog.
pub(crate) struct Pointer {
    pub(crate) file: String,
    pub(crate) location: String,
    /// Tables of format version 1 may have none.
    pub(crate) uuid: Option<String>,
    snapshot: Option<i64>,
}

impl Pointer {
    pub(crate) fn of(loaded: &Value, kind: Kind) -> Result<Self, ClientError> {
        let metadata = &loaded["metadata"];
        let paths = loaded["metadata-location"].as_str().zip(metadata["location"].as_str());
        let (file, location) =
            paths.ok_or_else(|| malformed("it names no metadata file or location"))?;
        let uuid = metadata[format!("{}-uuid", kind.noun())].as_str();
        Ok(Self {
            file: canonical(file),
            location: canonical(location),
            uuid: uuid.map(str::to_lowercase),
            snapshot: metadata["current-snapshot-id"].as_i64().filter(|id| *id != -1),
        })
    }

    pub(crate) fn has_other_uuid(&self, uuid: Option<&str>) -> bool {
        self.uuid.is_some() && self.uuid.as_deref() != uuid
    }
}

pub(crate) fn canonical(path: &str) -> String {
    let path = path.trim_end_matches('/');
    match path.split_once("://") {
        Some(("s3a" | "s3n", rest)) => format!("s3://{rest}"),
        _ => path.to_owned(),
    }
}

/// Whether the history of one loaded table or view includes the state of another.
fn descends(later: &Value, earlier: &Value) -> bool {
    fn log<'a>(loaded: &'a Value, name: &str) -> &'a [Value] {
        loaded["metadata"][name].as_array().map_or(&[], Vec::as_slice)
    }
    let file = earlier["metadata-location"].as_str().map(canonical);
    let version = log(earlier, "version-log").last();
    let mut files = log(later, "metadata-log").iter();
    let mut versions = log(later, "version-log").iter().rev().skip(1);
    files.any(|entry| entry["metadata-file"].as_str().map(canonical) == file)
        || versions.any(|entry| Some(entry) == version)
}

pub(crate) struct Step {
    pub(crate) item: Item,
    pub(crate) action: Action,
    /// In the source.
    pub(crate) pointer: Option<Pointer>,
    pub(crate) warnings: Vec<Warning>,
    pub(crate) error: Option<ClientError>,
    /// The body of the request that makes the change.
    request: Value,
}

impl Step {
    fn fail(&mut self, error: ClientError) {
        self.action = Action::Fail;
        self.error = Some(match error.code() {
            "NotFoundException" => error.with_remedy(COPY_FILES),
            _ => error,
        });
    }

    /// Records a refusal of this item. Other errors would hit every item, and end the command.
    fn record(&mut self, result: Result<(), ClientError>) -> Result<(), ClientError> {
        match result {
            Err(
                error @ ClientError::Refused {
                    status: 400 | 403 | 404 | 409 | 413 | 422 | 500, ..
                },
            ) => {
                self.fail(error);
                Ok(())
            }
            other => other,
        }
    }
}

fn conflict(message: &str, remedy: &str) -> ClientError {
    ClientError::refused(409, "Conflict", message).with_remedy(remedy)
}

pub(crate) struct Target {
    catalog: Catalog,
    warehouse: String,
    separator: String,
}

impl Target {
    pub(crate) async fn open(catalog: Catalog, warehouse: String) -> Result<Self, ClientError> {
        let separator = catalog.separator(&warehouse).await;
        let separator = separator.map_err(|error| match error.code() {
            "NoSuchWarehouseException" => error.with_remedy(
                "make the bucket with the tables' files a warehouse: `lakeport table warehouse create ALIAS/BUCKET --upgrade-existing`",
            ),
            _ => error,
        })?;
        Ok(Self { catalog, warehouse, separator })
    }

    fn holds(&self, path: &str) -> bool {
        format!("{}/", canonical(path)).starts_with(&format!("s3://{}/", self.warehouse))
    }

    pub(crate) async fn load(&self, item: &Item) -> Result<Option<Value>, ClientError> {
        let namespace = item.levels.join(&self.separator);
        let list = format!("{}s", item.kind.noun());
        let mut path = vec![self.warehouse.as_str(), "namespaces", &namespace];
        path.extend(item.name.iter().flat_map(|name| [list.as_str(), name]));
        match self.catalog.get(&path, item.load_query()).await {
            Err(error) if error.code().starts_with("NoSuch") => Ok(None),
            loaded => loaded.map(Some),
        }
    }

    /// The access key, secret key and session token that the catalog vends for a table, if it does.
    pub(crate) async fn vended_credentials(&self, item: &Item) -> Option<[String; 3]> {
        let namespace = item.levels.join(&self.separator);
        let name = item.name.as_deref()?;
        let path =
            [self.warehouse.as_str(), "namespaces", &namespace, "tables", name, "credentials"];
        let vended: Value = self.catalog.get(&path, &[]).await.ok()?;
        let get =
            |key: &str| vended["storage-credentials"][0]["config"][key].as_str().map(str::to_owned);
        Some([get("s3.access-key-id")?, get("s3.secret-access-key")?, get("s3.session-token")?])
    }

    async fn dry_run(
        &self,
        item: &Item,
        request: &Value,
        page: &str,
    ) -> Result<Value, ClientError> {
        let namespace = item.levels.join(&self.separator);
        let mut path = vec![self.warehouse.as_str(), "namespaces", &namespace];
        path.extend(register_route(item.kind));
        path.push("dry-run");
        let query = [("pageToken", page)];
        self.catalog.attempt(Method::POST, &path, &query, request).await.map_err(harmless)
    }

    /// Changes nothing.
    pub(crate) async fn plan(&self, source: &Source, item: Item) -> Result<Step, ClientError> {
        let mut step = Step {
            item,
            action: Action::Skip,
            pointer: None,
            warnings: Vec::new(),
            error: None,
            request: Value::Null,
        };
        let planned = match step.item.kind {
            _ if step.item.levels.iter().any(|level| level.contains(&self.separator)) => {
                Err(conflict(
                    "a level of the namespace contains this store's namespace separator",
                    "change the setting iceberg.namespace_separator",
                ))
            }
            Kind::Namespace => self.plan_namespace(source, &mut step).await,
            Kind::Table | Kind::View => self.plan_entry(source, &mut step).await,
        };
        step.record(planned)?;
        Ok(step)
    }

    /// An existing namespace gets the properties that it lacks, and keeps its own.
    async fn plan_namespace(&self, source: &Source, step: &mut Step) -> Result<(), ClientError> {
        let theirs = source.load(&step.item).await?;
        let ours = self.load(&step.item).await?;
        let mut properties = Map::new();
        for (name, value) in theirs["properties"].as_object().into_iter().flatten() {
            let own = ours.as_ref().and_then(|ours| ours["properties"].get(name));
            let problem = match (own, value.as_str()) {
                _ if own == Some(value) || value.is_null() => continue,
                (_, Some(path)) if name == "location" && !self.holds(path) => {
                    "is outside the warehouse"
                }
                (Some(_), _) => "has another value here",
                (None, _) => {
                    properties.insert(name.clone(), value.clone());
                    continue;
                }
            };
            let text = format!("the property '{name}' {problem}, and is not copied");
            step.warnings.push(Warning::new(Advice::TargetKept, text));
        }
        let creation = json!({ "namespace": step.item.levels, "properties": properties });
        (step.action, step.request) = match ours {
            None => (Action::Create, creation.clone()),
            Some(_) if properties.is_empty() => return Ok(()),
            Some(_) => (Action::Update, json!({ "updates": properties })),
        };
        self.dry_run(&step.item, &creation, "").await.map(drop)
    }

    async fn plan_entry(&self, source: &Source, step: &mut Step) -> Result<(), ClientError> {
        let kind = step.item.kind;
        let theirs = source.load(&step.item).await?;
        let pointer = &*step.pointer.insert(Pointer::of(&theirs, kind)?);
        if !self.holds(&pointer.file) {
            let message =
                format!("{} is not in the bucket of warehouse '{}'", pointer.file, self.warehouse);
            let remedy = "migrate it to the warehouse with its bucket's name, or rewrite its paths with Spark's rewrite_table_path";
            return Err(ClientError::refused(400, "OutsideWarehouse", &message).with_remedy(remedy));
        }
        step.request = json!({ "name": step.item.name, "metadata-location": pointer.file });
        step.action = match self.load(&step.item).await? {
            None => Action::Register,
            Some(ours) => {
                let own = Pointer::of(&ours, kind)?;
                if pointer.has_other_uuid(own.uuid.as_deref()) {
                    return Err(conflict(
                        "the name is taken here, by one with another UUID",
                        "rename one of them",
                    ));
                } else if own.file == pointer.file {
                    return Ok(());
                } else if descends(&ours, &theirs) {
                    step.warnings.push(Warning::new(
                        Advice::TargetKept,
                        "it is newer here than in the source",
                    ));
                    return Ok(());
                } else if kind == Kind::View || !descends(&theirs, &ours) {
                    let remedy = "to take the source's state, drop it here without --purge; to keep this one, leave it out";
                    return Err(conflict(
                        "it differs from the source, and an update could lose changes made here",
                        remedy,
                    ));
                }
                step.request["overwrite"] = true.into();
                step.request["expected-metadata-location"] = own.file.into();
                Action::Update
            }
        };
        step.warnings.extend(self.check_files(&step.item, &step.request, pointer).await?);
        Ok(())
    }

    /// Returns a warning about files outside the table's locations.
    async fn check_files(
        &self,
        item: &Item,
        request: &Value,
        pointer: &Pointer,
    ) -> Result<Option<Warning>, ClientError> {
        let mut page = String::new();
        let mut warning = None;
        loop {
            let found = self.dry_run(item, request, &page).await?;
            if pointer.has_other_uuid(found["uuid"].as_str())
                || found["current-snapshot-id"].as_i64() != pointer.snapshot
            {
                let message = format!(
                    "{} has another UUID or snapshot here than the source reports",
                    pointer.file
                );
                return Err(conflict(&message, COPY_FILES));
            }
            if let Some(file) = found["file-outside-locations"].as_str() {
                warning = Some(Warning::new(
                    Advice::LocationNeeded,
                    format!(
                        "it has files outside its location, such as {file}: vended credentials and shares need `lakeport table location add`"
                    ),
                ));
            }
            match found["next-page-token"].as_str() {
                Some(next) => next.clone_into(&mut page),
                None => return Ok(warning),
            }
        }
    }

    /// Registers a table, or moves it on from the metadata file `expected`.
    pub(crate) async fn register(
        &self,
        item: &Item,
        file: &str,
        expected: Option<&str>,
    ) -> Result<(), ClientError> {
        let path = [&self.warehouse, "namespaces", &item.levels.join(&self.separator), "register"];
        let mut request = json!({ "name": item.name, "metadata-location": file, "overwrite": expected.is_some() });
        if let Some(expected) = expected {
            request["expected-metadata-location"] = expected.into();
        }
        self.catalog.change(Method::POST, &path, &[], &request).await.map(drop)
    }

    pub(crate) async fn apply(&self, step: &mut Step) -> Result<(), ClientError> {
        let namespace = step.item.levels.join(&self.separator);
        let mut path = vec![self.warehouse.as_str(), "namespaces"];
        match step.action {
            Action::Skip | Action::Fail => return Ok(()),
            Action::Create => {}
            Action::Register | Action::Update => {
                path.extend([&namespace, register_route(step.item.kind).unwrap_or("properties")]);
            }
        }
        let done = self.catalog.change(Method::POST, &path, &[], &step.request).await;
        step.record(done.map(drop))
    }
}

fn register_route(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::Namespace => None,
        Kind::Table => Some("register"),
        Kind::View => Some("register-view"),
    }
}

/// The server checks each item alone. This finds those that can't both be registered.
pub(crate) fn refuse_overlaps(steps: &mut [Step]) {
    let mut pointers = Vec::new();
    for (at, step) in steps.iter().enumerate() {
        if matches!(step.action, Action::Register | Action::Update) {
            pointers.extend(step.pointer.as_ref().map(|pointer| (at, pointer)));
        }
    }
    // Outer folders first.
    pointers.sort_by_key(|(_, pointer)| pointer.location.len());
    let mut owners = HashMap::new();
    let mut pairs = Vec::new();
    for (at, Pointer { location, uuid, .. }) in pointers {
        let own = [Some(location.as_str()), uuid.as_deref()].into_iter().flatten();
        let outer = location.match_indices('/').map(|(end, _)| &location[..end]);
        if let Some(&other) = outer.chain(own.clone()).find_map(|claim| owners.get(claim)) {
            pairs.extend([(at, other), (other, at)]);
        }
        owners.extend(own.map(|claim| (claim, at)));
    }
    for (at, other) in pairs {
        let message = format!("it shares its folder or UUID with {}", steps[other].item);
        steps[at]
            .fail(conflict(&message, "rewrite one of them into a folder of its own in the source"));
    }
}
