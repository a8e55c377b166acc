//! A user of the web server: of the HTTP API with a token, and of the console with cookies and forms.

use super::POLL;
use crate::PATIENCE;
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use ordo_client::Uuid;
use ordo_oracle::SendResult;
use reqwest::header::{CONTENT_TYPE, COOKIE, LOCATION, SET_COOKIE};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, RequestBuilder, StatusCode};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

const REDIRECTS_MAX: usize = 5;

/// Cheap to clone.
#[derive(Clone)]
pub struct Browser {
    client: Client,
    origin: String,
    token_file: PathBuf,
}

/// A login to the console.
pub struct Session<'a> {
    browser: &'a Browser,
    cookies: BTreeMap<String, String>,
}

/// A page of the console.
pub struct Page {
    status: StatusCode,
    html: String,
}

impl Browser {
    pub fn new(directory: &Path, server: SocketAddr) -> Result<Self> {
        let ca = Certificate::from_pem(&std::fs::read(directory.join("ca.crt"))?)?;
        let client = Client::builder().tls_certs_only([ca]).no_proxy();
        Ok(Self {
            client: client.redirect(Policy::none()).timeout(PATIENCE).build()?,
            origin: format!("https://{server}"),
            token_file: directory.join("browser.token"),
        })
    }

    fn token(&self) -> Result<String> {
        Ok(std::fs::read_to_string(&self.token_file)?.trim().to_owned())
    }

    fn request(&self, path: &str) -> Result<RequestBuilder> {
        let request = self.client.post(format!("{}/api/v1{path}", self.origin));
        Ok(request.bearer_auth(self.token()?))
    }

    /// Posts to the API, which must answer 200.
    pub async fn post(&self, path: &str, content_type: &str, body: String) -> Result<Value> {
        let request = self.request(path)?.header(CONTENT_TYPE, content_type);
        let response = request.body(body).send().await?;
        let status = response.status();
        let text = response.text().await?;
        ensure!(status == StatusCode::OK, "POST {path}: {status} {text}");
        Ok(serde_json::from_str(&text)?)
    }

    pub async fn post_json(&self, path: &str, body: &Value) -> Result<Value> {
        self.post(path, "application/json", body.to_string()).await
    }

    /// Sends a message, and repeats the request where the manual says to.
    pub async fn send(self, interface: &str, id: Uuid, payload: Bytes) -> Result<SendResult> {
        loop {
            let request = self.request(&format!("/messages?interface={interface}"))?;
            let request = request.header("Idempotency-Key", id.to_string());
            if let Ok(response) = request.body(payload.clone()).send().await {
                match (response.status().as_u16(), response.text().await) {
                    (429 | 503 | 504, _) | (_, Err(_)) => {}
                    (200, Ok(text)) => {
                        let answer: Value = serde_json::from_str(&text)?;
                        return Ok(SendResult::Accepted {
                            sequence: answer["sequence"].as_u64().context(text)?,
                            duplicate: answer["duplicate"] == true,
                        });
                    }
                    (status, Ok(text)) => bail!("a message over HTTP got {status}: {text}"),
                }
            }
            tokio::time::sleep(POLL).await;
        }
    }

    pub async fn log_in(&self) -> Result<Session<'_>> {
        let mut session = Session {
            browser: self,
            cookies: BTreeMap::new(),
        };
        let form = session.get("/login").await?;
        let token = self.token()?;
        let page = session.submit("/login", &form, ("token", &token)).await?;
        ensure!(page.status == StatusCode::OK, "login: {}", page.text());
        Ok(session)
    }
}

impl Session<'_> {
    pub async fn get(&mut self, path: &str) -> Result<Page> {
        let Browser { client, origin, .. } = self.browser;
        let page = self.follow(client.get(format!("{origin}{path}"))).await?;
        ensure!(page.status == StatusCode::OK, "{path}: {}", page.text());
        Ok(page)
    }

    /// Confirms a preview, and returns the page with the result.
    pub async fn confirm(&mut self, preview: &Page) -> Result<Page> {
        loop {
            // The server waits some seconds for the result, and runs an action once however often it is confirmed.
            let page = self.submit("/actions/review", preview, ("reason", "test"));
            let page = page.await?;
            if !page.html.contains("<h2>In progress</h2>") {
                return Ok(page);
            }
        }
    }

    /// Posts the form of `page` that leads to `path`, with its hidden fields and one that the user fills in.
    async fn submit(&mut self, path: &str, page: &Page, typed: (&str, &str)) -> Result<Page> {
        let form = between(&page.html, &format!("action=\"{path}\""), "</form>");
        let form = form.with_context(|| format!("no form for {path}: {}", page.text()))?;
        let hidden = form.split("<input type=\"hidden\"").skip(1);
        let hidden = hidden.filter_map(|input| {
            between(input, "name=\"", "\"").zip(between(input, "value=\"", "\""))
        });
        let body = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(hidden.chain([typed]))
            .finish();
        let Browser { client, origin, .. } = self.browser;
        let request = client.post(format!("{origin}{path}"));
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        self.follow(request.body(body)).await
    }

    async fn follow(&mut self, mut request: RequestBuilder) -> Result<Page> {
        for _ in 0..REDIRECTS_MAX {
            let cookies = self.cookies.iter();
            let cookies: Vec<_> = cookies.map(|(name, it)| format!("{name}={it}")).collect();
            let response = request.header(COOKIE, cookies.join("; ")).send().await?;
            for cookie in response.headers().get_all(SET_COOKIE) {
                let pair = cookie.to_str()?.split(';').next().unwrap_or_default();
                let (name, value) = pair.split_once('=').context("a cookie has a value")?;
                self.cookies.insert(name.to_owned(), value.to_owned());
            }
            let Some(next) = response.headers().get(LOCATION) else {
                let status = response.status();
                let html = response.text().await?;
                return Ok(Page { status, html });
            };
            let Browser { client, origin, .. } = self.browser;
            request = client.get(format!("{origin}{}", next.to_str()?));
        }
        bail!("more than {REDIRECTS_MAX} redirects")
    }
}

impl Page {
    /// True if it is the result of an action that succeeded.
    pub fn says_done(&self) -> bool {
        self.html.contains("class=\"card outcome ok\"")
    }

    /// Its main part, without markup.
    pub fn text(&self) -> String {
        let main = between(&self.html, "<main", "</main>").unwrap_or(&self.html);
        let texts = main.split('<').filter_map(|part| part.split_once('>'));
        let words = texts.flat_map(|(_, text)| text.split_whitespace());
        words.collect::<Vec<_>>().join(" ")
    }
}

fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}
