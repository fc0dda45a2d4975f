//! Requests to the admin API of a store, signed with the credentials of an alias.

use crate::alias_file::Alias;
use crate::change::ChangeOptions;
use crate::error::ClientError;
use crate::output::Output;
use crate::store::{Ask, Service, Store, Trust, encode_path, harmless};
use crate::words::check_word;
use lakeport_admin_api::{self as api, ErrorResponse, HEALTH_PATH, Payload, Route};
use lakeport_diagnostics::Advice;
use reqwest::{Method, Response};
use serde::{Deserialize, Serialize};

/// The POST routes with which a command looks up tables before its change. A dry run sends only these and GETs as they are.
const LOOKUPS: [&str; 10] = [
    api::DESCRIBE_TABLE.path,
    api::GET_TABLE_ACCESS.path,
    api::GET_TABLE_HISTORY.path,
    api::GET_TABLE_STATISTICS.path,
    api::LIST_INVENTORY.path,
    api::LIST_MIRRORED_TABLES.path,
    api::LIST_SHARED_USES.path,
    api::PLAN_TABLE_REGISTRATION.path,
    api::PLAN_TABLE_RENAME.path,
    api::PREVIEW_TABLE.path,
];

/// The beginnings of the routes whose responses say how they widen access. Their commands print that.
const TELL_WIDENINGS: [&str; 5] =
    ["/recipients", "/shares", "/sharing", "/table-access", "/users/{name}/keys"];

/// Whether a request changes nothing, although it may be a POST.
fn is_lookup(method: api::Method, path: &str) -> bool {
    method == api::Method::Get || LOOKUPS.contains(&path.strip_prefix(api::BASE).unwrap_or(path))
}

pub struct Api {
    store: Store,
    options: ChangeOptions,
    /// Where to say how a change has widened and narrowed access.
    out: Option<Output>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum HealthResponse {
    Cluster(api::Health),
    Stop(api::StopCheck),
    /// Made from the plain text with which a starting node responds.
    #[serde(skip_deserializing)]
    Starting {
        ready: bool,
        cluster_ok: bool,
        reasons: Vec<String>,
    },
}

impl Api {
    /// Nothing is sent yet.
    pub fn new(alias: Alias, trust: &Trust) -> Result<Self, ClientError> {
        let store = Store::new(alias, trust)?;
        Ok(Self { store, options: ChangeOptions::default(), out: None })
    }

    pub fn with_options(self, options: ChangeOptions) -> Self {
        Self { options, ..self }
    }

    /// For the requests of a command that has asked already, or that changes only what it has created.
    pub fn confirmed(mut self) -> Self {
        self.options.yes = true;
        self
    }

    /// Changes of access are then planned first, and their effects are printed for people. Programs use `--dry-run`.
    pub fn reporting_to(self, out: Output) -> Self {
        Self { out: Some(out).filter(|out| !out.json && !out.quiet), ..self }
    }

    /// The `basedOn` of a change to what was read at this revision.
    pub fn based_on(&self, read: u64) -> Option<u64> {
        self.options.if_revision.or(Some(read))
    }

    /// Another address of the same store, with the same credentials.
    pub fn at(&self, url: &str, trust: &Trust) -> Result<Self, ClientError> {
        let url = url.to_owned();
        Ok(Self::new(Alias { url, ..self.store.alias().clone() }, trust)?
            .with_options(self.options))
    }

    /// Whether it is reached at this address.
    pub fn is_at(&self, url: &str) -> bool {
        self.store.alias().url.trim_end_matches('/') == url.trim_end_matches('/')
    }

    pub async fn get<R: Payload, const N: usize>(
        &self,
        route: &Route<(), R, N>,
        params: [&str; N],
    ) -> Result<R, ClientError> {
        self.call(route, params, &()).await
    }

    pub async fn call<Q: Payload, R: Payload, const N: usize>(
        &self,
        route: &Route<Q, R, N>,
        params: [&str; N],
        request: &Q,
    ) -> Result<R, ClientError> {
        self.call_if(route, params, request, Basis::Any).await
    }

