//! The login page, and the error pages for requests whose user has not been identified yet.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use ordo_client::CallError;
use ordo_client::proto::GetCallerResponse;
use ordo_format::values::shell_word;
use serde::Serialize;

use crate::console::{Page, PageFailure};
use crate::problem::Problem;

#[derive(Serialize)]
pub(super) struct LoginPage {
    pub(super) csrf: String,
    pub(super) next: String,
    pub(super) has_provider: bool,
    pub(super) notice: Option<Notice>,
}

/// A message that the login page shows above the form.
#[derive(Default, Serialize)]
pub(super) struct Notice {
    #[serde(skip)]
    status: StatusCode,
    tone: &'static str,
    title: &'static str,
    text: String,
    /// A CLI command with which an admin can fix the failed login, if there is one.
    command: Option<String>,
    groups: Vec<String>,
    groups_warning: String,
}

impl Notice {
    pub(super) fn info(text: &str) -> Self {
        Self {
            tone: "info",
            text: text.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn failure(status: StatusCode, why: &str) -> Self {
        Self {
            status,
            tone: "critical",
            title: "Login failed:",
            text: why.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn no_role(caller: &GetCallerResponse) -> Self {
        let identity = shell_word(&caller.identity);
        Self {
            status: StatusCode::FORBIDDEN,
            tone: "warning",
            title: "No role.",
            text: format!(
                "The cluster knows you as {}, but grants you no role. An admin can grant one:",
                caller.display_name
            ),
            command: Some(format!("ordo access grant {identity} viewer --all")),
            groups: caller.groups.clone(),
            groups_warning: caller.groups_warning.clone(),
        }
    }
}

impl LoginPage {
    fn into_page(self) -> Page {
        let status = self.notice.as_ref().map(|notice| notice.status);
        Page::new("login.html", self).status(status.unwrap_or_default())
    }
}

impl IntoResponse for LoginPage {
    fn into_response(self) -> Response {
        self.into_page().into_response()
    }
}

/// Renders the error page for a posted form that was refused, for example because of a wrong CSRF token.
pub(crate) fn problem(problem: Problem) -> Response {
    let failure = PageFailure::from(problem).no_retry();
    failure.titled("This form was not accepted").into_response()
}

/// Renders the error page for a request without a session when no node can be asked whether a login is required.
pub(crate) fn unreachable(error: CallError) -> Response {
    PageFailure::from(error).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::testing::{MARKUP, render};

    #[test]
    fn the_page_offers_what_is_configured_and_keeps_text_as_text() {
        let page = |has_provider, notice| {
            let page = LoginPage {
                csrf: MARKUP.to_owned(),
                next: MARKUP.to_owned(),
                has_provider,
                notice,
            };
            render(page.into_page())
        };
        assert!(!page(false, None).contains("id=\"oidc\""));
        let failure = Notice::failure(StatusCode::FORBIDDEN, MARKUP);
        assert!(page(true, Some(failure)).contains("id=\"oidc\""));
        let caller = GetCallerResponse {
            identity: MARKUP.to_owned(),
            display_name: MARKUP.to_owned(),
            groups: vec![MARKUP.to_owned(), "nurses".to_owned()],
            groups_warning: format!("{MARKUP} left out"),
            ..GetCallerResponse::default()
        };
        let html = page(true, Some(Notice::no_role(&caller)));
        assert!(html.contains("ordo access grant") && html.contains("nurses"));
        assert!(html.contains("left out"));
    }
}
