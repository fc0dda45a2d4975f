//! Signs requests that the server sends to its own APIs, within the process.

use crate::authn::sigv4::{Scope, sign_headers, verify::amz_date};
use crate::gateway::Gateway;
use crate::http::request::{Ingress, RequestInfo};
use axum::body::Body;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{Method, Request};
use lakeport_types::RequestId;
use std::net::Ipv4Addr;

const LOCALHOST: &str = "localhost";

impl Gateway {
    /// A JSON request with the root's signature. `path` must need no percent-encoding.
    pub fn own_request(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<Request<Body>, http::Error> {
        let root = &self.root;
        let now = self.clock.wall();
        let scope = Scope {
            date: amz_date(now).chars().take("YYYYMMDD".len()).collect(),
            region: "us-east-1".to_owned(),
            service: "s3".to_owned(),
        };
        let key = self.keys.get(&root.access_key, &root.secret_key, &scope);
        let id = &root.access_key;
        let verb = method.as_str();
        let signed = sign_headers(&key, id, &scope, now, verb, LOCALHOST, path, &[], &body);
        Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, LOCALHOST)
            .header(CONTENT_TYPE, "application/json")
            .header(AUTHORIZATION, signed.authorization)
            .header("x-amz-date", signed.amz_date)
            .header("x-amz-content-sha256", signed.content_sha256)
            .extension(RequestInfo {
                id: RequestId(self.random.next_u64()),
                remote: Ipv4Addr::LOCALHOST.into(),
                secure: false,
                ingress: Ingress::Direct,
            })
            .body(Body::from(body))
    }
}
