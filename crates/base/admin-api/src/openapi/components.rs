//! What the operations of the OpenAPI document have in common: signing, headers and errors.

use crate::CONFIRM_HEADER;
use serde_json::{Value, json};

pub(super) const DESCRIPTION: &str = "JSON over HTTP, signed with AWS Signature Version 4.

A request to a path below `/plan` is validated and authorised like the change at the rest of that path. It changes nothing, \
and returns a `Plan`. Warnings are in the field `warnings` of a response.

Newer servers may add response fields, enum values and error codes. Requests omit the fields that they don't set, instead of \
sending null. Declarations and table options refuse unknown fields, although their schemas allow them for responses.";

/// The errors of one status.
pub(super) struct ErrorStatus {
    pub(super) status: &'static str,
    /// The name of its response in the document.
    pub(super) name: &'static str,
    description: &'static str,
}

pub(super) const ERRORS: &[ErrorStatus] = &[
    ErrorStatus {
        status: "400",
        name: "BadRequest",
        description: "The request is invalid: `InvalidArgument`, `InvalidCredentials`, `LimitReached`, `NotPlannable`, \
                      `TableUnreadable` or a code of the route.",
    },
    ErrorStatus {
        status: "401",
        name: "Unauthenticated",
        description: "The signature is not accepted: `MissingCredentials`, `InvalidAccessKeyId`, `InvalidCredentials` or \
                      `SignatureDoesNotMatch`.",
    },
    ErrorStatus {
        status: "403",
        name: "Forbidden",
        description: "The request is not allowed: `AccessDenied`, `InvalidCredentials`, `RequestTimeTooSkewed`, \
                      `QuotaExceeded` or `ReadOnlyStandby`.",
    },
    ErrorStatus {
        status: "404",
        name: "NotFound",
        description: "An object does not exist: `NotFound`, or a code that names its kind, such as `NoSuchShare`, `NoSuchRecipient`, \
                      `NoSuchTable`, `NoSuchToken`, `NoSuchBucket` or `NoSuchUser`.",
    },
    ErrorStatus {
        status: "409",
        name: "Conflict",
        description: "`ConfirmationRequired`: the message says what the change would do; repeat it with `lakeport-confirm: true`. \
                      `AlreadyExists`: the name is taken, or `If-None-Match` has failed. Some routes have further codes.",
    },
    ErrorStatus {
        status: "412",
        name: "PreconditionFailed",
        description: "`Changed`: the object was modified, and `changes` says how. `InUse`, `WrongState` or a code of the route: \
                      the present state does not permit the change.",
    },
    ErrorStatus {
        status: "503",
        name: "Unavailable",
        description: "A temporary failure: `Unavailable`, `NodeStarting`, `OutcomeUnknown` or a code of the route. A change may \
                      have been made.",
    },
    ErrorStatus {
        status: "default",
        name: "Error",
        description: "Another error, such as `TooLarge` (413), `Internal` (500), `NotImplemented` (501) or `StorageFull` (507).",
    },
];

pub(super) fn reference(kind: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{kind}/{name}") })
}

/// OpenAPI has no type for SigV4. Generators know it by the extension of Amazon API Gateway.
pub(super) fn signature() -> Value {
    json!({
        "type": "apiKey",
        "in": "header",
        "name": "Authorization",
        "x-amazon-apigateway-authtype": "awsSigv4",
        "description": "AWS Signature Version 4 with an access key, for the service `s3` or `lakeport`. The header \
                        `x-amz-content-sha256` must have the SHA-256 of the body. Temporary credentials also send \
                        `x-amz-security-token`.",
    })
}

pub(super) fn parameters() -> Value {
    let header = |name: &str, schema: Value, description: &str| json!({ "name": name, "in": "header", "schema": schema, "description": description });
    json!({
        "Confirm": header(
            CONFIRM_HEADER,
            json!({ "type": "boolean" }),
            "Confirms a change that otherwise gets 409 `ConfirmationRequired`.",
        ),
        "IfMatch": header(
            "If-Match",
            json!({ "type": "string", "examples": ["\"7\""] }),
            "The object's `revision` in quotes, or its `ETag`. If the object was edited since, the response is 412 `Changed`.",
        ),
        "IfNoneMatch": header(
            "If-None-Match",
            json!({ "type": "string", "enum": ["*"] }),
            "Requires that the object does not exist yet. Otherwise the response is 409 `AlreadyExists`.",
        ),
    })
}

pub(super) fn headers() -> Value {
    let header = |description: &str| json!({ "required": true, "schema": { "type": "string" }, "description": description });
    json!({
        "ETag": header("The object's revision in quotes, for `If-Match`."),
        "RequestId": header("Identifies the request in the server's log and in the audit log."),
    })
}

/// The headers of every response.
pub(super) fn common_headers() -> Value {
    json!({ "x-request-id": reference("headers", "RequestId") })
}

/// The responses of [`ERRORS`], which all have this content.
pub(super) fn errors(content: &Value) -> Value {
    let response = |error: &ErrorStatus| json!({ "description": error.description, "headers": common_headers(), "content": content });
    Value::Object(ERRORS.iter().map(|error| (error.name.to_owned(), response(error))).collect())
}
