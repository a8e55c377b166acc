//! Logins against a scripted node and a scripted provider.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use axum::http::Request;
use axum::http::header::{COOKIE, LOCATION};
use axum::middleware::from_fn;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::StreamExt as _;
use ordo_client::proto::{GetCallerResponse, Role, RoleGrant};
use ordo_server::http::{HttpShutdown, accept, serve};
use ordo_test_support::scripted_node::ScriptedNode;
use ordo_wire::status::Failure;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use super::*;
use crate::config::{Config, OidcConfig};
use crate::session::{PostedForm, Visitor, cookies};

type Form = BTreeMap<String, String>;

/// A client that keeps cookies, of a server with one page and one action.
#[derive(Clone)]
struct Browser {
    router: Router,
    cookies: Form,
}

struct Answer {
    status: StatusCode,
    location: String,
    text: String,
}

impl Browser {
    fn new(node: &ScriptedNode, config: Config) -> Self {
        let cluster = vec![node.address.clone()];
        let app = App::for_test(Config { cluster, ..config });
        let page = async |visitor: Visitor| format!("{} {}", visitor.name(), visitor.csrf());
        let act = async |PostedForm(form): PostedForm<Form>| format!("{form:?}");
        let router = routes().route("/page", get(page).post(act));
        Self {
            router: router.layer(from_fn(cookies::send_new)).with_state(app),
            cookies: Form::new(),
        }
    }

    async fn send(&mut self, method: Method, path: &str, form: String) -> Answer {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in &self.cookies {
            request = request.header(COOKIE, format!("{name}={value}"));
        }
        let request = request.body(Body::from(form)).unwrap();
        let response = self.router.clone().oneshot(request).await.unwrap();
        let (head, body) = response.into_parts();
        for line in head.headers.get_all(SET_COOKIE) {
            let cookie = cookie::Cookie::parse(line.to_str().unwrap()).unwrap();
            self.cookies
                .insert(cookie.name().into(), cookie.value().into());
        }
        let location = head.headers.get(LOCATION);
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        Answer {
            status: head.status,
            location: location.map_or("", |it| it.to_str().unwrap()).to_owned(),
            text: String::from_utf8(body.to_vec()).unwrap(),
        }
    }

    async fn get(&mut self, path: &str) -> Answer {
        self.send(Method::GET, path, String::new()).await
    }

    async fn post(&mut self, path: &str, form: String) -> Answer {
        self.send(Method::POST, path, form).await
    }

    /// The visitor's name and CSRF token.
    async fn visit(&mut self) -> (String, String) {
        let page = self.get("/page").await;
        assert_eq!(page.status, StatusCode::OK, "{}", page.location);
        let (name, csrf) = page.text.split_once(' ').unwrap();
        (name.to_owned(), csrf.to_owned())
    }

    async fn log_in(&mut self, token: &str) -> Answer {
        self.post_login(&format!("token={token}")).await
    }

    async fn post_login(&mut self, fields: &str) -> Answer {
        let page = self.get("/login").await.text;
        let (_, rest) = page.split_once("name=\"csrf\" value=\"").unwrap();
        let (csrf, _) = rest.split_once('"').unwrap();
        let form = format!("csrf={csrf}&next=%2Fpage&{fields}");
        self.post("/login", form).await
    }

    /// Begins a login at the provider, and returns the parameters that it gets.
    async fn begin(&mut self) -> Form {
        let location = self.get("/login/oidc?next=%2Fpage").await.location;
        serde_urlencoded::from_str(location.split_once('?').unwrap().1).unwrap()
    }

    async fn call_back(&mut self, asked: &Form) -> Answer {
        let path = format!("/login/callback?code=code-1&state={}", asked["state"]);
        self.get(&path).await
    }
}

/// Makes the node know a token, as that of a viewer.
fn know(node: &ScriptedNode, token: &str, name: &str) {
    let caller = GetCallerResponse {
        identity: format!("token:{name}"),
        display_name: name.to_owned(),
        access_mode: "required".to_owned(),
        grants: vec![RoleGrant {
            role: Role::Viewer.into(),
            ..RoleGrant::default()
        }],
        ..GetCallerResponse::default()
    };
    node.script(|script| script.callers.insert(format!("Bearer {token}"), caller));
}

