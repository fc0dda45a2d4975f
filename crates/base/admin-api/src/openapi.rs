//! The OpenAPI document, derived from routes and their types.

use crate::{BASE, ErrorResponse, Method, Payload, Route};
use std::collections::BTreeMap;
use utoipa::openapi::path::{HttpMethod, OperationBuilder, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::{
    ComponentsBuilder, Content, InfoBuilder, OpenApi, OpenApiBuilder, Paths, Ref, RefOr, Required,
    ResponseBuilder, Schema, Server,
};
use utoipa::{PartialSchema, ToSchema};

const JSON: &str = "application/json";

/// Collects the routes that a server serves.
#[derive(Default)]
pub struct Document {
    paths: Paths,
    schemas: BTreeMap<String, RefOr<Schema>>,
}

impl Document {
    /// Adds a route, with the schemas of its bodies.
    pub fn add<Request, Response, const N: usize>(&mut self, route: &Route<Request, Response, N>)
    where
        Request: Payload,
        Response: Payload,
    {
        let request = route.has_request_body().then(|| self.content::<Request>());
        let response = route.has_response_body().then(|| self.content::<Response>());
        let operation = OperationBuilder::new()
            .operation_id(Some(camel_case(route.name)))
            .summary(Some(route.summary.trim()))
            .description(Some(format!("Requires the permission `{}`.", route.action)));
        self.add_operation(route.method, route.path, operation, request, response);
    }

    /// Notes that the changes at a path can be planned.
    pub fn add_plan(&mut self, path: &str) {
        self.content::<crate::Plan>();
        let Some(item) = self.paths.paths.get_mut(path) else {
            return;
        };
        // Programs take every key of a path for a method, so the note goes into each operation.
        let note = format!(" Sent to `/plan{path}`, it changes nothing and returns a `Plan`.");
        let changes = [&mut item.post, &mut item.put, &mut item.patch, &mut item.delete];
        for operation in changes.into_iter().flatten() {
            let description = operation.description.get_or_insert_default();
            if !description.ends_with(&note) {
                description.push_str(&note);
            }
        }
    }

    fn add_operation(
        &mut self,
        method: Method,
        path: &str,
        mut operation: OperationBuilder,
        request: Option<Content>,
        response: Option<Content>,
    ) {
        let segments = path.split('/');
        for name in segments.filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}')) {
            let parameter = ParameterBuilder::new()
                .name(name)
                .parameter_in(ParameterIn::Path)
                .required(Required::True)
                .schema(Some(String::schema()));
            operation = operation.parameter(parameter.build());
        }
        if method != Method::Get {
            let confirmation = ParameterBuilder::new()
                .name(crate::CONFIRM_HEADER)
                .parameter_in(ParameterIn::Header)
                .required(Required::False)
                .description(Some(
                    "Confirms a change that otherwise gets 409 `ConfirmationRequired`.",
                ))
                .schema(Some(bool::schema()));
            operation = operation.parameter(confirmation.build());
        }
        let mut success = ResponseBuilder::new().description("Success");
        if let Some(body) = response {
            success = success.content(JSON, body);
        }
        let operation = operation
            .request_body(request.map(|body| RequestBodyBuilder::new().content(JSON, body).build()))
            .response("2XX", success)
            .response("4XX", Ref::from_response_name("Error"))
            .response("503", Ref::from_response_name("Error"));
        let method = match method {
            Method::Get => HttpMethod::Get,
            Method::Post => HttpMethod::Post,
            Method::Put => HttpMethod::Put,
            Method::Patch => HttpMethod::Patch,
            Method::Delete => HttpMethod::Delete,
        };
        self.paths.add_path_operation(path, vec![method], operation.build());
    }

    /// Registers the schema of `T` and those that it uses, and refers to it.
    fn content<T: ToSchema>(&mut self) -> Content {
        let mut schemas = vec![(T::name().into_owned(), T::schema())];
        T::schemas(&mut schemas);
        self.schemas.extend(schemas);
        Content::new(Some(Ref::from_schema_name(T::name())))
    }

    /// The finished document.
    pub fn build(mut self) -> OpenApi {
        let error = ResponseBuilder::new()
            .description("The cause of the error and its remedy")
            .content(JSON, self.content::<ErrorResponse>());
        let components =
            ComponentsBuilder::new().schemas_from_iter(self.schemas).response("Error", error);
        let info = InfoBuilder::new()
            .title("Lakeport admin API")
            .version(env!("CARGO_PKG_VERSION"))
            .description(Some("JSON over HTTP, signed with AWS Signature Version 4 (service s3)."));
        OpenApiBuilder::new()
            .info(info.build())
            .servers(Some([Server::new(BASE)]))
            .paths(self.paths)
            .components(Some(components.build()))
            .build()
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
    use crate::{DELETE_SHARE, UPDATE_SHARE};
    use serde_json::json;

    #[test]
    fn routes_are_described_with_the_schemas_they_use() {
        let mut document = Document::default();
        document.add(&UPDATE_SHARE);
        document.add(&DELETE_SHARE);
        let document = json!(document.build());
        let path = &document["paths"]["/shares/{share}"];
        assert_eq!(path["patch"]["operationId"], "updateShare");
        assert_eq!(path["patch"]["parameters"][0]["name"], "share");
        assert_eq!(path["delete"]["summary"], "Remove a share with its tokens");
        assert!(path["delete"].get("requestBody").is_none());
        assert!(path["delete"]["responses"]["2XX"].get("content").is_none());
        let schemas = document["components"]["schemas"].as_object().unwrap();
        assert_eq!(
            schemas.keys().map(String::as_str).collect::<Vec<_>>().join(" "),
            "Alteration ClientCheck CopyProgress Diagnostic Error ErrorBody NamespaceRef SchemaSource Share ShareChange ShareRule ShareSchema \
             SkippedTable SourceChange Table TableChange TableCheck TableOptions Volume VolumeChange Warning"
        );
        let required = json!(["name", "sourceType", "schema"]);
        assert_eq!(schemas["TableChange"]["required"], required);
    }
}
