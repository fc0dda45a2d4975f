//! The API: `s3s` as a service, with our identity, authorisation and operations in it.

use crate::access::Access;
use crate::auth::{Authenticator, Signer, Target};
use crate::delta::DeltaLogs;
use crate::error::from_auth;
use crate::form::Success;
use crate::listen::Listeners;
use crate::ops::RuleCache;
use crate::protection::{CatalogTables, DeleteProtection};
use crate::sts::Sts;
use crate::{answers, cors, wire};
use axum::body::Body;
use futures::future::BoxFuture;
use http::header::RANGE;
use http::{Method, Request, Response};
use hyper::body::Incoming;
use lakeport_gateway::{BucketHosts, Gateway, Principal, RequestBody, RequestClass, RequestInfo};
use lakeport_object::Engine;
use lakeport_table_read::TableReader;
use s3s::auth::SimpleAuth;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::host::{S3Host, VirtualHost};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{S3Error, S3ErrorCode, S3Result};
use std::sync::Arc;
use tokio::sync::Semaphore;

#[derive(Clone, Debug, Default)]
pub struct S3Settings {
    /// Hosts that name a bucket (virtual-host style). Path style always works.
    pub hosts: BucketHosts,
    /// The region told to clients, and the only one that buckets can be created in. Empty: clients are
    /// told `us-east-1`, and any location constraint is accepted.
    pub region: String,
    pub disable_sigv2: bool,
}

#[derive(Clone)]
pub struct S3Api {
    service: S3Service,
    gateway: Arc<Gateway>,
    sts: Sts,
    listeners: Arc<Listeners>,
    auth: Arc<Authenticator>,
    xml_memory: Arc<Semaphore>,
    hosts: Arc<BucketHosts>,
    engine: Engine,
}

/// What every operation needs. The `S3` trait is implemented on it in `ops`.
pub(crate) struct Operations {
    pub(crate) engine: Engine,
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) delta_logs: Arc<DeltaLogs>,
    pub(crate) protection: DeleteProtection,
    pub(crate) lifecycle_rules: RuleCache,
    pub(crate) region: String,
    /// Whether the operator chose the region.
    pub(crate) has_region: bool,
}

