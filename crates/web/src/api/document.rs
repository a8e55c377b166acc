//! The parts of the OpenAPI document that all operations share.

use serde_json::{Map, Value, json};
use utoipa::OpenApi;

use crate::problem::{CONTENT_TYPE_PROBLEM, ProblemDetails};

const DESCRIPTION: &str = "\
Administration, ingest, orders and outcomes of an Ordo cluster.

Send a token as `Authorization: Bearer TOKEN`. It is passed to the cluster, which checks its roles and writes the audit \
trail. The header `Ordo-Why` gives the reason for the audit row. Errors are problem details (RFC 9457).

Times named `*_at_ms` or `since_ms` are milliseconds since 1970 (UTC). In a request, an omitted number, text or flag is \
0, empty or false, which selects the default. A key is text, or `hex:` followed by hexadecimal digits. Responses may get \
more fields in later versions.";

/// The error responses that any operation may return, as (HTTP status, component name, description).
#[rustfmt::skip]
const ERRORS: [(&str, &str, &str); 10] = [
    ("400", "Invalid", "A parameter, header or field is invalid."),
    ("401", "Unauthenticated", "The token is missing, unknown, expired or revoked."),
    ("403", "Forbidden", "The caller lacks the role, or the Host or Origin is not allowed."),
    ("404", "NotFound", "Something that the request names does not exist."),
    ("409", "Conflict", "The current state does not allow it. Nothing changed."),
    ("429", "BackPressure", "A limit was reached. Nothing changed; retry after the delay."),
    ("503", "Unavailable", "No node could execute it in time. Nothing changed; retry after the delay."),
    ("504", "OutcomeUnknown", "It may or may not have been executed."),
    ("4XX", "OtherClientError", "408: the body came too slowly. 410: no longer kept. 413: too large. 415: compressed, multipart, or not JSON."),
    ("5XX", "OtherServerError", "501: it needs newer nodes. 502: a node failed."),
];

#[derive(OpenApi)]
#[openapi(components(schemas(ProblemDetails, ordo_operations::WatchEvent)))]
struct Base;

pub(super) fn base() -> utoipa::openapi::OpenApi {
    Base::openapi()
}

/// Returns the finished OpenAPI document as JSON. Adds the title, the authentication scheme, and to every operation the
/// shared error responses and the `Ordo-Why` header.
pub(super) fn complete(operations: &utoipa::openapi::OpenApi) -> String {
    let mut document = serde_json::to_value(operations).expect("the document is JSON");
    document["info"] = json!({
        "title": "Ordo HTTP API",
        "version": env!("CARGO_PKG_VERSION"),
        "description": DESCRIPTION,
        "license": { "name": env!("CARGO_PKG_LICENSE") },
    });
    // The empty alternative makes the token optional, because a server may be configured to forward anonymous calls.
    document["security"] = json!([{ "token": [] }, {}]);
    let components = &mut document["components"];
    components["securitySchemes"] = json!({ "token": { "type": "http", "scheme": "bearer" } });
    components["parameters"]["Why"] = json!({
        "name": "Ordo-Why",
        "in": "header",
        "description": "The reason, for the audit trail. At most 1,024 bytes of UTF-8.",
        "schema": { "type": "string", "maxLength": ordo_wire::limits::REASON_BYTES_MAX },
    });
    for (status, name, description) in ERRORS {
        components["responses"][name] = error_response(status, description);
    }
    let paths = document["paths"].as_object_mut();
    let paths = paths.into_iter().flat_map(Map::values_mut);
    for operation in paths
        .filter_map(Value::as_object_mut)
        .flat_map(Map::values_mut)
    {
        for (status, name, _) in ERRORS {
            operation["responses"][status] =
                json!({ "$ref": format!("#/components/responses/{name}") });
        }
        let mut parameters = operation["parameters"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        parameters.push(json!({ "$ref": "#/components/parameters/Why" }));
        operation["parameters"] = parameters.into();
    }
    mark_unsigned(&mut document);
    format!("{document:#}")
}

/// Changes the formats of all unsigned integers in the document to `uint32` and `uint64`. utoipa emits `int32` and
/// `int64`, which cover only half of the unsigned range.
fn mark_unsigned(value: &mut Value) {
    if value["minimum"].as_f64().is_some_and(|least| least >= 0.0) {
        let unsigned = match value["format"].as_str() {
            Some("int32") => Some(("uint32", u64::from(u32::MAX))),
            Some("int64") => Some(("uint64", u64::MAX)),
            _ => None,
        };
        if let (Some((format, maximum)), Some(schema)) = (unsigned, value.as_object_mut()) {
            schema.insert("format".to_owned(), format.into());
            schema.entry("maximum").or_insert(maximum.into());
        }
    }
    match value {
        Value::Object(fields) => fields.values_mut().for_each(mark_unsigned),
        Value::Array(items) => items.iter_mut().for_each(mark_unsigned),
        _ => {}
    }
}

fn error_response(status: &str, description: &str) -> Value {
    let schema = json!({ "$ref": "#/components/schemas/ProblemDetails" });
    let mut response = json!({
        "description": description,
        "content": { CONTENT_TYPE_PROBLEM: { "schema": schema } },
    });
    if matches!(status, "429" | "503") {
        response["headers"]["Retry-After"] = json!({
            "description": "Seconds after which a retry makes sense.",
            "required": true,
            "schema": { "type": "integer", "minimum": 1 },
        });
    }
    response
}
