//! What each item needs in the target, checked by the server's dry run; and making that change.

use super::pointer::{Pointer, canonical, original_of};
use super::source::{Item, Kind};
use super::target::{COPY_FILES, Target};
use lakeport_client::ClientError;
use lakeport_client::store::harmless;
use lakeport_diagnostics::{Advice, Warning};
use reqwest::Method;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::HashMap;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    Create,
    Register,
    Update,
    Skip,
    Fail,
}

/// Whether the history of one loaded table or view includes the state of another.
fn descends(later: &Value, earlier: &Value) -> bool {
    fn log<'a>(loaded: &'a Value, name: &str) -> &'a [Value] {
        loaded["metadata"][name].as_array().map_or(&[], Vec::as_slice)
    }
    let file = earlier["metadata-location"].as_str().map(|file| canonical(original_of(file)));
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

impl Target {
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

    /// Compares an item with what the source has `loaded` for it. Changes nothing.
    pub(crate) async fn plan(
        &self,
        item: Item,
        loaded: Result<Value, ClientError>,
    ) -> Result<Step, ClientError> {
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
            Kind::Namespace => self.plan_namespace(loaded, &mut step).await,
            Kind::Table | Kind::View => self.plan_entry(loaded, &mut step).await,
        };
        step.record(planned)?;
        Ok(step)
    }

    /// An existing namespace gets the properties that it lacks, and keeps its own.
    async fn plan_namespace(
        &self,
        loaded: Result<Value, ClientError>,
        step: &mut Step,
    ) -> Result<(), ClientError> {
        let theirs = match loaded {
            // Rights on a table need not include those on its namespace.
            Err(error @ ClientError::Refused { status: 403, .. }) => {
                let text = format!("its properties are not copied: {error}");
                step.warnings.push(Warning::new(Advice::PartialResult, text));
                Value::Null
            }
            loaded => loaded?,
        };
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

    async fn plan_entry(
        &self,
        loaded: Result<Value, ClientError>,
        step: &mut Step,
    ) -> Result<(), ClientError> {
        let kind = step.item.kind;
        let theirs = loaded?;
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
                } else if own.stands_for(&pointer.file) {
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
