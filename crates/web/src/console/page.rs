//! Renders a console page: a template with its values, inside the frame of sidebar and top bar.

use axum::http::{StatusCode, Uri};
use axum::response::{Html, IntoResponse, Response};
use minijinja::value::Serde;
use minijinja::{Value, context};
use ordo_client::proto::{Role, RoleGrant};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{PageFailure, templates};
use crate::session::Visitor;

/// A template and its values, ready to be rendered. Used directly as a response, the page has no sidebar or top bar.
pub(crate) struct Page {
    template: &'static str,
    section: &'static str,
    status: StatusCode,
    values: Value,
}

/// The template values for the sidebar and the top bar that surround every page.
#[derive(Serialize)]
pub(super) struct Frame<'a> {
    pub(super) name: &'a str,
    pub(super) identity: &'a str,
    pub(super) roles: Vec<String>,
    pub(super) csrf: &'a str,
    pub(super) may_log_out: bool,
    pub(super) may_view: bool,
    pub(super) may_read: bool,
    pub(super) navigation: Vec<&'static Entry>,
}

/// A link in the sidebar.
#[derive(Serialize)]
pub(super) struct Entry {
    section: &'static str,
    label: &'static str,
    path: &'static str,
    /// The keyboard shortcut: pressing `g` and then this key opens the link.
    key: char,
}

const fn entry(section: &'static str, label: &'static str, path: &'static str, key: char) -> Entry {
    Entry {
        section,
        label,
        path,
        key,
    }
}

pub(super) static NAVIGATION: [Entry; 9] = [
    entry("overview", "Overview", "/", 'o'),
    entry("interfaces", "Interfaces", "/interfaces", 'i'),
    entry("messages", "Messages", "/messages", 'm'),
    entry("dead-letters", "Dead letters", "/dead-letters", 'd'),
    entry("holds", "Holds", "/holds", 'h'),
    entry("repairs", "Repairs", "/repairs", 'r'),
    entry("clients", "Workers, consumers", "/clients", 'w'),
    entry("audit", "Audit", "/audit", 'a'),
    entry("cluster", "Cluster", "/cluster", 'c'),
];

impl Page {
    /// Creates a page whose template variables are the fields of `values`. The names `frame`, `section` and `version`
    /// are reserved.
    pub(crate) fn new(template: &'static str, values: impl Serialize) -> Self {
        Self {
            template,
            section: "",
            status: StatusCode::OK,
            values: Value::from(Serde(values)),
        }
    }

    /// Selects the sidebar link that is highlighted as the current section.
    pub(crate) fn section(self, section: &'static str) -> Self {
        Self { section, ..self }
    }

    pub(crate) fn status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// Renders the page with the sidebar and top bar for `visitor`.
    pub(crate) fn render(self, visitor: &Visitor) -> Response {
        self.response(Some(&Frame::of(visitor)))
    }

    pub(super) fn html(&self, frame: Option<&Frame>) -> Result<String, minijinja::Error> {
        let frame = Value::from(Serde(frame));
        let values = context! { frame, section => self.section, ..self.values.clone() };
        templates::render(self.template, values)
    }

    fn response(self, frame: Option<&Frame>) -> Response {
        match self.html(frame) {
            Ok(html) => (self.status, Html(html)).into_response(),
            Err(error) => {
                // Log only the error's location and kind, because the error message may quote a template value.
                let template = error.name();
                let line = error.line();
                let kind = error.kind();
                tracing::error!(page = self.template, template, line, %kind, "cannot render a page");
                let text = "This page cannot be rendered. The log of `ordo web` names the cause.";
                (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
            }
        }
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        self.response(None)
    }
}

impl<'a> Frame<'a> {
    fn of(visitor: &'a Visitor) -> Self {
        let caller = visitor.caller();
        let roles = match caller.access_mode.as_str() {
            "required" if caller.grants.is_empty() => vec!["No role".to_owned()],
            "required" => caller.grants.iter().map(role_text).collect(),
            _ => vec!["The nodes do not enforce roles.".to_owned()],
        };
        let may_view = visitor.may_somewhere(Role::Viewer);
        Self {
            name: visitor.name(),
            identity: &caller.identity,
            roles,
            csrf: visitor.csrf(),
            may_log_out: visitor.is_logged_in(),
            may_view,
            may_read: visitor.may_somewhere(Role::Reader),
            navigation: if may_view {
                NAVIGATION.iter().collect()
            } else {
                Vec::new()
            },
        }
    }
}

fn role_text(grant: &RoleGrant) -> String {
    let role = ordo_operations::word(grant.role().as_str_name(), "ROLE_");
    match grant.interface_prefix.as_str() {
        "" => format!("{role} on all interfaces"),
        prefix => format!("{role} on {prefix}*"),
    }
}

/// Renders `page`, or an error page if loading it failed, with the sidebar and top bar.
pub(crate) fn respond(visitor: &Visitor, page: Result<Page, PageFailure>) -> Response {
    page.unwrap_or_else(PageFailure::into_page).render(visitor)
}

/// Parses the query string of `uri`. Empty parameters, which forms send for blank fields, count as absent.
pub(crate) fn parse_query<T: DeserializeOwned>(uri: &Uri) -> Result<T, PageFailure> {
    let pairs = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let query = url::form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs.filter(|(_, value)| !value.is_empty()))
        .finish();
    let pairs = url::form_urlencoded::parse(query.as_bytes());
    serde_path_to_error::deserialize(serde_urlencoded::Deserializer::new(pairs))
        .map_err(|error| PageFailure::invalid(format!("The address has an invalid query: {error}")))
}