    pub async fn call_if<Q: Payload, R: Payload, const N: usize>(
        &self,
        route: &Route<Q, R, N>,
        params: [&str; N],
        request: &Q,
        basis: Basis,
    ) -> Result<R, ClientError> {
        let body = if route.has_request_body() { json_body(request)? } else { Vec::new() };
        self.call_raw(route, params, body, basis).await
    }

    /// Asks the server what a change would do, without making it.
    pub async fn plan<Q: Payload, R: Payload, const N: usize>(
        &self,
        route: &Route<Q, R, N>,
        params: [&str; N],
        request: &Q,
    ) -> Result<api::Plan, ClientError> {
        check_segments(&params)?;
        self.send_plan(route.method, route.plan_path_with(params), json_body(request)?, Basis::Any)
            .await
    }

    async fn send_plan(
        &self,
        method: api::Method,
        path: String,
        body: Vec<u8>,
        basis: Basis,
    ) -> Result<api::Plan, ClientError> {
        let response = self.send(method, path, body, basis).await;
        self.store.json(response.map_err(harmless)?).await.map_err(harmless)
    }

    /// Sends a body as the user wrote it, for the server to validate.
    pub async fn call_raw<Q: Payload, R: Payload, const N: usize>(
        &self,
        route: &Route<Q, R, N>,
        params: [&str; N],
        body: Vec<u8>,
        mut basis: Basis,
    ) -> Result<R, ClientError> {
        check_segments(&params)?;
        let mut effect = Ok(api::Plan::default());
        // Commands that remove or revoke something say so themselves. Even a removal can lift a Deny, though.
        let shows_narrowings = matches!(route.method, api::Method::Put | api::Method::Patch)
            || [api::APPLY_SHARING.path, api::CHANGE_LDAP_POLICIES.path].contains(&route.path);
        let shows_widenings = !TELL_WIDENINGS.iter().any(|start| route.path.starts_with(start));
        let is_lookup = is_lookup(route.method, route.path);
        if !is_lookup {
            let path = route.plan_path_with(params);
            basis = Box::pin(self.before_change(route.method, path.clone(), &body, basis)).await?;
            if (shows_narrowings || shows_widenings) && self.out.is_some() && route.is_planned {
                let plan = Box::pin(self.send_plan(route.method, path, body.clone(), basis)).await;
                effect = match plan {
                    Err(error @ ClientError::Network { .. }) => return Err(error),
                    // If the change fails too, it reports why.
                    plan => plan,
                };
            }
        }
        let response = self.send(route.method, route.path_with(params), body, basis).await;
        let response = if is_lookup { response.map_err(harmless)? } else { response? };
        if let Some(out) = self.out {
            match effect {
                Ok(plan) => {
                    out.widens(if shows_widenings { &plan.widens } else { &[] });
                    out.access("narrows", if shows_narrowings { &plan.narrows } else { &[] });
                }
                Err(error) => out.warn(
                    Advice::PartialResult,
                    format!("the change is made, but its effect on access can't be shown: {error}"),
                ),
            }
        }
        if !route.has_response_body() {
            // `R` is `()`.
            return serde_json::from_str("null")
                .map_err(|e| ClientError::local("the response", e.into()));
        }
        let parsed = self.store.json(response).await;
        if is_lookup { parsed.map_err(harmless) } else { parsed }
    }

    /// Ends a dry run with its plan. Otherwise returns the basis with which the change is sent.
    async fn before_change(
        &self,
        method: api::Method,
        plan_path: String,
        body: &[u8],
        basis: Basis,
    ) -> Result<Basis, ClientError> {
        let ChangeOptions { dry_run, if_revision, .. } = self.options;
        let basis = match if_revision {
            None => basis,
            Some(0) => Basis::Absent,
            Some(revision) => Basis::Revision(revision),
        };
        if !dry_run {
            return Ok(basis);
        }
        let plan = self.send_plan(method, plan_path, body.to_vec(), basis).await?;
        Err(ClientError::Planned(Box::new(plan)))
    }

    /// The health of the cluster, or whether the node at this address can be stopped. Works without a quorum.
    pub async fn health(&self, is_about_maintenance: bool) -> Result<HealthResponse, ClientError> {
        let parameter = if is_about_maintenance { "maintenance" } else { "jobs" };
        self.probe(&[(parameter, "true")]).await
    }

