//! Warehouses, namespaces, tables and views: `lakeport table …`, over the Iceberg catalog of a store.
//!
//! Words and flags are AIStor's, so that scripts for `mc table` go on to work.

pub(crate) mod config;
pub(crate) mod dropped;
pub(crate) mod encrypt;
pub(crate) mod location;
pub(crate) mod maintenance;
mod maintenance_args;
mod maintenance_run;
mod maintenance_status;
pub(crate) mod namespace;
pub(crate) mod register;
mod remove_delta;
pub(crate) mod shared;
pub(crate) mod table;
pub(crate) mod table_text;
pub(crate) mod view;
pub(crate) mod warehouse;

pub(crate) use lakeport_client::catalog::Catalog;
pub(crate) use maintenance_run::{compact, erase_history};
pub(crate) use names::{Entry, Namespace, parse_entry, parse_warehouse};
pub(crate) use table::EntryRoute;

use super::ClientError;
use lakeport_client::names;
use serde_json::{Map, Value};

fn parse_properties(option: &str, pairs: &[String]) -> Result<Map<String, Value>, ClientError> {
    let mut properties = Map::new();
    for pair in pairs {
        let Some((key, value)) = pair.split_once('=').filter(|(key, _)| !key.is_empty()) else {
            let remedy = format!("write {option} KEY=VALUE");
            let what = format!("{option} '{pair}': expected KEY=VALUE");
            return Err(ClientError::usage(what, remedy));
        };
        properties.insert(key.to_owned(), value.into());
    }
    Ok(properties)
}

/// Properties as people read them; nothing where there are none.
fn property_lines(properties: &Value) -> Vec<String> {
    let properties = properties.as_object().filter(|all| !all.is_empty());
    let Some(properties) = properties else {
        return Vec::new();
    };
    let rendered = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let lines = properties.iter().map(|(key, value)| format!("  {key}: {}", rendered(value)));
    std::iter::once("Properties:".to_owned()).chain(lines).collect()
}

/// What was made, or what has the name already if that will do; with the word for it.
async fn or_existing(
    made: Result<Value, ClientError>,
    ignore_existing: bool,
    look: impl Future<Output = Result<Value, ClientError>>,
) -> Result<(Value, &'static str), ClientError> {
    match made {
        Err(error) if ignore_existing && error.code() == "AlreadyExistsException" => {
            match look.await {
                // Something of another kind has the name.
                Err(missing) if missing.exit_code() == 5 => Err(error),
                there => Ok((there?, "already exists")),
            }
        }
        made => Ok((made?, "created")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::future::ready;

    #[test]
    fn properties() {
        let parse = |pairs: &[&str]| {
            let pairs: Vec<String> = pairs.iter().map(|pair| (*pair).to_owned()).collect();
            parse_properties("--attr", &pairs).map(Value::Object)
        };
        let read = parse(&["owner=Ada", "query=a=b", "empty="]).unwrap();
        assert_eq!(read, json!({ "owner": "Ada", "query": "a=b", "empty": "" }));
        for bad in ["owner", "=Ada", ""] {
            assert_eq!(parse(&[bad]).unwrap_err().exit_code(), 2, "{bad}");
        }
    }

    #[tokio::test]
    async fn what_is_there_already() {
        let refused = |status, code: &str| ClientError::refused(status, code, "");
        let taken = || Err(refused(409, "AlreadyExistsException"));
        let there = || ready(Ok(json!(1)));
        let new = or_existing(Ok(json!(2)), false, there()).await.unwrap();
        assert_eq!(new, (json!(2), "created"));
        let old = or_existing(taken(), true, there()).await.unwrap();
        assert_eq!(old, (json!(1), "already exists"));
        let error = or_existing(taken(), false, there()).await.unwrap_err();
        assert_eq!(error.exit_code(), 6);
        // A view has the name of the table that was wanted.
        let missing = ready(Err(refused(404, "NoSuchTableException")));
        let error = or_existing(taken(), true, missing).await.unwrap_err();
        assert_eq!(error.exit_code(), 6);
    }
}