#[tokio::test]
async fn a_token_logs_in_until_it_is_revoked() {
    let node = ScriptedNode::start().await;
    let token = "a".repeat(32);
    know(&node, &token, "ann");
    let mut browser = Browser::new(&node, Config::default());
    let first = browser.get("/page?a=1").await;
    assert_eq!(first.location, "/login?next=%2Fpage%3Fa%3D1");
    assert_eq!(browser.log_in(&token).await.location, "/page");
    assert_eq!(browser.visit().await.0, "ann");
    assert!(
        browser
            .cookies
            .values()
            .all(|value| !value.contains(&token))
    );

    let mut before = browser.clone();
    browser.log_in(&token).await;
    assert_eq!(before.get("/page").await.status, StatusCode::SEE_OTHER);

    let revoked = Failure::new(Reason::CredentialsRevoked, "revoked");
    node.script(|script| {
        script
            .refuses_tokens
            .insert(format!("Bearer {token}"), revoked)
    });
    let ended = browser.get("/page").await;
    assert_eq!(ended.location, "/login?next=%2Fpage&notice=ended");
    node.script(|script| script.refuses_tokens.clear());
    assert_eq!(browser.get("/page").await.status, StatusCode::SEE_OTHER);
}

#[tokio::test]
async fn a_token_without_an_identity_or_a_role_begins_no_session() {
    let node = ScriptedNode::start().await;
    let token = "a".repeat(32);
    let mut browser = Browser::new(&node, Config::default());
    assert_eq!(
        browser.log_in("short").await.status,
        StatusCode::BAD_REQUEST
    );
    let unknown = browser.log_in(&token).await;
    assert_eq!(unknown.status, StatusCode::FORBIDDEN);
    assert!(!unknown.text.contains(&token));
    know(&node, &token, "ann");
    let forged = browser.post("/login", format!("token={token}")).await;
    assert_eq!(forged.status, StatusCode::FORBIDDEN);
    node.script(|script| script.callers.values_mut().for_each(|it| it.grants.clear()));
    assert!(browser.log_in(&token).await.text.contains("No role"));
    assert_eq!(browser.get("/page").await.status, StatusCode::SEE_OTHER);
}

#[tokio::test]
async fn where_no_roles_are_required_only_the_servers_token_or_one_with_a_role_logs_in() {
    let node = ScriptedNode::start().await;
    let [own, anns, invented] = ["a", "b", "c"].map(|letter| letter.repeat(32));
    let config = Config {
        login_token: own.parse().ok(),
        ..Config::default()
    };
    let mut browser = Browser::new(&node, config);
    assert_eq!(browser.get("/page").await.location, "/login?next=%2Fpage");
    let refused = browser.log_in(&invented).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);

    know(&node, &anns, "ann");
    let change_ann = |change: fn(&mut GetCallerResponse)| {
        node.script(|script| script.callers.values_mut().for_each(change));
    };
    change_ann(|ann| ann.access_mode = "log".to_owned());
    let link = |token| format!("from_link=true&token={token}");
    let foreign_link = browser.post_login(&link(&anns)).await;
    assert_eq!(foreign_link.status, StatusCode::FORBIDDEN);
    browser.log_in(&anns).await;
    assert_eq!(browser.visit().await.0, "ann");
    change_ann(|ann| ann.grants.clear());
    assert_eq!(browser.get("/page").await.status, StatusCode::SEE_OTHER);
    assert_eq!(browser.log_in(&anns).await.status, StatusCode::FORBIDDEN);

    assert_eq!(browser.post_login(&link(&own)).await.location, "/page");
    assert_eq!(browser.visit().await.0, "console");
    let sent = node.script(|script| script.authorizations.concat());
    assert!(!sent.contains(&own));
    let required = Failure::new(Reason::Unauthenticated, "no credentials");
    node.script(|script| script.refuses = Some(required));
    assert_eq!(browser.get("/page").await.status, StatusCode::SEE_OTHER);
}