    /// Whether all nodes of a zone can be stopped at once.
    pub async fn zone_stop_check(&self, zone: &str) -> Result<HealthResponse, ClientError> {
        self.probe(&[("maintenance", "true"), ("zone", zone)]).await
    }

    async fn probe(&self, parameters: &[(&str, &str)]) -> Result<HealthResponse, ClientError> {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let query: Vec<(String, String)> = parameters.iter().map(owned).collect();
        let ask = Ask {
            method: &Method::GET,
            path: HEALTH_PATH,
            service: Service::S3,
            query: &query,
            headers: &[],
            is_repeatable: true,
            body: Vec::<u8>::new().into(),
        };
        match async { self.store.json(self.store.send(ask).await?).await }.await {
            // A proxy without a ready node responds in plain text.
            Err(
                ClientError::Refused { status: 503, message: cause, .. }
                | ClientError::Foreign { status: 503, cause, .. },
            ) => Ok(HealthResponse::Starting {
                ready: false,
                cluster_ok: false,
                reasons: vec![cause.trim().to_owned()],
            }),
            answer => answer.map_err(harmless),
        }
    }

    /// Sends a request, and again if the server requires a confirmation and the user gives it.
    async fn send(
        &self,
        method: api::Method,
        path: String,
        body: Vec<u8>,
        basis: Basis,
    ) -> Result<Response, ClientError> {
        match self.send_once(method, &path, body.clone(), basis, self.options.yes).await {
            Err(error) if error.code() == api::CONFIRMATION_REQUIRED && !self.options.yes => {
                crate::confirm::ask(&format!("{error} Go ahead?")).await?;
                self.send_once(method, &path, body, basis, true).await
            }
            answer => answer,
        }
    }

    async fn send_once(
        &self,
        method: api::Method,
        path: &str,
        body: Vec<u8>,
        basis: Basis,
        is_confirmed: bool,
    ) -> Result<Response, ClientError> {
        let is_lookup = is_lookup(method, path);
        let method = &match method {
            api::Method::Get => Method::GET,
            api::Method::Post => Method::POST,
            api::Method::Put => Method::PUT,
            api::Method::Patch => Method::PATCH,
            api::Method::Delete => Method::DELETE,
        };
        let mut headers = vec![("content-type", "application/json".to_owned())];
        headers.extend(match basis {
            Basis::Any => None,
            Basis::Absent => Some(("if-none-match", "*".to_owned())),
            Basis::Revision(revision) => Some(("if-match", format!("\"{revision}\""))),
        });
        headers.extend(is_confirmed.then(|| (api::CONFIRM_HEADER, "true".to_owned())));
        let ask = Ask {
            method,
            path: &encode_path(path),
            service: Service::S3,
            query: &[],
            headers: &headers,
            is_repeatable: is_lookup || method.is_idempotent(),
            body: body.into(),
        };
        let answer = self.store.send(ask).await?;
        let status = answer.status();
        if status.is_success() {
            return Ok(answer);
        }
        let ErrorResponse { error } = self.store.json(answer).await?;
        let refused = ClientError::refused(status.as_u16(), &error.code, &error.message);
        Err(refused.with_remedy(&error.remedy).with_diagnostics(error.diagnostics))
    }
}

/// Refuses a name that would not stay one segment of its route, and so would address something else.
fn check_segments(params: &[&str]) -> Result<(), ClientError> {
    params.iter().try_for_each(|param| check_word("resource", param))
}

/// What must be there for a change to be made, so that two administrators don't overwrite each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// Anything or nothing.
    Any,
    /// Nothing.
    Absent,
    /// What had this revision when it was read.
    Revision(u64),
}

impl Basis {
    /// The revision that was just read; 0 stands for none.
    pub fn of(revision: u64) -> Self {
        match revision {
            0 => Self::Any,
            revision => Self::Revision(revision),
        }
    }
}

