//! Reads a posted form and verifies its CSRF token.

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts as _, Request};
use axum::http::StatusCode;
use axum::response::Response;
use ordo_server::http_content::is_utf_8_form;
use serde::de::DeserializeOwned;
use url::form_urlencoded;

use super::{Visitor, digest};
use crate::app::App;
use crate::body;
use crate::login::page;
use crate::problem::Problem;

/// The name of the form field that carries the CSRF token.
const CSRF: &str = "csrf";
/// Maximum size of a posted form: enough for an edited payload with every byte percent-encoded.
const FORM_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Extractor for a posted form whose CSRF token matches the session's. `T` receives all fields except `csrf`. For a
/// form with repeated fields, use `Vec<(String, String)>`.
pub(crate) struct PostedForm<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<App> for PostedForm<T> {
    type Rejection = Response;

    async fn from_request(request: Request, app: &App) -> Result<Self, Response> {
        let (mut parts, body) = request.into_parts();
        let visitor = Visitor::from_request_parts(&mut parts, app).await?;
        let form = read_form(body, FORM_BYTES_MAX, visitor.csrf()).await;
        form.map(Self).map_err(page::problem)
    }
}

/// Reads and deserializes a form. Fails with 403 unless the form's field `csrf` equals the argument `csrf`.
pub(crate) async fn read_form<T: DeserializeOwned>(
    body: Body,
    bytes_max: usize,
    csrf: &str,
) -> Result<T, Problem> {
    let form = without_csrf(&body::read(body, bytes_max).await?, csrf)?;
    if !is_utf_8_form(&form) {
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            "the form is not UTF-8",
        ));
    }
    let fields = serde_urlencoded::Deserializer::new(form_urlencoded::parse(&form));
    // Replace the parser's error message, which may quote a submitted value.
    serde_path_to_error::deserialize(fields).map_err(|error| {
        let text = match error.path().to_string().as_str() {
            "." => "a field of the form is missing or repeated".to_owned(),
            field => format!("the field {field:?} of the form has an invalid value"),
        };
        Problem::new(StatusCode::BAD_REQUEST, text)
    })
}

fn without_csrf(form: &[u8], csrf: &str) -> Result<Vec<u8>, Problem> {
    let mut others = Vec::with_capacity(form.len());
    let mut given = None;
    for field in form.split(|byte| *byte == b'&') {
        match form_urlencoded::parse(field).next() {
            Some((name, value)) if name == CSRF => given = Some(value),
            _ => others.extend(field.iter().chain(b"&")),
        }
    }
    if given.is_none_or(|given| digest(&given) != digest(csrf)) {
        let text = "the form is from an earlier session or from another site, so nothing was done; go back, reload \
                    the page and try again";
        return Err(Problem::new(StatusCode::FORBIDDEN, text));
    }
    Ok(others)
}

#[cfg(test)]
mod tests {

    use super::*;

    async fn read<T: DeserializeOwned>(form: &'static str) -> Result<T, Problem> {
        read_form(Body::from(form), 100, "right").await
    }

    #[tokio::test]
    async fn a_form_is_read_only_with_the_sessions_token() {
        let fields: Vec<(String, String)> = read("a=1&csrf=right&a=%26+2").await.unwrap();
        assert_eq!(
            fields,
            [("a".into(), "1".into()), ("a".into(), "& 2".into())]
        );
        for form in ["", "a=1", "csrf=", "csrf=wrong", "a=csrf=right"] {
            let problem = read::<Vec<(String, String)>>(form).await.unwrap_err();
            assert_eq!(problem.status, StatusCode::FORBIDDEN, "{form}");
        }
    }

    #[tokio::test]
    async fn an_invalid_field_is_named_without_its_value() {
        type Numbers = std::collections::BTreeMap<String, u64>;
        let problem = read::<Numbers>("csrf=right&turn=Jane").await.unwrap_err();
        assert_eq!(problem.status, StatusCode::BAD_REQUEST);
        assert!(problem.detail.contains("turn") && !problem.detail.contains("Jane"));
        let latin = read::<Vec<(String, String)>>("csrf=right&reason=M%FCller").await;
        assert_eq!(latin.unwrap_err().detail, "the form is not UTF-8");
    }
}
