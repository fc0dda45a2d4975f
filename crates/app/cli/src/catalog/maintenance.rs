//! `lakeport table maintenance`: what a store does by itself to keep tables small and fast.
//!
//! A warehouse says it for its tables, and a table for itself. What neither says holds as the server has it.

pub(crate) use super::maintenance_args::MaintenanceArgs;

use super::maintenance_args::{LookArgs, SetArgs, UpdateArgs, Verb};
use super::maintenance_run::run_now;
use super::maintenance_status::status;
use super::names::parse_warehouse;
use super::{Catalog, EntryRoute};
use crate::admin::text;
use crate::table_path::{catalog_table, explain_unregistered};
use crate::{ClientError, Context};
use reqwest::Method;
use serde_json::{Map, Value, json};

const EITHER: &str = "ALIAS/WAREHOUSE or ALIAS/WAREHOUSE/NAMESPACE/TABLE";

pub(crate) async fn run(args: MaintenanceArgs, context: &Context) -> Result<(), ClientError> {
    let words = args.verb.words().to_vec();
    match (Box::pin(run_verb(args.verb, context)).await, &words[..]) {
        (Err(error), [path]) => Err(explain_unregistered(error, path, context).await),
        (result, _) => result,
    }
}

async fn run_verb(verb: Verb, context: &Context) -> Result<(), ClientError> {
    match verb {
        Verb::Info(args) => info(&args, context).await,
        Verb::Set(SetArgs { of, numbers }) => {
            let job = of.job.name();
            let subject = Subject::of(&of.words, context).await?;
            subject.set(job, numbers.given(), context).await
        }
        Verb::Update(args) => update(&args, context).await,
        Verb::Remove(of) => {
            let job = of.job.name();
            let subject = Subject::of(&of.words, context).await?;
            subject.change(Method::DELETE, job, &Value::Null).await?;
            let object = json!({ "type": job, "of": subject.level });
            let text = format!("{}: {job} settings removed.", subject.label);
            context.out.done("MaintenanceRemoved", &object, &text)
        }
        Verb::Status(args) => status(&args, context).await,
        Verb::Run(args) => run_now(&args, context).await,
    }
}

/// A warehouse or a table.
pub(super) struct Subject {
    pub(super) catalog: Catalog,
    /// For people, at the beginning of a sentence.
    pub(super) label: String,
    /// The name by which responses refer to the level that set a value.
    level: &'static str,
    path: Vec<String>,
}

impl Subject {
    async fn of(words: &[String], context: &Context) -> Result<Self, ClientError> {
        let Ok((alias, warehouse)) = parse_warehouse(words, EITHER) else {
            return Self::table(words, EITHER, context).await;
        };
        let path = ["warehouses", &warehouse, "maintenance"];
        Ok(Self {
            catalog: context.catalog(&alias)?,
            label: format!("Warehouse '{warehouse}'"),
            level: "warehouse",
            path: path.map(str::to_owned).to_vec(),
        })
    }

    pub(super) async fn table(
        words: &[String],
        form: &str,
        context: &Context,
    ) -> Result<Self, ClientError> {
        let table = catalog_table(words, form, context).await?;
        let (catalog, route) = EntryRoute::open(&table, "tables", context).await?;
        let mut path = vec!["warehouses".to_owned()];
        path.extend(route.path().map(str::to_owned));
        path.push("maintenance".to_owned());
        Ok(Self { catalog, label: format!("Table '{}'", table.rendered()), level: "table", path })
    }