#[tokio::test]
async fn an_outage_ends_no_session_and_a_logout_does() {
    let node = ScriptedNode::start().await;
    let token = "a".repeat(32);
    know(&node, &token, "ann");
    let mut browser = Browser::new(&node, Config::default());
    browser.log_in(&token).await;
    let broken = Failure::new(Reason::Membership, "broken");
    node.script(|script| script.refuses = Some(broken));
    let (name, csrf) = browser.visit().await;
    assert_eq!(name, "ann");

    let forged = browser.post("/logout", "csrf=a".into()).await;
    assert_eq!(forged.status, StatusCode::FORBIDDEN);
    let mut copy = browser.clone();
    copy.visit().await;
    browser.post("/logout", format!("csrf={csrf}")).await;
    assert_eq!(copy.get("/page").await.status, StatusCode::SEE_OTHER);
}

#[tokio::test]
async fn without_a_login_forms_are_protected_too_and_the_nodes_decide() {
    let node = ScriptedNode::start().await;
    let config = Config {
        anonymous: true,
        ..Config::default()
    };
    let mut browser = Browser::new(&node, config);
    let mut other = browser.clone();
    let (name, csrf) = browser.visit().await;
    assert_eq!(name, "anonymous");
    let form = format!("csrf={csrf}&a=1");
    assert_eq!(
        browser.post("/page", form.clone()).await.text,
        r#"{"a": "1"}"#
    );
    assert_eq!(
        other.post("/page", form).await.status,
        StatusCode::FORBIDDEN
    );

    let required = Failure::new(Reason::Unauthenticated, "no credentials");
    node.script(|script| script.refuses = Some(required));
    for _ in 0..2 {
        assert_eq!(browser.get("/page").await.location, "/login?next=%2Fpage");
    }
}

#[test]
fn a_login_returns_only_to_a_page_of_this_server() {
    assert_eq!(local_path("/interface?name=a%2Fb"), "/interface?name=a%2Fb");
    for path in [
        "",
        "page",
        "https://a.example",
        "//a.example",
        "/\\a.example",
        "/\t/a.example",
        "/logout",
    ] {
        assert_eq!(local_path(path), "/", "{path:?}");
    }
}

/// A provider whose token endpoint gives the responses that a test has prepared.
struct Issuer {
    url: String,
    /// The next response, and the last request.
    exchange: Arc<Mutex<(Value, Form)>>,
}

impl Issuer {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let metadata = json!({
            "issuer": url,
            "authorization_endpoint": format!("{url}/auth"),
            "token_endpoint": format!("{url}/token"),
        });
        let exchange = Arc::<Mutex<(Value, Form)>>::default();
        let shared = Arc::clone(&exchange);
        let token = move |form: String| {
            let mut exchange = shared.lock().unwrap();
            exchange.1 = serde_urlencoded::from_str(&form).unwrap();
            std::future::ready(exchange.0.to_string())
        };
        let discovery = move || std::future::ready(metadata.to_string());
        let router = Router::new()
            .route("/.well-known/openid-configuration", get(discovery))
            .route("/token", post(token));
        let incoming = accept(listener, 8, None).boxed();
        tokio::spawn(serve(
            incoming,
            router,
            std::future::pending(),
            HttpShutdown::Immediate,
        ));
        Self { url, exchange }
    }

    fn config(&self) -> Config {
        let oidc = OidcConfig {
            issuer: self.url.clone(),
            client_id: "ordo".to_owned(),
            client_secret_file: None,
            scopes: vec!["openid".to_owned()],
            ca: None,
        };
        Config {
            oidc: Some(oidc),
            ..Config::default()
        }
    }

    /// Prepares an ID token that is valid for an hour, unless `changes` say otherwise, and makes the node know it.
    fn issue(&self, node: &ScriptedNode, name: &str, changes: Value) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let mut claims =
            json!({"iss": self.url, "aud": "ordo", "sub": name, "exp": now.as_secs() + 3_600});
        claims
            .as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());
        let parts = [json!({"alg": "RS256"}), claims, json!("signature")];
        let token = parts
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        self.exchange.lock().unwrap().0 = json!({"id_token": token, "refresh_token": "refresh-1"});
        know(node, &token, name);
        token
    }

    fn last_request(&self) -> Form {
        self.exchange.lock().unwrap().1.clone()
    }
}

