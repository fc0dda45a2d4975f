//! Requests to the Iceberg REST catalog of a store.
//!
//! A change carries a key by which the store makes it once. So where an answer is lost, or a node goes
//! away, it is sent again, and the final outcome is what gets reported.

use crate::ClientError;
use crate::alias_file::Alias;
use crate::api::json_body;
use crate::store::{Ask, Service, Store, Trust, encode, harmless};
use bytes::Bytes;
use lakeport_env::{Backoff, Randomness, Retries, SystemRandom};
use percent_encoding::percent_decode_str;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;
use uuid::Uuid;

const BASE: &str = "/_iceberg/v1";
/// Says why files stay though they were to go with their table.
const FILES_KEPT: &str = "lakeport-files-kept";

/// Says why a purge may delete some files only later.
const PURGE_DELAYED: &str = "lakeport-purge-delayed";
/// Says until when a dropped table can be undropped.
const UNDROP_UNTIL: &str = "lakeport-undrop-until";
/// What levels of a namespace are joined with where the catalog asks for nothing else.
const UNIT_SEPARATOR: &str = "\u{1f}";
/// How often a change is sent until it is known what came of it: an election takes a few seconds.
const SENT_MAX: u32 = 8;
const RESENDS: Backoff = Backoff::constant(Duration::from_secs(1)).attempts(SENT_MAX);

pub struct Catalog {
    store: Store,
}

#[derive(Deserialize)]
struct Failure {
    error: Reason,
}

#[derive(Deserialize)]
struct Reason {
    message: String,
    #[serde(rename = "type")]
    kind: String,
}

