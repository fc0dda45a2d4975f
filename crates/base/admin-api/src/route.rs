//! A route: method, path, permission and body types, declared once.

use lakeport_iam::Action;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::TypeId;
use std::marker::PhantomData;
use utoipa::ToSchema;

/// Prefix of every route's path.
pub const BASE: &str = "/_lakeport/admin/v1";

/// Replaces [`BASE`] to get the [`crate::Plan`] of a change.
pub const PLAN_BASE: &str = "/_lakeport/admin/v1/plan";

/// The HTTP methods that the API uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Method {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

/// The type of a request or response body.
pub trait Payload: Serialize + DeserializeOwned + ToSchema + 'static {}

impl<T: Serialize + DeserializeOwned + ToSchema + 'static> Payload for T {}

/// A route with `N` path parameters. `Request` and `Response` are its JSON bodies, or `()` if there is none.
pub struct Route<Request, Response, const N: usize> {
    /// HTTP method.
    pub method: Method,
    /// Path below [`BASE`], with parameters in braces.
    pub path: &'static str,
    /// The permission that every caller needs. A handler may require more, depending on the request.
    pub action: Action,
    /// Whether the same request below [`PLAN_BASE`] returns a [`crate::Plan`]. Other routes refuse that.
    pub is_planned: bool,
    /// Whether its handler checks `If-Match` itself. The server does that for most objects.
    pub(crate) is_conditional: bool,
    /// Whether its response has the object's revision as an `ETag`.
    pub(crate) is_tagged: bool,
    /// Name of the constant, from which the operation ID is derived.
    pub(crate) name: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) bodies: PhantomData<fn(Request) -> Response>,
}

/// The flags of [`routes!`].
impl<Request, Response, const N: usize> Route<Request, Response, N> {
    pub(crate) const fn planned(mut self) -> Self {
        self.is_planned = true;
        self
    }

    pub(crate) const fn conditional(mut self) -> Self {
        self.is_conditional = true;
        self
    }

    pub(crate) const fn tagged(mut self) -> Self {
        self.is_tagged = true;
        self
    }
}

impl<Request: Payload, Response: Payload, const N: usize> Route<Request, Response, N> {
    /// The absolute path with its parameters filled in, not percent-encoded.
    pub fn path_with(&self, params: [&str; N]) -> String {
        let mut params = params.into_iter();
        let segments = self.path.split('/').map(|segment| {
            if segment.starts_with('{') { params.next().unwrap_or_default() } else { segment }
        });
        format!("{BASE}{}", segments.collect::<Vec<_>>().join("/"))
    }

    /// The path at which the same request returns its [`crate::Plan`].
    pub fn plan_path_with(&self, params: [&str; N]) -> String {
        self.path_with(params).replacen(BASE, PLAN_BASE, 1)
    }

    /// The same route without the types of its bodies and parameters.
    pub(crate) fn untyped(&self) -> Route<(), (), 0> {
        Route {
            method: self.method,
            path: self.path,
            action: self.action,
            is_planned: self.is_planned,
            is_conditional: self.is_conditional,
            is_tagged: self.is_tagged,
            name: self.name,
            summary: self.summary,
            bodies: PhantomData,
        }
    }

    /// Whether the request has a body.
    pub fn has_request_body(&self) -> bool {
        TypeId::of::<Request>() != TypeId::of::<()>()
    }

    /// Whether a successful response has a body.
    pub fn has_response_body(&self) -> bool {
        TypeId::of::<Response>() != TypeId::of::<()>()
    }
}

pub(crate) const fn count_params(path: &str) -> usize {
    let mut count = 0;
    let mut at = 0;
    while at < path.len() {
        if path.as_bytes()[at] == b'{' {
            count += 1;
        }
        at += 1;
    }
    count
}

/// Declares routes as `NAME: Method "/path/{param}", Permission, Request => Response;`. The flags `planned`, `conditional`
/// and `tagged` may follow the response, after commas. The doc comment is the summary in the OpenAPI document.
macro_rules! routes {
    ($(
        $(#[doc = $summary:literal])+
        $name:ident: $method:ident $path:literal, $action:ident, $request:ty => $response:ty $(, $flag:ident)*;
    )+) => {$(
        $(#[doc = $summary])+
        pub const $name: $crate::Route<$request, $response, { $crate::route::count_params($path) }> = $crate::Route {
            method: $crate::Method::$method,
            path: $path,
            action: lakeport_iam::Action::$action,
            is_planned: false,
            is_conditional: false,
            is_tagged: false,
            name: stringify!($name),
            summary: concat!($($summary),+),
            bodies: std::marker::PhantomData,
        }$(.$flag())*;
    )+};
}

#[cfg(test)]
mod tests {
    use crate::{CREATE_TOKEN, LIST_SHARES};

    #[test]
    fn parameters_are_inserted_as_they_are() {
        assert_eq!(LIST_SHARES.path_with([]), "/_lakeport/admin/v1/shares");
        assert_eq!(CREATE_TOKEN.path_with(["{a} b"]), "/_lakeport/admin/v1/shares/{a} b/tokens");
    }
}
