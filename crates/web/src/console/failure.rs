//! The console's error page.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use ordo_client::{CallError, Reason};
use serde_json::json;

use super::Page;
use crate::problem::Problem;

/// An error that prevents a console page from being shown. Used directly as a response, it renders an error page
/// without the navigation.
#[derive(Clone, Debug)]
pub(crate) struct PageFailure {
    status: StatusCode,
    title: &'static str,
    detail: String,
    /// True if the error is transient, so the browser should keep reloading the page until the error is gone.
    retry: bool,
    /// A link to a page that helps with the error, as (label, URL).
    link: Option<(&'static str, &'static str)>,
}

impl PageFailure {
    /// Creates a failure whose title and retry behavior follow from `status`. `detail` tells the user what happened and
    /// what to do.
    pub(crate) fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        let (title, retry) = match status.as_u16() {
            400 | 413 | 415 | 422 => ("This request is not valid", false),
            401 => ("Log in again", false),
            403 => ("Your role does not allow this", false),
            404 => ("Not found", false),
            409 => ("The cluster refused this", false),
            410 => ("No longer available", false),
            429 => ("The cluster is busy", true),
            501 => ("This needs newer nodes", false),
            503 => ("The cluster has no reachable leader", true),
            504 => ("The cluster did not respond in time", true),
            _ => ("The request failed", false),
        };
        Self {
            status,
            title,
            detail: detail.into(),
            retry,
            link: None,
        }
    }

    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, detail)
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    pub(crate) fn detail(&self) -> &str {
        &self.detail
    }

    pub(crate) fn titled(self, title: &'static str) -> Self {
        Self { title, ..self }
    }

    pub(crate) fn with_link(self, label: &'static str, address: &'static str) -> Self {
        Self {
            link: Some((label, address)),
            ..self
        }
    }

    /// Turns off the error page's automatic reload. Needed for the response to a form, which the browser must not
    /// resubmit automatically.
    pub(crate) fn no_retry(self) -> Self {
        Self {
            retry: false,
            ..self
        }
    }

    pub(crate) fn into_page(self) -> Page {
        let symbol = match self.status.as_u16() {
            401 | 403 => "lock",
            404 | 410 => "search",
            _ => "warning",
        };
        let values = json!({
            "title": self.title,
            "detail": self.detail,
            "retry": self.retry,
            "symbol": symbol,
            "link": self.link.map(|(label, href)| json!({ "label": label, "href": href })),
        });
        Page::new("error.html", values).status(self.status)
    }
}

impl From<Problem> for PageFailure {
    fn from(problem: Problem) -> Self {
        let failure = Self::new(problem.status, problem.detail);
        match problem.reason {
            Reason::NotInitialized => failure.titled("The cluster is not initialized"),
            _ => failure,
        }
    }
}

impl From<CallError> for PageFailure {
    fn from(error: CallError) -> Self {
        Problem::from(error).into()
    }
}

impl IntoResponse for PageFailure {
    fn into_response(self) -> Response {
        self.into_page().into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::testing::{MARKUP, render};

    #[test]
    fn only_a_page_that_can_recover_retries() {
        let no_leader = PageFailure::new(StatusCode::SERVICE_UNAVAILABLE, MARKUP);
        assert!(render(no_leader.clone().into_page()).contains("data-retry"));
        assert!(!render(no_leader.no_retry().into_page()).contains("data-retry"));
        let denied = render(PageFailure::new(StatusCode::FORBIDDEN, MARKUP).into_page());
        assert!(denied.contains("Your role does not allow this"));
        assert!(!denied.contains("data-retry"));
    }

    #[test]
    fn a_failure_may_link_to_the_page_that_helps() {
        let failure = PageFailure::invalid(MARKUP).with_link("Show holds", "/holds");
        assert!(render(failure.into_page()).contains("holds\">Show holds</a>"));
    }

    #[test]
    fn a_failure_needs_no_visitor() {
        assert_eq!(PageFailure::not_found("").into_response().status(), 404);
    }
}
