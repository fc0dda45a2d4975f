//! Binds handlers to routes. The OpenAPI document lists exactly the routes that were bound, and a handler whose bodies
//! differ from its route's does not compile.

use crate::condition::Target;
use crate::error::{AdminError, auth_error};
use crate::json::Body;
use crate::request::{self, Change};
use crate::router::Admin;
use axum::extract::{Path, Request as HttpRequest, State};
use axum::handler::Handler;
use axum::routing::MethodFilter;
use axum::{Json, Router};
use http::{HeaderMap, StatusCode};
use lakeport_admin_api::{BASE, Document, Method, PLAN_BASE, Payload, Route};
use lakeport_gateway::{Caller, Gateway, Proof, Resource};
use lakeport_iam::Action;
use std::sync::Arc;

pub(crate) struct Routes {
    served: lakeport_gateway::Routes<Admin>,
    document: Document,
}

impl Routes {
    pub(crate) fn new(gateway: Arc<Gateway>) -> Self {
        Self {
            served: lakeport_gateway::Routes::new(gateway, Proof::Signed, auth_error),
            document: Document::default(),
        }
    }

    pub(crate) fn with(self, module: fn(Self) -> Self) -> Self {
        module(self)
    }

    /// Serves a route. The handler must call [`Caller::authorize`], which checks the route's permission.
    pub(crate) fn on<Request, Response, const N: usize, H, T, Args>(
        mut self,
        route: &Route<Request, Response, N>,
        handler: H,
    ) -> Self
    where
        Request: Payload,
        Response: Payload,
        H: Handler<T, Admin> + Signature<Args, Request = Request, Response = Response>,
        T: 'static,
    {
        let method = match route.method {
            Method::Get => MethodFilter::GET,
            Method::Post => MethodFilter::POST,
            Method::Put => MethodFilter::PUT,
            Method::Patch => MethodFilter::PATCH,
            Method::Delete => MethodFilter::DELETE,
        };
        self.document.add(route, Target::of(route.path, "").is_some());
        let handler: request::Handler =
            Arc::new(move |request, admin| Box::pin(handler.clone().call(request, admin)));
        self.bind(method, route.path, route.action, route.is_planned, handler)
    }

    /// A route that is not a `GET` is also served below [`PLAN_BASE`].
    fn bind(
        mut self,
        method: MethodFilter,
        path: &'static str,
        action: Action,
        is_planned: bool,
        handler: request::Handler,
    ) -> Self {
        if method == MethodFilter::GET {
            let get =
                move |State(admin): State<Admin>, request: HttpRequest| handler(request, admin);
            self.served = self.served.on(method, &format!("{BASE}{path}"), action, get);
            return self;
        }
        for base in [BASE, PLAN_BASE] {
            let is_plan = base == PLAN_BASE;
            let change = Change { path, is_planned, is_plan, handler: Arc::clone(&handler) };
            let serve = move |State(admin): State<Admin>, caller: Caller, request: HttpRequest| {
                change.serve(admin, caller, request)
            };
            self.served = self.served.on(method, &format!("{base}{path}"), action, serve);
        }
        self
    }

    /// Adds the route of the OpenAPI document.
    pub(crate) fn finish(self, admin: Admin) -> Router {
        let document = Arc::new(self.document.build());
        let get_document = move |caller: Caller| async move {
            caller.authorize(&Resource::Server).await?;
            Ok::<_, AdminError>(Json(document.as_ref().clone()))
        };
        let path = format!("{BASE}/openapi.json");
        self.served.on(MethodFilter::GET, &path, Action::ServerInfo, get_document).with_state(admin)
    }
}

/// The bodies that a handler takes and returns.
pub(crate) trait Signature<Args> {
    type Request;
    type Response;
}

/// The last argument of a handler, which is the request body if there is one.
pub(crate) trait LastArgument {
    type Request;
}

impl<T> LastArgument for Body<T> {
    type Request = T;
}

impl LastArgument for Caller {
    type Request = ();
}

impl<T> LastArgument for Path<T> {
    type Request = ();
}

impl LastArgument for HeaderMap {
    type Request = ();
}

/// What a handler returns on success.
pub(crate) trait Success {
    type Response;
}

impl Success for StatusCode {
    type Response = ();
}

impl<T> Success for Json<T> {
    type Response = T;
}

impl<T> Success for (StatusCode, Json<T>) {
    type Response = T;
}

macro_rules! signature {
    ($($argument:ident),+) => {
        impl<F, Fut, R, $($argument,)+ Last> Signature<($($argument,)+ Last)> for F
        where
            F: FnOnce($($argument,)+ Last) -> Fut,
            Fut: Future<Output = Result<R, AdminError>>,
            R: Success,
            Last: LastArgument,
        {
            type Request = Last::Request;
            type Response = R::Response;
        }
    };
}

signature!(A);
signature!(A, B);
signature!(A, B, C);
signature!(A, B, C, D);
