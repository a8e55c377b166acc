//! Requests that are answered without the cluster, and the OpenAPI document.

use std::collections::BTreeSet;
use std::net::TcpListener;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request};
use serde_json::Value;
use tower::ServiceExt;

use super::*;
use crate::config::Config;
use crate::problem::CONTENT_TYPE_PROBLEM;

const JSON: (&str, &str) = ("content-type", "application/json");

/// A router whose cluster is a socket that never answers.
struct Site {
    router: Router,
    node: TcpListener,
}

impl Site {
    fn new(anonymous: bool) -> Self {
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let config = Config {
            cluster: vec![node.local_addr().unwrap().to_string()],
            anonymous,
            ..Config::default()
        };
        Self {
            router: crate::server::router(&App::for_test(config)),
            node,
        }
    }

    /// Sends a request that must fail, and returns the headers and the problem.
    async fn refuses(
        &self,
        line: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> (HeaderMap, Value) {
        let (method, uri) = line.split_once(' ').unwrap();
        let mut request = Request::builder()
            .method(method)
            .uri(uri)
            .header("host", "localhost");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(body.to_owned())).unwrap();
        let (head, body) = self
            .router
            .clone()
            .oneshot(request)
            .await
            .unwrap()
            .into_parts();
        assert_eq!(head.headers[CONTENT_TYPE], CONTENT_TYPE_PROBLEM, "{line}");
        assert_eq!(head.headers["cache-control"], "no-store", "{line}");
        let problem: Value =
            serde_json::from_slice(&to_bytes(body, usize::MAX).await.unwrap()).unwrap();
        assert_eq!(problem["status"], head.status.as_u16(), "{line}");
        (head.headers, problem)
    }
}

fn document() -> Value {
    serde_json::from_str(&openapi()).unwrap()
}

/// The operations of the document, with their request lines.
fn documented(document: &Value) -> Vec<(String, &Value)> {
    let mut all = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            all.push((format!("{} {path}", method.to_uppercase()), operation));
        }
    }
    all
}

#[test]
fn the_document_has_unique_operations_and_every_schema_that_it_refers_to() {
    let document = document();
    let mut ids = BTreeSet::new();
    for (line, operation) in documented(&document) {
        assert!(
            ids.insert(operation["operationId"].as_str().unwrap()),
            "{line}"
        );
        assert!(operation["summary"].is_string(), "{line}");
    }
    assert!(ids.contains("send_message") && ids.contains("watch"));
    for rest in openapi().split("\"$ref\": \"#").skip(1) {
        let pointer = rest.split('"').next().unwrap();
        assert!(document.pointer(pointer).is_some(), "{pointer}");
    }
}

#[tokio::test]
async fn every_operation_needs_a_token_and_ignores_cookies() {
    let site = Site::new(false);
    for (line, _) in documented(&document()) {
        let (headers, problem) = site
            .refuses(&line, &[JSON, ("cookie", "ordo_session=x")], "{}")
            .await;
        assert_eq!(problem["reason"], "REASON_UNAUTHENTICATED", "{line}");
        assert_eq!(headers["www-authenticate"], "Bearer", "{line}");
    }
}

#[tokio::test]
async fn a_malformed_token_is_not_taken_for_none() {
    let site = Site::new(true);
    for value in ["Bearer short", "Basic YTpi", "Bearer", ""] {
        let (_, problem) = site
            .refuses("GET /api/v1/status", &[("authorization", value)], "")
            .await;
        assert_eq!(problem["status"], 401, "{value}");
    }
}

#[tokio::test]
async fn a_token_that_cannot_be_sent_in_plaintext_is_refused_for_good() {
    let mut site = Site::new(false);
    // Not a loopback address, but still this machine.
    let address = format!("0.0.0.0:{}", site.node.local_addr().unwrap().port());
    site.router = crate::server::router(&App::for_test(Config {
        cluster: vec![address],
        ..Config::default()
    }));
    let token = format!("Bearer {}", "x".repeat(40));
    let (_, problem) = site
        .refuses("GET /api/v1/status", &[("authorization", &token)], "")
        .await;
    assert_eq!(problem["status"], 401);
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.contains("`login_token_file`"), "{detail}");
}