impl S3Api {
    /// An API to `engine`. `tables` reads the logs of tables with delete protection.
    pub fn new(
        engine: Engine,
        gateway: Arc<Gateway>,
        tables: Arc<TableReader>,
        catalog: Arc<dyn CatalogTables>,
        settings: S3Settings,
    ) -> Self {
        let region = match settings.region.as_str() {
            "" => "us-east-1",
            region => region,
        };
        let operations = Operations {
            engine: engine.clone(),
            gateway: Arc::clone(&gateway),
            delta_logs: Arc::new(DeltaLogs::new(engine.clone(), Arc::clone(&tables))),
            protection: DeleteProtection::new(
                Arc::clone(gateway.metadata()),
                engine.clone(),
                tables,
                catalog,
            ),
            lifecycle_rules: RuleCache::default(),
            region: region.to_owned(),
            has_region: !settings.region.is_empty(),
        };
        let sts = Sts::new(Arc::clone(&gateway));
        let mut builder = S3ServiceBuilder::new(operations);
        // `s3s` calls `Access` only when it has a credential store. It gets an empty one, because
        // requests reach it authenticated and without their signature.
        builder.set_auth(SimpleAuth::new());
        let auth = Authenticator::new(Arc::clone(&gateway), !settings.disable_sigv2);
        builder.set_access(Access { gateway: Arc::clone(&gateway), engine: engine.clone() });
        builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config()))));
        builder.set_host(Hosts(settings.hosts.clone()));
        Self {
            service: builder.build(),
            listeners: Arc::new(Listeners::new(
                engine.clone(),
                Arc::clone(&gateway),
                region.to_owned(),
            )),
            gateway,
            sts,
            auth: Arc::new(auth),
            xml_memory: Arc::new(Semaphore::new(wire::XML_MEMORY)),
            hosts: Arc::new(settings.hosts),
            engine,
        }
    }

    /// Never fails: what goes wrong is an S3 error document.
    pub fn call(&self, request: Request<Incoming>) -> BoxFuture<'_, Response<Body>> {
        Box::pin(async move {
            let info = request.extensions().get::<RequestInfo>().copied();
            let path = request.uri().path().to_owned();
            let started = std::time::Instant::now();
            let is_sts = Sts::takes(&request);
            let method = request.method().clone();
            let is_head = request.method() == Method::HEAD;
            let id = info.map(|info| info.id.to_string()).unwrap_or_default();
            let (parts, body) = request.into_parts();
            let target = wire::target(&parts, &self.hosts);
            if method == Method::OPTIONS {
                let response = cors::preflight(&self.engine, &self.gateway, &parts, &target);
                let response = Box::pin(response).await;
                let response = response.unwrap_or_else(answers::error_response);
                return answers::finish(response, false, None, &path, &id);
            }
            let cors = if parts.headers.contains_key(http::header::ORIGIN) {
                Box::pin(cors::allowed(&self.engine, &self.gateway, &parts, &target))
                    .await
                    .ok()
                    .flatten()
            } else {
                None
            };
            if is_sts {
                let mut response = self.sts.call(Request::from_parts(parts, body)).await;
                response.headers_mut().extend(cors.into_iter().flatten());
                return response;
            }
            let is_listening = target.is_bucket && Listeners::takes(&parts);
            let class = class_of(&parts, &target);
            let range = parts.headers.get(RANGE).cloned();
            let body = RequestBody::new(&parts, Body::new(body));
            let prepared =
                wire::prepare(&self.auth, &self.xml_memory, parts, body.clone(), &target).await;
            let signer =
                prepared.as_ref().ok().and_then(|request| request.extensions().get::<Signer>());
            let grant = signer.and_then(|signer| match signer.principal {
                Principal::TableReader(grant) => Some(grant),
                _ => None,
            });
            let arrival = body.arrival();
            let finish = |answer| answers::finish(answer, is_head, range.as_ref(), &path, &id);
            let handler = async {
                match prepared {
                    Ok(request) if is_listening => {
                        let listening = self.listeners.call(
                            request.into_parts().0,
                            target.bucket.as_ref().map_or("", |name| name.as_str()),
                        );
                        match Box::pin(listening).await {
                            Ok(response) => response,
                            Err(error) => finish(answers::error_response(error)),
                        }
                    }
                    Ok(request) => {
                        // `limit_file_read` admits the requests of recipients.
                        let class = class.filter(|_| grant.is_none());
                        self.admit_and_run(request, class, body, finish).await
                    }
                    Err(error) => finish(answers::error_response(error)),
                }
            };
            let mut answer = match grant {
                Some(grant) => {
                    let ingress = info.map(|info| info.ingress).unwrap_or_default();
                    self.gateway
                        .limit_file_read(grant, &method, ingress, arrival, Box::pin(handler))
                        .await
                }
                None => handler.await,
            };
            answer.headers_mut().extend(cors.into_iter().flatten());
            if let Some(info) = info {
                tracing::debug!(
                    path,
                    remote = %info.remote,
                    status = answer.status().as_u16(),
                    elapsed_ms = started.elapsed().as_secs_f64() * 1e3,
                    "s3 request"
                );
            }
            answer
        })
    }

    /// Runs a request once admission control allows it. One without credentials is denied without any work.
    async fn admit_and_run(
        &self,
        request: Request<s3s::Body>,
        class: Option<RequestClass>,
        raw_body: RequestBody,
        finish: impl FnOnce(Response<s3s::Body>) -> Response<Body>,
    ) -> Response<Body> {
        let (mut parts, body) = request.into_parts();
        let (Some(class), Some(signer)) = (class, parts.extensions.get_mut::<Signer>()) else {
            return finish(self.run(Request::from_parts(parts, body)).await);
        };
        let ticket =
            match self.gateway.admit_s3(&signer.principal, class, &parts.method, &raw_body).await {
                Ok(ticket) => ticket,
                Err(refusal) => return refusal,
            };
        if ticket.has_waited() {
            let current = self.gateway.reauthenticate(&signer.principal).await;
            match current {
                Ok(principal) => signer.principal = principal,
                Err(error) => return finish(answers::error_response(from_auth(error))),
            }
        }
        let party = signer.principal.party();
        ticket.respond(finish(party.scope(self.run(Request::from_parts(parts, body))).await))
    }

    async fn run(&self, mut request: Request<s3s::Body>) -> Response<s3s::Body> {
        let form = request.extensions_mut().remove::<Success>();
        let mut response = self.service.call(request).await.unwrap_or_else(|error| {
            tracing::warn!(error = ?error, "request could not be handled");
            answers::error_response(S3Error::new(S3ErrorCode::InternalError))
        });
        if let Some(form) = form {
            form.apply(&mut response);
        }
        response
    }
}

/// The class of a request in admission control. A bucket's policy has none, because changing it may revoke access.
fn class_of(parts: &http::request::Parts, target: &Target) -> Option<RequestClass> {
    let is_object = target.bucket.is_some() && !target.is_bucket;
    let query = parts.uri.query().unwrap_or_default();
    match parts.method {
        Method::GET if is_object => Some(RequestClass::Download),
        Method::PUT if is_object => Some(RequestClass::Upload),
        // An HTML form.
        Method::POST if query.is_empty() => Some(RequestClass::Upload),
        _ if target.is_bucket && matches!(query, "policy" | "policy=") => None,
        _ => Some(RequestClass::Metadata),
    }
}

fn config() -> S3Config {
    let mut config = S3Config::default();
    // Complete with 10,000 parts and DeleteObjects with 1,000 long keys fit.
    config.xml_max_body_size = wire::XML_BODY_MAX;
    // Uploads by HTML form arrive as PutObject; should one get by, it has no room.
    config.post_object_max_file_size = 0;
    // The operations check lengths themselves, and tell a missing one from an empty body.
    config.put_object_max_size = None;
    config.normalize_content_length = false;
    // A request is routed by its method and subresources, whatever its `x-id` claims.
    config.operation_id_routing = false;
    config
}

struct Hosts(BucketHosts);

impl S3Host for Hosts {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        let found = VirtualHost::new(host);
        Ok(match self.0.bucket(host) {
            Some(bucket) => found.with_bucket(bucket),
            None => found,
        })
    }
}