    /// The path of its maintenance, or of what stands below.
    pub(super) fn path<'a>(&'a self, below: &[&'a str]) -> Vec<&'a str> {
        let path = self.path.iter().map(String::as_str);
        path.chain(below.iter().copied()).collect()
    }

    /// How far a job is, and what came of its last run.
    pub(super) async fn status_of(&self, job: &str) -> Result<Value, ClientError> {
        let answer = self.catalog.get(&self.path(&[job, "status"]), &[]).await?;
        Ok(answer["status"][job].clone())
    }

    /// Its effective settings, and the level that set them.
    async fn configuration(&self) -> Result<Value, ClientError> {
        let answer = self.catalog.get(&self.path(&[]), &[]).await?;
        Ok(answer["configuration"].clone())
    }

    async fn change(&self, method: Method, job: &str, body: &Value) -> Result<(), ClientError> {
        let path = self.path(&[job]);
        match self.level {
            "table" => self.catalog.change(method, &path, &[], body).await?,
            _ => self.catalog.attempt(method, &path, &[], body).await?,
        };
        Ok(())
    }

    /// Has it say of a job that it is done, by these numbers and no others of its own.
    async fn set(
        &self,
        job: &str,
        numbers: Map<String, Value>,
        context: &Context,
    ) -> Result<(), ClientError> {
        let config = json!({ "status": "enabled", "settings": { job: numbers } });
        self.change(Method::PUT, job, &json!({ "value": config })).await?;
        let text = format!("{} has {job} enabled.", self.label);
        self.tell(job, &config, &text, context)
    }

    /// Says what it has been told.
    fn tell(
        &self,
        job: &str,
        config: &Value,
        text: &str,
        context: &Context,
    ) -> Result<(), ClientError> {
        let object = json!({
            "type": job,
            "of": self.level,
            "jobStatus": config["status"],
            "settings": config["settings"][job],
        });
        context.out.done("MaintenanceSet", &object, text)
    }
}

/// Says what is named, and nothing of the rest: that goes on to hold as it did.
async fn update(args: &UpdateArgs, context: &Context) -> Result<(), ClientError> {
    let job = args.of.job.name();
    let status = args.status.as_deref();
    let numbers = args.numbers.given();
    if numbers.is_empty() && status.is_none() {
        let remedy = "pass --status, or a setting such as --interval";
        return Err(ClientError::usage("nothing to change", remedy));
    }
    let subject = Subject::of(&args.of.words, context).await?;
    let changes = changes(status, &numbers);
    let mut config = json!({ "settings": { job: numbers } });
    if let Some(status) = status {
        config["status"] = status.into();
    }
    let body = json!({ "value": config });
    subject.change(Method::PATCH, job, &body).await?;
    let text = format!("{}: {job} updated: {changes}.", subject.label);
    subject.tell(job, &config, &text, context)
}

fn changes(status: Option<&str>, numbers: &Map<String, Value>) -> String {
    let numbers = numbers.iter().map(|(name, number)| format!("{name} {number}"));
    let status = status.map(str::to_owned).into_iter();
    status.chain(numbers).collect::<Vec<_>>().join(", ")
}

async fn info(args: &LookArgs, context: &Context) -> Result<(), ClientError> {
    let jobs = args.jobs();
    let subject = Subject::of(&args.words, context).await?;
    let configuration = subject.configuration().await?;
    // A Delta table has only compaction.
    let jobs = jobs.into_iter().filter(|job| !configuration[*job].is_null());
    let rows: Vec<Value> = jobs.map(|job| row(job, &configuration[job])).collect();
    let headings = ["TYPE", "STATUS", "SETTINGS"];
    context.out.list("Maintenance", &rows, &headings, cells)
}

/// A job with what holds for it.
fn row(job: &str, now: &Value) -> Value {
    json!({
        "type": job,
        "jobStatus": now["status"],
        "settings": now["settings"][job],
        "setBy": now["setBy"],
    })
}

/// The same for people: each value with the level that set it.
fn cells(row: &Value) -> Vec<String> {
    let set_by = |name: &str| text(&row["setBy"], name);
    let settings = row["settings"].as_object().into_iter().flatten();
    let settings = settings.map(|(name, value)| format!("{name} {value} ({})", set_by(name)));
    vec![
        text(row, "type"),
        format!("{} ({})", text(row, "jobStatus"), set_by("status")),
        settings.collect::<Vec<_>>().join(", "),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: &str = "icebergSnapshotManagement";

    fn now() -> Value {
        json!({
            "status": "enabled",
            "settings": { JOB: { "interval": 60, "maxSnapshotAgeHours": 72, "minSnapshotsToKeep": 5 } },
            "setBy": { "status": "warehouse", "interval": "default", "maxSnapshotAgeHours": "table",
                "minSnapshotsToKeep": "warehouse" },
        })
    }

    #[test]
    fn what_an_update_names() {
        let mut numbers = Map::new();
        assert_eq!(changes(Some("disabled"), &numbers), "disabled");
        numbers.insert("interval".to_owned(), 5.into());
        assert_eq!(changes(None, &numbers), "interval 5");
        assert_eq!(changes(Some("enabled"), &numbers), "enabled, interval 5");
    }

    #[test]
    fn for_people() {
        let cells = cells(&row(JOB, &now()));
        let settings = "interval 60 (default), maxSnapshotAgeHours 72 (table), minSnapshotsToKeep 5 (warehouse)";
        assert_eq!(cells, [JOB, "enabled (warehouse)", settings]);
    }
}