#[tokio::test]
async fn every_kind_of_error_is_a_problem() {
    let site = Site::new(true);
    let create = "POST /api/v1/interfaces";
    let large = " ".repeat(300_000);
    let foreign = ("origin", "http://other.example");
    for (line, header, body, status) in [
        ("GET /api/v2/status", JSON, "", 404),
        ("GET /api", JSON, "", 404),
        ("GET /api/v1/interface", JSON, "", 400),
        ("GET /api/v1/interfaces?limit=-1", JSON, "", 400),
        ("GET /api/v1/interfaces?prefx=lab", JSON, "", 400),
        ("POST /api/v1/messages?interface=lab", foreign, "", 403),
        (create, ("content-type", "text/plain"), "{}", 415),
        (create, JSON, large.as_str(), 413),
        (create, JSON, "{", 400),
        (create, JSON, r#"["lab"]"#, 400),
        (create, JSON, r#"{"name": "lab"} {}"#, 400),
        (
            create,
            JSON,
            r#"{"name": "lab", "settings": {"windw": 1}}"#,
            400,
        ),
    ] {
        let (_, problem) = site.refuses(line, &[header], body).await;
        assert_eq!(problem["status"], status, "{line} {problem}");
    }
    let (headers, problem) = site.refuses("PUT /api/v1/status", &[], "").await;
    assert_eq!(problem["status"], 405);
    assert!(headers["allow"].to_str().unwrap().contains("GET"));
}

#[tokio::test]
async fn an_error_names_the_field_but_not_its_value() {
    let site = Site::new(true);
    for (body, field) in [
        (r#"{"key": 987654}"#, "key"),
        (r#"{"key": "hex:987654z"}"#, "key"),
        (r#"{"header": "PID-3=987654"}"#, "header"),
        (r#"{"message_id": "987654"}"#, "message_id"),
    ] {
        let (_, problem) = site
            .refuses("POST /api/v1/messages/search", &[JSON], body)
            .await;
        assert_eq!(problem["errors"][0]["field"], field);
        assert!(!problem.to_string().contains("987654"), "{problem}");
    }
}

#[tokio::test]
async fn a_wrong_filter_of_a_list_is_named_but_not_repeated() {
    let site = Site::new(true);
    for (body, field) in [
        (r#"{"payload_field": "987654"}"#, "payload_field"),
        (r#"{"payload_text": ""}"#, "payload_text"),
        (
            r#"{"payload_text": "987654", "payload_field": "PID-3=987654"}"#,
            "payload_field",
        ),
        (r#"{"interface": ""}"#, "interface"),
        (r#"{"cursor": "987654"}"#, "cursor"),
        (r#"{"limit": 10001}"#, "limit"),
    ] {
        for line in ["POST /api/v1/messages/list", "POST /api/v1/messages/export"] {
            let (_, problem) = site.refuses(line, &[JSON], body).await;
            assert_eq!(problem["errors"][0]["field"], field, "{problem}");
            assert!(!problem.to_string().contains("987654"), "{problem}");
        }
    }
}

#[tokio::test]
async fn an_empty_selection_never_means_everything() {
    let site = Site::new(true);
    for (path, body) in [
        ("dead-letters/discard", "{}"),
        ("dead-letters/discard", r#"{"interface": ""}"#),
        ("dead-letters/discard", r#"{"prefix": ""}"#),
        (
            "dead-letters/redrive",
            r#"{"all": true, "filter": {"group": ""}}"#,
        ),
        ("deliveries/resume", r#"{"problem": ""}"#),
        ("holds/resolve", r#"{"problem": "", "decision": "skip"}"#),
        ("deliveries/resume", r#"{"all": true, "destination": ""}"#),
        ("interfaces/control", r#"{"action": "end_hold"}"#),
        (
            "interfaces/control",
            r#"{"action": "end_hold", "problem": ""}"#,
        ),
        (
            "interfaces/control",
            r#"{"action": "switch_over", "all": true, "reason": "a"}"#,
        ),
        (
            "interfaces/control",
            r#"{"action": "switch_back", "all": true, "destination": "a"}"#,
        ),
        ("delivery/hold", r#"{"interface": "a", "destination": ""}"#),
        (
            "delivery/end-hold",
            r#"{"interface": "a", "destination": ""}"#,
        ),
        ("delivery/end-hold", r#"{"interface": "a", "turn": 4}"#),
        (
            "interfaces/update",
            r#"{"prefix": "", "settings": {"paused": true}}"#,
        ),
        (
            "interfaces/apply?format=csv&prune=true&prefix=",
            "name\nlab\n",
        ),
        (
            "grants",
            r#"{"identity": "token:a", "role": "admin", "prefix": ""}"#,
        ),
    ] {
        let (_, problem) = site
            .refuses(&format!("POST /api/v1/{path}"), &[JSON], body)
            .await;
        assert_eq!(problem["status"], 400, "{path} {body}");
    }
}

#[tokio::test]
async fn no_operation_ignores_a_part_of_its_request() {
    let site = Site::new(true);
    for (line, operation) in documented(&document()) {
        let (headers, problem) = site
            .refuses(&line, &[JSON, ("content-encoding", "gzip")], "{}")
            .await;
        assert_eq!(problem["status"], 415, "{line}");
        assert_eq!(headers["accept-encoding"], "identity", "{line}");
        let mut parameters = operation["parameters"].as_array().into_iter().flatten();
        if !line.starts_with("GET") || parameters.any(|it| it["in"] == "query") {
            let (_, problem) = site
                .refuses(&format!("{line}?dryrun=true"), &[JSON], "{}")
                .await;
            let field = problem["errors"][0]["field"].as_str().unwrap();
            assert!(["query", "dryrun"].contains(&field), "{line} {problem}");
        }
        if operation["requestBody"].is_null() {
            let (_, problem) = site.refuses(&line, &[JSON], r#"{"dry_run": true}"#).await;
            assert_eq!(problem["detail"], "body: this call takes no body", "{line}");
        }
    }
}

#[tokio::test]
async fn what_cannot_be_taken_as_meant_is_refused() {
    let site = Site::new(true);
    let send = "POST /api/v1/messages?interface=a";
    let apply = "POST /api/v1/interfaces/apply?format=csv";
    let finish = "POST /api/v1/order/finish";
    let latin = ("content-type", "application/json; charset=ISO-8859-1");
    for (line, header, body, part) in [
        (
            send,
            ("transfer-encoding", "gzip, chunked"),
            "",
            "Transfer-Encoding",
        ),
        (
            send,
            ("content-transfer-encoding", "base64"),
            "",
            "Content-Transfer-Encoding",
        ),
        (send, ("content-range", "bytes 0-1/9"), "", "Content-Range"),
        (send, ("if-none-match", "*"), "", "If-None-Match"),
        (
            send,
            ("ordo-headers", "name=M%FCller"),
            "",
            "expected UTF-8",
        ),
        (send, ("ordo-header", "ward=3B"), "", "unknown header"),
        (send, ("x-idempotency-key", "k"), "", "unknown header"),
        (
            "POST /api/v1/orders",
            ("ordo-key", "k"),
            "",
            "unknown header",
        ),
        (
            "POST /api/v1/messages?interface=a&interface=b",
            JSON,
            "",
            "duplicate field",
        ),
        (
            "GET /api/v1/interfaces?contains=%FC",
            JSON,
            "",
            "expected UTF-8",
        ),
        (
            "POST /login",
            ("content-encoding", "br"),
            "",
            "Content-Encoding",
        ),
        (
            apply,
            ("content-type", "multipart/form-data; boundary=b"),
            "",
            "multipart",
        ),
        (
            finish,
            JSON,
            r#"{"items": 1, "items": 2}"#,
            "duplicate field",
        ),
        (
            finish,
            JSON,
            r#"{"headers": {"a": "1", "a": "2"}}"#,
            "given twice",
        ),
        (
            finish,
            latin,
            r#"{"headers": {"a": "ü"}}"#,
            "another charset",
        ),
    ] {
        let (_, problem) = site.refuses(line, &[header], body).await;
        assert!(
            problem["detail"].as_str().unwrap().contains(part),
            "{line} {problem}"
        );
    }
}
