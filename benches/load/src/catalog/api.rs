//! Requests to the catalog, on one connection, with a token that was made beforehand.

use super::args::Args;
use crate::connection::Connection;
use serde_json::{Value, json};

const BASE: &str = "/_iceberg/v1";

/// Characters of an answer that are told when it is a wrong one.
const TOLD_MAX: usize = 300;

pub(super) struct CatalogApi {
    connection: Connection,
    /// What every request has between its first line and its own headers.
    headers: String,
    /// The body of the last answer.
    pub(super) said: Vec<u8>,
}

impl CatalogApi {
    /// The API that the client with this number takes. An empty token proves nothing.
    pub(super) fn new(args: &Args, token: &str, index: usize) -> Self {
        let address = &args.addresses[index % args.addresses.len()];
        let mut headers = format!("host: {address}\r\n");
        if !token.is_empty() {
            headers += &format!("authorization: Bearer {token}\r\n");
        }
        Self { connection: Connection::new(address), headers, said: Vec::new() }
    }

    /// Sends a request and gives the status of its answer. `more` are header lines with their ends.
    ///
    /// # Errors
    /// No answer came.
    pub(super) fn ask(
        &mut self,
        method: &str,
        path: &str,
        more: &str,
        body: &str,
    ) -> Result<u16, String> {
        let headers = &self.headers;
        let length = body.len();
        let head = format!(
            "{method} {BASE}{path} HTTP/1.1\r\n{headers}{more}content-length: {length}\r\n\r\n"
        );
        self.said.clear();
        let said = &mut self.said;
        let mut sink = |part: &[u8]| said.extend_from_slice(part);
        let answer = self.connection.exchange(&head, body.as_bytes(), &mut sink);
        let answer = answer.map_err(|e| format!("{method} {path}: {e}"))?;
        Ok(answer.status)
    }

    /// The same where one of these must be the status.
    ///
    /// # Errors
    /// It was another one.
    pub(super) fn need(
        &mut self,
        method: &str,
        path: &str,
        body: &str,
        wanted: &[u16],
    ) -> Result<(), String> {
        let status = self.ask(method, path, "", body)?;
        if wanted.contains(&status) {
            Ok(())
        } else {
            Err(self.complaint(&format!("{method} {path}"), status))
        }
    }

    /// What was wrong with the last answer.
    pub(super) fn complaint(&self, request: &str, status: u16) -> String {
        let said = String::from_utf8_lossy(&self.said);
        let said: String = said.chars().take(TOLD_MAX).collect();
        format!("{request}: status {status}: {said}")
    }

    /// The entity tag of the last answer.
    pub(super) fn tag(&self) -> &str {
        self.connection.tag()
    }
}

/// A token for all clients. Keys are of plain letters, as everywhere in this tool.
///
/// # Errors
/// The store gives none.
pub(super) fn token(args: &Args) -> Result<String, String> {
    let id = &args.access_key;
    let secret = &args.secret_key;
    let form = format!("grant_type=client_credentials&client_id={id}&client_secret={secret}");
    let kind = "content-type: application/x-www-form-urlencoded\r\n";
    let mut api = CatalogApi::new(args, "", 0);
    let status = api.ask("POST", "/oauth/tokens", kind, &form)?;
    let answer: Value = serde_json::from_slice(&api.said).unwrap_or_default();
    let token = answer["access_token"].as_str().map(str::to_owned);
    token.ok_or_else(|| api.complaint("a token", status))
}

/// Makes the warehouse and the namespace where they are not there.
///
/// # Errors
/// They can't be made.
pub(super) fn make_namespace(args: &Args, token: &str) -> Result<Value, String> {
    let mut api = CatalogApi::new(args, token, 0);
    let warehouse = &args.warehouse;
    let made = &[200_u16, 409];
    let body = json!({ "name": warehouse }).to_string();
    api.need("POST", "/warehouses", &body, made)?;
    let body = json!({ "namespace": [args.namespace] }).to_string();
    api.need("POST", &format!("/{warehouse}/namespaces"), &body, made)?;
    Ok(json!({ "warehouse": warehouse, "namespace": args.namespace }))
}

/// The path of the namespace's tables.
pub(super) fn tables(args: &Args) -> String {
    let warehouse = &args.warehouse;
    let namespace = &args.namespace;
    format!("/{warehouse}/namespaces/{namespace}/tables")
}
