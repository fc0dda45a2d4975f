//! Requests to the admin API of a store, signed with the credentials of an alias.

use crate::alias_file::Alias;
use crate::error::ClientError;
use crate::store::{Ask, Store, Trust, harmless};
use lakeport_admin::ErrorBody;
use lakeport_gateway::sigv4::canonical::encode_path;
use reqwest::{Method, Response};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const BASE: &str = "/_lakeport/admin/v1";
const HEALTH: &str = "/_lakeport/health/cluster";

/// The admin API of one store.
pub(crate) struct Api {
    store: Store,
}

#[derive(Deserialize)]
struct Failure {
    error: ErrorBody,
}

impl Api {
    /// Nothing is sent yet.
    pub(crate) fn new(alias: Alias, trust: &Trust) -> Result<Self, ClientError> {
        let store = Store::new(alias, trust)?;
        Ok(Self { store })
    }

    /// Another address of the same store, with the same credentials.
    pub(crate) fn at(&self, url: &str, trust: &Trust) -> Result<Self, ClientError> {
        let url = url.to_owned();
        Self::new(
            Alias {
                url,
                ..self.store.alias().clone()
            },
            trust,
        )
    }

    /// Whether it is reached at this address.
    pub(crate) fn is_at(&self, url: &str) -> bool {
        self.store.alias().url.trim_end_matches('/') == url.trim_end_matches('/')
    }

    /// Reads something.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &[&str]) -> Result<T, ClientError> {
        let answer = self.send(&Method::GET, path, Vec::new()).await?;
        self.store.json(answer).await.map_err(harmless)
    }

    /// What the node at this address says of the store, or of whether it may be stopped. It does so also when nobody can
    /// be proven to be who they are.
    pub(crate) async fn health(&self, is_about_maintenance: bool) -> Result<Value, ClientError> {
        let maintenance = ("maintenance".to_owned(), "true".to_owned());
        let query: Vec<(String, String)> = is_about_maintenance
            .then_some(maintenance)
            .into_iter()
            .collect();
        let ask = Ask {
            method: &Method::GET,
            path: HEALTH,
            signed_path: HEALTH,
            query: &query,
            headers: &[],
            is_repeatable: true,
            body: Vec::<u8>::new().into(),
        };
        let answer = self.store.send(ask).await?;
        match self.store.json(answer).await {
            // A node that starts says so in plain words.
            Err(ClientError::Foreign {
                status: 503, cause, ..
            }) => Ok(json!({ "ready": false, "cluster_ok": false, "reasons": [cause.trim()] })),
            answer => answer.map_err(harmless),
        }
    }

    /// Sends something and reads the answer.
    pub(crate) async fn send_for<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &[&str],
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let answer = self.send(&method, path, encode(body)?).await?;
        self.store.json(answer).await
    }

    /// Sends something whose answer says no more than that it was done.
    pub(crate) async fn send_only(
        &self,
        method: Method,
        path: &[&str],
        body: &impl Serialize,
    ) -> Result<(), ClientError> {
        self.send(&method, path, encode(body)?).await.map(drop)
    }

    /// Puts a text as it is, if what there is is what the change is based on.
    pub(crate) async fn put_text(
        &self,
        path: &[&str],
        text: String,
        basis: Basis,
    ) -> Result<(), ClientError> {
        self.send_on(&Method::PUT, path, text.into_bytes(), basis)
            .await
            .map(drop)
    }

    /// Puts something and reads the answer, if what there is is what the change is based on.
    pub(crate) async fn put_for<T: DeserializeOwned>(
        &self,
        path: &[&str],
        body: &impl Serialize,
        basis: Basis,
    ) -> Result<T, ClientError> {
        let sent = self.send_on(&Method::PUT, path, encode(body)?, basis);
        self.store.json(sent.await?).await
    }

    /// Has something done and reads the answer, if what there is is what that is based on.
    pub(crate) async fn post_for<T: DeserializeOwned>(
        &self,
        path: &[&str],
        body: &impl Serialize,
        basis: Basis,
    ) -> Result<T, ClientError> {
        let sent = self.send_on(&Method::POST, path, encode(body)?, basis);
        self.store.json(sent.await?).await
    }

    /// Removes something.
    pub(crate) async fn delete(&self, path: &[&str]) -> Result<(), ClientError> {
        self.send(&Method::DELETE, path, Vec::new()).await.map(drop)
    }

    async fn send(
        &self,
        method: &Method,
        path: &[&str],
        body: Vec<u8>,
    ) -> Result<Response, ClientError> {
        self.send_on(method, path, body, Basis::Any).await
    }

    async fn send_on(
        &self,
        method: &Method,
        path: &[&str],
        body: Vec<u8>,
        basis: Basis,
    ) -> Result<Response, ClientError> {
        let path = format!("{BASE}/{}", path.join("/"));
        let mut headers = vec![("content-type", "application/json".to_owned())];
        headers.extend(match basis {
            Basis::Any => None,
            Basis::Absent => Some(("if-none-match", "*".to_owned())),
            Basis::Revision(revision) => Some(("if-match", format!("\"{revision}\""))),
        });
        let ask = Ask {
            method,
            path: &encode_path(&path),
            signed_path: &path,
            query: &[],
            headers: &headers,
            is_repeatable: method.is_idempotent(),
            body: body.into(),
        };
        let answer = self.store.send(ask).await?;
        if answer.status().is_success() {
            Ok(answer)
        } else {
            Err(self.refusal(answer).await)
        }
    }

    async fn refusal(&self, answer: Response) -> ClientError {
        let status = answer.status().as_u16();
        match self.store.json(answer).await {
            Ok(Failure { error }) => ClientError::Refused {
                status,
                code: error.code,
                message: error.message,
                remedy: error.remedy,
            },
            Err(error) => error,
        }
    }
}

