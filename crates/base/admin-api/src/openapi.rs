//! The OpenAPI document, derived from routes and their types.

mod components;
mod schemas;

use crate::{BASE, ErrorResponse, Method, PLAN_BASE, Payload, Plan, Route};
use components::reference;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;
use utoipa::openapi::{RefOr, Schema};

/// Collects the routes that a server serves.
#[derive(Default)]
pub struct Document {
    /// Operations by path and method.
    paths: BTreeMap<String, BTreeMap<&'static str, Value>>,
    schemas: BTreeMap<String, Value>,
    /// Names of the schemas that a response can contain.
    in_responses: BTreeSet<String>,
}

/// The type of a request or response.
struct Body {
    name: String,
    /// Its schema, and those that it uses.
    schemas: Vec<(String, RefOr<Schema>)>,
}

impl Body {
    fn of<T: ToSchema>() -> Self {
        let name = T::name().into_owned();
        let mut schemas = vec![(name.clone(), T::schema())];
        T::schemas(&mut schemas);
        Self { name, schemas }
    }
}

impl Document {
    /// Adds a route and its plan, with the schemas of their bodies. `has_revision` says whether its path names an object
    /// whose revision the server checks for every change.
    pub fn add<Request, Response, const N: usize>(
        &mut self,
        route: &Route<Request, Response, N>,
        has_revision: bool,
    ) where
        Request: Payload,
        Response: Payload,
    {
        let request = route.has_request_body().then(Body::of::<Request>);
        let response = route.has_response_body().then(Body::of::<Response>);
        self.add_operations(&route.untyped(), has_revision, request, response);
    }

    /// The part of [`Self::add`] that is not compiled again for each route.
    fn add_operations(
        &mut self,
        route: &Route<(), (), 0>,
        has_revision: bool,
        request: Option<Body>,
        response: Option<Body>,
    ) {
        let is_conditional = route.method != Method::Get && (has_revision || route.is_conditional);
        let response = response.map(|body| self.register_response(body));
        let mut operation = json!({
            "operationId": camel_case(route.name),
            "tags": [route.path.split('/').nth(1)],
            "summary": route.summary.trim(),
            "description": format!("Requires the permission `{}`.", route.action),
            "parameters": parameters(route.method, route.path, is_conditional),
            "responses": responses(response, route.is_tagged),
        });
        if let Some(body) = request {
            operation["requestBody"] = json!({ "required": true, "content": self.register(body) });
        }
        let method = method_name(route.method);
        if route.is_planned {
            let mut plan = operation.clone();
            plan["operationId"] = camel_case(&format!("PLAN_{}", route.name)).into();
            plan["summary"] = format!("Dry run: {}", route.summary.trim()).into();
            plan["responses"] = responses(Some(self.register_response(Body::of::<Plan>())), false);
            let path = format!("{}{}", &PLAN_BASE[BASE.len()..], route.path);
            self.paths.entry(path).or_default().insert(method, plan);
        }
        self.paths.entry(route.path.to_owned()).or_default().insert(method, operation);
    }

    /// Registers the schemas of a body, and returns the content that refers to it.
    fn register(&mut self, body: Body) -> Value {
        for (name, schema) in body.schemas {
            let schema = json!(schema);
            let known = self.schemas.entry(name.clone()).or_insert_with(|| schema.clone());
            debug_assert_eq!(*known, schema, "two types have the schema name {name}");
        }
        content(&body.name)
    }

    fn register_response(&mut self, body: Body) -> Value {
        self.in_responses.extend(body.schemas.iter().map(|(name, _)| name.clone()));
        self.register(body)
    }

    /// The finished document.
    pub fn build(mut self) -> Value {
        let error = self.register_response(Body::of::<ErrorResponse>());
        for (name, schema) in &mut self.schemas {
            schemas::remove_nulls(schema);
            if self.in_responses.contains(name) {
                schemas::open(schema);
            }
        }
        json!({
            "openapi": "3.1.0",
            "info": {
                "title": "Lakeport admin API",
                "version": env!("CARGO_PKG_VERSION"),
                "description": components::DESCRIPTION,
            },
            "servers": [{ "url": BASE }],
            "security": [{ "sigV4": [] }],
            "paths": self.paths,
            "components": {
                "securitySchemes": { "sigV4": components::signature() },
                "parameters": components::parameters(),
                "headers": components::headers(),
                "responses": components::errors(&error),
                "schemas": self.schemas,
            },
        })
    }
}

fn content(schema: &str) -> Value {
    json!({ "application/json": { "schema": reference("schemas", schema) } })
}