impl Catalog {
    /// Nothing is sent yet.
    pub fn new(alias: Alias, trust: &Trust) -> Result<Self, ClientError> {
        let store = Store::new(alias, trust)?;
        Ok(Self { store })
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    pub fn new_uuid(&self) -> Uuid {
        Uuid::from_bytes(SystemRandom.uuid_bytes())
    }

    pub async fn get(&self, path: &[&str], query: &[(&str, &str)]) -> Result<Value, ClientError> {
        let sent = self.send(Method::GET, path, query, None, Bytes::new());
        sent.await.map_err(harmless)
    }

    /// Makes a change in a warehouse, once, however often it has to be sent. Null when the answer says
    /// no more than that it was done; `filesKept` says why files stay that were to go.
    pub async fn change(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        body: &impl Serialize,
    ) -> Result<Value, ClientError> {
        let body = Bytes::from(json_body(body)?);
        self.repeat(method, body, path, query, self.new_uuid(), Tries::new(false)).await
    }

    /// As [`Self::change`], for what may take longer than the store lets a client wait. Then it goes on, and this is the
    /// refusal (504): whoever asks again does it with the same key.
    pub async fn long_change(
        &self,
        key: Uuid,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        body: &impl Serialize,
    ) -> Result<Value, ClientError> {
        let body = Bytes::from(json_body(body)?);
        self.repeat(method, body, path, query, key, Tries::new(true)).await
    }

    async fn repeat(
        &self,
        method: Method,
        body: Bytes,
        path: &[&str],
        query: &[(&str, &str)],
        key: Uuid,
        mut tries: Tries,
    ) -> Result<Value, ClientError> {
        let key = key.to_string();
        loop {
            let sent = self.send(method.clone(), path, query, Some(&key), body.clone());
            let pause = match sent.await {
                Ok(answer) => return Ok(answer),
                Err(error) => tries.failed(error)?,
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Makes a change that is sent once: what a warehouse says of maintenance has no keys, and a run of it needs none.
    pub async fn attempt(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        body: &impl Serialize,
    ) -> Result<Value, ClientError> {
        self.send(method, path, query, None, Bytes::from(json_body(body)?)).await
    }

    async fn send(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        key: Option<&str>,
        body: Bytes,
    ) -> Result<Value, ClientError> {
        let parts: Vec<String> = path.iter().map(|part| encode(part)).collect();
        let path = format!("{BASE}/{}", parts.join("/"));
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let query: Vec<(String, String)> = query.iter().map(owned).collect();
        let mut headers = vec![("content-type", "application/json".to_owned())];
        headers.extend(key.map(|key| ("idempotency-key", key.to_owned())));
        let ask = Ask {
            method: &method,
            path: &path,
            service: Service::Catalog,
            query: &query,
            headers: &headers,
            is_repeatable: method == Method::GET,
            body,
        };
        let answer = self.store.send(ask).await?;
        let status = answer.status();
        if !status.is_success() {
            let diagnostics = lakeport_diagnostics::header::get(answer.headers());
            let Failure { error } = self.store.json(answer).await?;
            let refused = ClientError::refused(status.as_u16(), &error.kind, &error.message);
            return Err(refused.with_diagnostics(diagnostics.unwrap_or_default()));
        }
        let notes = [
            (FILES_KEPT, "filesKept"),
            (PURGE_DELAYED, "purgeDelayed"),
            (UNDROP_UNTIL, "undropUntilMs"),
        ];
        let notes = notes.into_iter().filter_map(|(header, field)| {
            let why = String::from_utf8_lossy(answer.headers().get(header)?.as_bytes());
            Some((field.to_owned(), json!(why)))
        });
        let notes: serde_json::Map<String, Value> = notes.collect();
        let body = self.store.body(answer).await?;
        if body.is_empty() {
            return Ok(if notes.is_empty() { Value::Null } else { Value::Object(notes) });
        }
        serde_json::from_slice(&body).map_err(|_| self.store.foreign(status.as_u16(), &body))
    }

    /// A namespace as it stands in paths: its levels joined, with what the store has chosen for that.
    pub async fn joined(&self, warehouse: &str, levels: &[String]) -> Result<String, ClientError> {
        if levels.len() < 2 {
            return Ok(levels.concat());
        }
        Ok(levels.join(&self.separator(warehouse).await?))
    }

    /// What joins the levels of a namespace in paths.
    pub async fn separator(&self, warehouse: &str) -> Result<String, ClientError> {
        let config = self.get(&["config"], &[("warehouse", warehouse)]).await?;
        let chosen = config["overrides"]["namespace-separator"].as_str();
        let chosen = chosen.map(|text| percent_decode_str(text).decode_utf8_lossy());
        Ok(chosen.as_deref().unwrap_or(UNIT_SEPARATOR).to_owned())
    }
}

/// What is known of a change after some tries that failed.
struct Tries {
    retries: Retries,
    /// An earlier try that may have been executed.
    unknown: Option<ClientError>,
    /// Whether a try that takes too long is the last one.
    are_short: bool,
}

impl Tries {
    fn new(are_short: bool) -> Self {
        Self { retries: RESENDS.start(), unknown: None, are_short }
    }

    /// Counts one more failure, and returns the pause before the next try. Fails with the error to
    /// report if another try would not help.
    fn failed(&mut self, error: ClientError) -> Result<Duration, ClientError> {
        let pause = self.retries.next_pause();
        if self.are_short && matches!(error, ClientError::Refused { status: 504, .. }) {
            return Err(error);
        }
        let may_pass = match &error {
            ClientError::Refused { status, .. } => matches!(status, 429 | 503),
            ClientError::Network { .. } => self.unknown.is_some(),
            _ => false,
        };
        if !may_pass && !is_unknown(&error) {
            return Err(error);
        }
        // That nobody answers now does not tell what came of an earlier try.
        let error = match self.unknown.take() {
            Some(earlier) if !is_unknown(&error) => earlier,
            _ => error,
        };
        let Some(pause) = pause else {
            return Err(error);
        };
        self.unknown = Some(error).filter(is_unknown);
        Ok(pause)
    }
}

/// Whether the change may have been made.
fn is_unknown(error: &ClientError) -> bool {
    let code = error.code();
    matches!(code, "OutcomeUnknown" | "CommitStateUnknownException")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tests::{http, serve};

    fn open(alias: Alias) -> Catalog {
        Catalog::new(alias, &Trust::default()).unwrap()
    }

    #[tokio::test]
    async fn names_are_encoded_and_changes_have_a_key() {
        let (alias, server) = serve(http("204 No Content", ""));
        let path = ["lake", "namespaces", "a\u{1f}b c", "tables", "x/y%"];
        let query = [("purgeRequested", "true")];
        let done = open(alias).change(Method::DELETE, &path, &query, &()).await;
        assert_eq!(done.unwrap(), Value::Null);
        let request = server.join().unwrap();
        let line =
            "DELETE /_iceberg/v1/lake/namespaces/a%1Fb%20c/tables/x%2Fy%25?purgeRequested=true ";
        assert!(request.starts_with(line), "{request}");
        assert!(request.contains("\r\nidempotency-key: "), "{request}");
    }

    #[tokio::test]
    async fn why_files_stay() {
        let head = "204 No Content\r\nlakeport-files-kept: the table says so";
        let (alias, server) = serve(http(head, ""));
        let store = open(alias);
        let done = store.change(Method::DELETE, &["lake"], &[], &());
        assert_eq!(done.await.unwrap()["filesKept"], "the table says so");
        server.join().unwrap();
    }

    #[tokio::test]
    async fn refusals_are_final_and_keep_the_catalogs_words() {
        let body = r#"{"error":{"message":"t exists","type":"AlreadyExistsException","code":409}}"#;
        let (alias, server) = serve(http("409 Conflict", body));
        let refused = open(alias).change(Method::POST, &["lake"], &[], &()).await;
        server.join().unwrap();
        let error = refused.unwrap_err();
        assert_eq!(
            (error.exit_code(), error.to_string(), error.code()),
            (6, "t exists".to_owned(), "AlreadyExistsException")
        );
    }

    #[test]
    fn the_error_reported_after_many_retries() {
        let url = String::new();
        let cause = String::new();
        let gone = || ClientError::Network { url: url.clone(), cause: cause.clone() };
        let lost = || ClientError::OutcomeUnknown { url: url.clone(), cause: cause.clone() };
        let refused = |status| ClientError::refused(status, "", "");
        // The exit code, and how many tries it took.
        let check_with = |are_short, failures: Vec<ClientError>, expected| {
            let mut tries = Tries::new(are_short);
            let mut failures = failures.into_iter();
            let last = loop {
                if let Err(error) = tries.failed(failures.next().unwrap_or_else(gone)) {
                    break error.exit_code();
                }
            };
            assert_eq!((last, tries.retries.n_failed()), expected);
        };
        let check = |failures, expected| check_with(false, failures, expected);
        check(vec![gone()], (3, 1));
        check(vec![refused(409)], (6, 1));
        check(vec![refused(429), refused(429), refused(409)], (6, 3));
        check(vec![refused(503), gone()], (3, 2));
        // The first may have been heard: that nobody answers any more does not make it undone.
        check(vec![lost()], (1, SENT_MAX));
        check(vec![lost(), refused(429), gone()], (1, SENT_MAX));
        check(vec![lost(), gone(), refused(404)], (5, 3));
        // Whoever asks for something long looks himself how far it is.
        let late = || ClientError::refused(504, "CommitStateUnknownException", "");
        check(vec![late(), refused(409)], (6, 2));
        check_with(true, vec![lost(), late()], (1, 2));
    }
}