/// What must be there for a change to be made, so that two administrators don't overwrite each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Basis {
    /// Anything or nothing.
    Any,
    /// Nothing.
    Absent,
    /// What had this revision when it was read.
    Revision(u64),
}

impl Basis {
    /// What was read just now.
    pub(crate) fn of(now: &serde_json::Value) -> Self {
        let revision = now["revision"].as_u64().filter(|revision| *revision != 0);
        revision.map_or(Self::Any, Self::Revision)
    }
}

fn encode(body: &impl Serialize) -> Result<Vec<u8>, ClientError> {
    serde_json::to_vec(body).map_err(|e| ClientError::local("the request", e.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tests::{http, serve};
    use std::net::TcpListener;

    fn open(alias: Alias) -> Api {
        Api::new(alias, &Trust::default()).unwrap()
    }

    async fn failure(answer: String, method: Method) -> ClientError {
        let (alias, server) = serve(answer);
        let api = open(alias);
        let error = api.send_only(method, &["shares"], &()).await.unwrap_err();
        server.join().unwrap();
        error
    }

    #[tokio::test]
    async fn a_request_is_signed_and_hides_the_secret() {
        let (alias, server) = serve(http("200 OK", "{}"));
        let _: serde_json::Value = open(alias).get(&["shares", "a b"]).await.unwrap();
        let request = server.join().unwrap();
        assert!(
            request.starts_with("GET /_lakeport/admin/v1/shares/a%20b HTTP/1.1\r\n"),
            "{request}"
        );
        assert!(
            request.contains("AWS4-HMAC-SHA256 Credential=AKID/"),
            "{request}"
        );
        assert!(!request.contains("s3cr3t"));
        assert_eq!(request.matches("\r\nhost: ").count(), 1, "{request}");
    }

    #[tokio::test]
    async fn refusals_keep_the_servers_words() {
        let body = r#"{"error":{"code":"NoSuchShare","message":"no share","remedy":"do"}}"#;
        let error = failure(http("404 Not Found", body), Method::POST).await;
        let seen = (
            error.exit_code(),
            error.code().to_owned(),
            error.to_string(),
            error.remedy(),
        );
        assert_eq!(
            seen,
            (5, "NoSuchShare".into(), "no share".into(), "do".into())
        );
        let error = failure(http("403 Forbidden", "<html>\r\n"), Method::GET).await;
        assert_eq!((error.exit_code(), error.code()), (4, "NotLakeport"));
    }

    #[tokio::test]
    async fn a_lost_answer_is_retryable_only_where_that_is_harmless() {
        assert_eq!(failure(String::new(), Method::POST).await.exit_code(), 1);
        assert_eq!(failure(String::new(), Method::PATCH).await.exit_code(), 1);
        assert_eq!(failure(String::new(), Method::GET).await.exit_code(), 3);
        let half = "HTTP/1.1 200 OK\r\ncontent-length: 20\r\n\r\n{\"a\"";
        let (alias, server) = serve(half.to_owned());
        let cut = open(alias).get::<serde_json::Value>(&["info"]).await;
        server.join().unwrap();
        assert_eq!(cut.unwrap_err().exit_code(), 3);
        let (alias, server) = serve(half.to_owned());
        let cut = open(alias)
            .send_for::<serde_json::Value>(Method::POST, &["shares"], &())
            .await;
        server.join().unwrap();
        assert_eq!(cut.unwrap_err().exit_code(), 1);
        let closed = TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        let alias = Alias {
            url: format!("http://{closed}"),
            access_key: "k".into(),
            secret_key: "s".into(),
        };
        let refused = open(alias).send_only(Method::POST, &["shares"], &()).await;
        assert_eq!(refused.unwrap_err().exit_code(), 3);
    }
}