#[tokio::test]
async fn a_code_is_redeemed_once_and_only_by_the_browser_that_asked_for_it() {
    let node = ScriptedNode::start().await;
    let issuer = Issuer::start().await;
    let mut browser = Browser::new(&node, issuer.config());
    let mut other = browser.clone();
    let asked = browser.begin().await;
    assert_eq!(
        asked["redirect_uri"],
        "http://127.0.0.1:7480/login/callback"
    );
    issuer.issue(&node, "ann", json!({"nonce": asked["nonce"]}));
    assert_eq!(
        other.call_back(&asked).await.status,
        StatusCode::BAD_REQUEST
    );

    assert_eq!(browser.call_back(&asked).await.location, "/page");
    let request = issuer.last_request();
    assert_eq!(request["code"], "code-1");
    assert_eq!(digest(&request["code_verifier"]), asked["code_challenge"]);
    assert_eq!(browser.visit().await.0, "ann");
    assert_eq!(
        browser.call_back(&asked).await.status,
        StatusCode::BAD_REQUEST
    );
}

#[tokio::test]
async fn an_id_token_for_another_login_or_client_is_refused() {
    let node = ScriptedNode::start().await;
    let issuer = Issuer::start().await;
    let mut browser = Browser::new(&node, issuer.config());
    for claim in ["nonce", "iss", "aud", "azp", "exp"] {
        let asked = browser.begin().await;
        let mut changes = json!({"nonce": asked["nonce"]});
        changes[claim] = json!("other");
        issuer.issue(&node, "ann", changes);
        let refused = browser.call_back(&asked).await;
        assert_eq!(refused.status, StatusCode::FORBIDDEN);
        assert!(refused.text.contains(&format!("`{claim}`")), "{claim}");
    }
    assert_eq!(browser.get("/page").await.status, StatusCode::SEE_OTHER);
}

#[tokio::test]
async fn an_id_token_is_renewed_but_never_by_that_of_someone_else() {
    let node = ScriptedNode::start().await;
    let issuer = Issuer::start().await;
    let mut browser = Browser::new(&node, issuer.config());
    let asked = browser.begin().await;
    // The scripted node accepts expired tokens, and their renewal is due at once.
    issuer.issue(&node, "ann", json!({"nonce": asked["nonce"], "exp": 1}));
    browser.call_back(&asked).await;

    let renewed = format!("Bearer {}", issuer.issue(&node, "ann", json!({"exp": 2})));
    browser.visit().await;
    assert_eq!(issuer.last_request()["refresh_token"], "refresh-1");
    assert_eq!(
        node.script(|script| script.authorizations.pop()),
        Some(renewed)
    );

    issuer.issue(&node, "bob", json!({}));
    assert_eq!(browser.get("/page").await.status, StatusCode::SEE_OTHER);
}

#[tokio::test]
async fn consent_is_asked_for_only_after_the_provider_has_dropped_offline_access() {
    let node = ScriptedNode::start().await;
    let issuer = Issuer::start().await;
    let mut config = issuer.config();
    config
        .oidc
        .as_mut()
        .unwrap()
        .scopes
        .push("offline_access".to_owned());
    let mut browser = Browser::new(&node, config);
    let respond = |asked: &Form, refresh_token: Value| {
        issuer.issue(&node, "ann", json!({"nonce": asked["nonce"]}));
        let response = &mut issuer.exchange.lock().unwrap().0;
        response["scope"] = json!("openid");
        response["refresh_token"] = refresh_token;
    };
    let asked = browser.begin().await;
    assert!(!asked.contains_key("prompt"));
    respond(&asked, json!("refresh-1"));
    assert_eq!(browser.call_back(&asked).await.location, "/page");

    let asked = browser.begin().await;
    respond(&asked, Value::Null);
    let location = browser.call_back(&asked).await.location;
    let again: Form = serde_urlencoded::from_str(location.split_once('?').unwrap().1).unwrap();
    assert_eq!(again["prompt"], "consent");
    respond(&again, Value::Null);
    assert_eq!(browser.call_back(&again).await.location, "/page");
}