fn parameters(method: Method, path: &str, is_conditional: bool) -> Vec<Value> {
    let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let in_path = names.map(
        |name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }),
    );
    let headers = [
        ("Confirm", method != Method::Get),
        ("IfMatch", is_conditional),
        // A POST creates something below the object that has the revision.
        ("IfNoneMatch", is_conditional && method != Method::Post),
    ];
    let headers = headers.into_iter().filter(|(_, applies)| *applies);
    in_path.chain(headers.map(|(name, _)| reference("parameters", name))).collect()
}

fn responses(body: Option<Value>, is_tagged: bool) -> Value {
    let mut success = json!({ "description": "Success", "headers": components::common_headers() });
    if let Some(body) = body {
        success["content"] = body;
    }
    if is_tagged {
        success["headers"]["ETag"] = reference("headers", "ETag");
    }
    let mut all = json!({ "2XX": success });
    for error in components::ERRORS {
        all[error.status] = reference("responses", error.name);
    }
    all
}

fn method_name(method: Method) -> &'static str {
    match method {
        Method::Get => "get",
        Method::Post => "post",
        Method::Put => "put",
        Method::Patch => "patch",
        Method::Delete => "delete",
    }
}

/// `LIST_USERS` as `listUsers`.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut id = words.next().unwrap_or_default().to_lowercase();
    for (first, rest) in words.filter_map(|word| word.split_at_checked(1)) {
        id.push_str(first);
        id.push_str(&rest.to_lowercase());
    }
    id
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        DELETE_SHARE, GET_SHARE_CONFIG, GET_SPACE, START_HEAL, UPDATE_RECIPIENT, UPDATE_SHARE,
    };

    #[test]
    fn routes_are_described_with_the_schemas_they_use() {
        let mut document = Document::default();
        document.add(&UPDATE_SHARE, true);
        document.add(&DELETE_SHARE, true);
        let document = document.build();
        let path = &document["paths"]["/shares/{share}"];
        assert_eq!(path["patch"]["operationId"], "updateShare");
        assert_eq!(path["patch"]["parameters"][0]["name"], "share");
        assert_eq!(path["delete"]["summary"], "Remove a share with its tokens");
        assert!(path["delete"].get("requestBody").is_none());
        assert!(path["delete"]["responses"]["2XX"].get("content").is_none());
        let schemas = &document["components"]["schemas"];
        let text = document.to_string();
        let references = text.split("#/components/schemas/").skip(1);
        let referenced: BTreeSet<&str> =
            references.filter_map(|rest| rest.split('"').next()).collect();
        let declared = schemas.as_object().unwrap().keys().map(String::as_str);
        assert_eq!(referenced, declared.collect());
        assert_eq!(schemas["TableChange"]["required"], json!(["name", "sourceType", "schema"]));
    }

    #[test]
    fn plans_preconditions_and_tags_follow_the_declaration() {
        let mut document = Document::default();
        document.add(&DELETE_SHARE, true);
        document.add(&GET_SHARE_CONFIG, true);
        document.add(&START_HEAL, false);
        let paths = &document.build()["paths"];
        let delete = &paths["/shares/{share}"]["delete"];
        let plan = &paths["/plan/shares/{share}"]["delete"];
        assert_eq!(plan["operationId"], "planDeleteShare");
        assert_eq!(plan["responses"]["2XX"]["content"], content("Plan"));
        assert_eq!(plan["parameters"], delete["parameters"]);
        assert_eq!(delete["parameters"][2], reference("parameters", "IfMatch"));
        assert!(paths.get("/plan/heal").is_none());
        assert_eq!(
            paths["/heal"]["post"]["parameters"],
            json!([reference("parameters", "Confirm")])
        );
        let read = &paths["/shares/{share}/config"]["get"];
        assert_eq!(read["responses"]["2XX"]["headers"]["ETag"], reference("headers", "ETag"));
        assert_eq!(read["parameters"].as_array().unwrap().len(), 1);
    }

    #[test]
    fn only_requests_are_closed() {
        let mut document = Document::default();
        document.add(&UPDATE_SHARE, true);
        document.add(&UPDATE_RECIPIENT, true);
        document.add(&GET_SPACE, false);
        let schemas = &document.build()["components"]["schemas"];
        assert_eq!(schemas["RecipientChange"]["additionalProperties"], false);
        assert_eq!(schemas["TableOptions"]["additionalProperties"], true);
        assert_eq!(schemas["TableOptions"]["properties"]["rowFilter"]["type"], "string");
        assert!(schemas["Holder"].get("enum").is_none());
        assert!(schemas["Holder"]["description"].as_str().unwrap().contains("`garbage`"));
    }
}
