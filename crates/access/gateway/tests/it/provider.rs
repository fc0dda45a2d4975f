//! An identity provider on a port of its own, and the tokens that it signs.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::StatusCode;
use lakeport_proto::control::{IdentityProviderRow, PutIdentityProvider, command};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::net::TcpListener;

/// A key that tokens are signed with.
pub(crate) struct Key {
    id: &'static str,
    pair: Ed25519KeyPair,
}

impl Key {
    pub(crate) fn new(id: &'static str) -> Self {
        let pair = Ed25519KeyPair::generate().unwrap();
        Self { id, pair }
    }

    fn public(&self) -> Value {
        let x = URL_SAFE_NO_PAD.encode(self.pair.public_key().as_ref());
        json!({"kty": "OKP", "crv": "Ed25519", "use": "sig", "kid": self.id, "x": x})
    }

    pub(crate) fn sign(&self, claims: &Value) -> String {
        let header = json!({"alg": "EdDSA", "typ": "JWT", "kid": self.id});
        let part = |json: &Value| URL_SAFE_NO_PAD.encode(json.to_string());
        let message = format!("{}.{}", part(&header), part(claims));
        let signature = self.pair.sign(message.as_bytes());
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

#[derive(Default)]
struct Published {
    issuer: String,
    keys: Vec<Value>,
    is_down: bool,
    /// How often somebody wanted the keys.
    n_requested: usize,
}

pub(crate) struct Provider {
    pub(crate) issuer: String,
    published: Arc<Mutex<Published>>,
}

impl Provider {
    /// One that has this key.
    pub(crate) async fn new(key: &Key) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}/realm", listener.local_addr().unwrap());
        let published =
            Arc::new(Mutex::new(Published { issuer: issuer.clone(), ..Published::default() }));
        let routes = Router::new()
            .route("/realm/{*document}", get(answer))
            .with_state(Arc::clone(&published));
        tokio::spawn(async move { axum::serve(listener, routes).await });
        let provider = Self { issuer, published };
        provider.has(&[key]);
        provider
    }

    pub(crate) fn has(&self, keys: &[&Key]) {
        self.published.lock().keys = keys.iter().map(|key| key.public()).collect();
    }

    pub(crate) fn set_down(&self, is_down: bool) {
        self.published.lock().is_down = is_down;
    }

    pub(crate) fn n_requested(&self) -> usize {
        self.published.lock().n_requested
    }

    /// The provider as the store knows it, with the application `lakeport` and the claim `policy`, which may
    /// name every policy.
    pub(crate) fn row(&self, name: &str) -> IdentityProviderRow {
        IdentityProviderRow {
            name: name.to_owned(),
            provider_id: Bytes::from_static(&[7; 16]),
            enabled: true,
            config_url: format!("{}/.well-known/openid-configuration", self.issuer),
            issuer: self.issuer.clone(),
            audiences: vec!["lakeport".to_owned()],
            policy_claim: "policy".to_owned(),
            allowed_policies: vec!["*".to_owned()],
            ..IdentityProviderRow::default()
        }
    }

    /// The same, whose tokens all give `policies`, if they are about one of `subjects`.
    pub(crate) fn role(
        &self,
        name: &str,
        policies: &[&str],
        subjects: &[&str],
    ) -> IdentityProviderRow {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        IdentityProviderRow {
            policy_claim: String::new(),
            allowed_policies: vec![],
            role_policies: owned(policies),
            subjects: owned(subjects),
            ..self.row(name)
        }
    }
}

pub(crate) fn put(row: IdentityProviderRow) -> command::Kind {
    command::Kind::PutIdentityProvider(PutIdentityProvider { provider: Some(row), based_on: None })
}

async fn answer(
    State(published): State<Arc<Mutex<Published>>>,
    Path(document): Path<String>,
) -> Response {
    let mut published = published.lock();
    if published.is_down {
        return StatusCode::BAD_GATEWAY.into_response();
    }
    let issuer = &published.issuer;
    match document.as_str() {
        "keys" => {
            published.n_requested += 1;
            Json(json!({ "keys": published.keys })).into_response()
        }
        ".well-known/openid-configuration" => {
            Json(json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys")})).into_response()
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}