pub fn json_body(body: &impl Serialize) -> Result<Vec<u8>, ClientError> {
    serde_json::to_vec(body).map_err(|e| ClientError::local("the request", e.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tests::{http, serve};
    use lakeport_admin_api::Method;
    use std::net::TcpListener;

    fn open(alias: Alias) -> Api {
        Api::new(alias, &Trust::default()).unwrap()
    }

    async fn failure(answer: String, method: Method) -> ClientError {
        let (alias, server) = serve(answer);
        let api = open(alias);
        let error =
            api.send(method, "/shares".to_owned(), Vec::new(), Basis::Any).await.unwrap_err();
        server.join().unwrap();
        error
    }

    #[tokio::test]
    async fn a_request_is_signed_and_hides_the_secret() {
        let (alias, server) = serve(http("200 OK", r#"{"name":"a b","addedLater":1}"#));
        let share = open(alias).get(&api::GET_SHARE, ["a b"]).await.unwrap();
        assert_eq!(share.name, "a b");
        let request = server.join().unwrap();
        assert!(
            request.starts_with("GET /_lakeport/admin/v1/shares/a%20b HTTP/1.1\r\n"),
            "{request}"
        );
        assert!(request.contains("AWS4-HMAC-SHA256 Credential=AKID/"), "{request}");
        assert!(!request.contains("s3cr3t"));
        assert_eq!(request.matches("\r\nhost: ").count(), 1, "{request}");
    }

    #[tokio::test]
    async fn a_dry_run_asks_only_for_the_plan() {
        let (alias, server) = serve(http("404 Not Found", ""));
        let store =
            open(alias).with_options(ChangeOptions { dry_run: true, ..ChangeOptions::default() });
        store.call(&api::DELETE_SHARE, ["s"], &()).await.unwrap_err();
        assert!(server.join().unwrap().starts_with("DELETE /_lakeport/admin/v1/plan/shares/s "));
    }

    #[tokio::test]
    async fn a_route_that_the_server_lacks_suggests_an_upgrade() {
        let missing = failure(http("404 Not Found", ""), Method::Put).await;
        assert!(missing.remedy().ends_with("upgrade every node first"));
        for (status, body) in [("503 Service Unavailable", ""), ("404 Not Found", "a proxy's page")]
        {
            let other = failure(http(status, body), Method::Put).await;
            assert!(!other.remedy().contains("upgrade"), "{status}");
        }
    }

    #[tokio::test]
    async fn refusals_keep_the_servers_words() {
        let body = r#"{"error":{"code":"NoSuchShare","message":"no share","remedy":"do"}}"#;
        let error = failure(http("404 Not Found", body), Method::Post).await;
        let seen = (error.exit_code(), error.code().to_owned(), error.to_string(), error.remedy());
        assert_eq!(seen, (5, "NoSuchShare".into(), "no share".into(), "do".into()));
        let error = failure(http("403 Forbidden", "<html>\r\n"), Method::Get).await;
        assert_eq!((error.exit_code(), error.code()), (4, "NotLakeport"));
    }

    #[tokio::test]
    async fn a_lost_answer_is_retryable_only_where_that_is_harmless() {
        assert_eq!(failure(String::new(), Method::Post).await.exit_code(), 1);
        assert_eq!(failure(String::new(), Method::Patch).await.exit_code(), 1);
        assert_eq!(failure(String::new(), Method::Get).await.exit_code(), 3);
        let half = "HTTP/1.1 200 OK\r\ncontent-length: 20\r\n\r\n{\"a\"";
        let (alias, server) = serve(half.to_owned());
        let cut = open(alias).get(&api::GET_INFO, []).await;
        server.join().unwrap();
        assert_eq!(cut.unwrap_err().exit_code(), 3);
        let (alias, server) = serve(half.to_owned());
        let cut = open(alias).call(&api::START_HEAL, [], &()).await;
        server.join().unwrap();
        assert_eq!(cut.unwrap_err().exit_code(), 1);
        let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let alias = Alias {
            url: format!("http://{closed}"),
            access_key: "k".into(),
            secret_key: "s".into(),
            ..Alias::default()
        };
        let refused = open(alias).call(&api::START_HEAL, [], &()).await;
        assert_eq!(refused.unwrap_err().exit_code(), 3);
    }
}
