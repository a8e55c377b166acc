//! Changes: each is first a preview, which the session keeps under an id, and is then executed at most once.
//!
//! A link prepares an [`Action`] and redirects to its review page. That page shows the preview until the form is
//! submitted, and the result from then on. So a reload, the back button or a double click cannot act again.

mod cancel;
mod dead_letters;
mod decide;
mod delivery;
mod dismiss;
mod edit;
mod forecast;
mod holds;
mod interface;
mod operator_holds;
mod outcome;
mod repairs;
mod resend;
mod stages;
mod subject;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::Path;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use axum::routing::{get, post};
use futures_util::future::BoxFuture;
use ordo_client::Admin;
use ordo_client::proto::RepairKind::{Reprocess, Resend};
use ordo_client::proto::{Interface, Role};
use ordo_model::dead_letters::Action::{Discard, Redrive};
use ordo_model::holds::HoldAction;
use ordo_model::instance;
use ordo_wire::limits::{HOLD_REASON_BYTES_MAX, REASON_BYTES_MAX};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;

use self::outcome::Outcome;
use self::subject::Target;
use super::{diff, expired, redirect, require};
use crate::app::App;
use crate::console::{Failure, Page, counted, link, parse_query, respond};
use crate::session::{Posted, Visitor, lock};

/// Time for which the review page waits for a result before it shows the progress instead.
const RESULT_WAIT: Duration = Duration::from_secs(3);
/// Rows that a preview or a result lists.
const ROWS_MAX: usize = 100;
/// Unstarted bulk actions that a session keeps. Each may list every interface.
const BULK_PLANS_MAX: usize = 4;

pub(super) fn routes() -> Router<App> {
    Router::new()
        .route("/actions/review", get(review).post(confirm))
        .route("/actions/selected", post(ticked))
        .route("/actions/resend-selected", post(ticked))
        .route("/actions/reprocess-selected", post(ticked))
        .route("/actions/resend-matching", post(ticked))
        .route("/actions/reprocess-matching", post(ticked))
        .route("/actions/edit", get(edit::show).post(edit::open))
        .route("/actions/edit/preview", post(edit::preview))
        .route("/actions/{name}", get(prepare))
}

/// What an action will do.
#[derive(Debug, Default, Serialize)]
struct Preview {
    title: String,
    /// The label of the button.
    verb: String,
    /// True if messages are lost or repeated by it.
    danger: bool,
    /// True if it would change nothing, because all that it selects waits for the decision about a key.
    needs_key_decision: bool,
    /// True if the operator's reason also becomes that of a hold, which has a lower limit.
    is_reason_of_hold: bool,
    /// The reason that the form suggests.
    reason: String,
    /// Empty if it spans interfaces.
    interface: String,
    /// The instance of that interface. The action is refused on any other.
    instance: String,
    /// 0 unless it is about one message.
    sequence: u64,
    /// The state that it is based on, including the turn.
    facts: Vec<(&'static str, String)>,
    effects: Vec<String>,
    warnings: Vec<String>,
    /// Those about a redrive's effect on the order of keys.
    order_warnings: Vec<String>,
    /// The headings of the rows' cells.
    columns: &'static [&'static str],
    rows: Vec<Row>,
    /// Number of rows that are not listed.
    omitted: usize,
    /// Changes to contents, by what they are of.
    diffs: Vec<(&'static str, Vec<diff::Line>)>,
    /// The same on the command line; empty if no single command does that.
    command: String,
    /// Where the result can be seen.
    back: String,
    /// Where the action is prepared again from the current state.
    again: String,
    /// The editor with the text of this preview; empty unless it is an edit.
    editor: String,
}

/// An interface or a message in a list.
#[derive(Clone, Debug, Serialize)]
struct Row {
    interface: String,
    /// 0 for none.
    sequence: u64,
    cells: Vec<String>,
}

impl Row {
    fn failure(interface: String, sequence: u64, error: String) -> Self {
        Self {
            interface,
            sequence,
            cells: vec![error],
        }
    }
}

type Run = Box<dyn FnOnce(Admin, String) -> BoxFuture<'static, Outcome> + Send>;

/// A change that has been previewed.
struct Action {
    preview: Preview,
    /// Taken by the first submit.
    run: Mutex<Option<Run>>,
    /// Items that are finished, and their total; 0 unless the action is a bulk one.
    progress: (Arc<AtomicU64>, u64),
    outcome: watch::Sender<Option<Outcome>>,
}

impl Action {
    fn new<F>(preview: Preview, run: impl FnOnce(Admin) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        Self::with_reason(preview, move |admin, _| run(admin))
    }

    /// For a change that also gets the reason which the operator gives.
    fn with_reason<F>(
        preview: Preview,
        run: impl FnOnce(Admin, String) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let run: Run = Box::new(move |admin, reason| Box::pin(run(admin, reason)));
        Self {
            preview,
            run: Mutex::new(Some(run)),
            progress: Default::default(),
            outcome: watch::Sender::new(None),
        }
    }

    /// Keeps it in the session, and returns the address of its review page.
    fn keep(self, visitor: &Visitor) -> String {
        let id = visitor.keep(self);
        visitor.limit(BULK_PLANS_MAX, |action: &Self| {
            action.preview.interface.is_empty() && !action.is_started()
        });
        review_link(&id)
    }

    fn is_started(&self) -> bool {
        lock(&self.run).is_none()
    }

    /// Executes it unless that has begun already. It goes on if the request is dropped.
    fn start(self: &Arc<Self>, admin: Admin, reason: &str) {
        if let Some(run) = lock(&self.run).take() {
            // An action that spans interfaces names their instances itself.
            let admin = match self.preview.interface.as_str() {
                "" => admin,
                name => admin.for_instance(name, &self.preview.instance),
            };
            let action = Arc::clone(self);
            let reason = reason.to_owned();
            tokio::spawn(async move {
                action.outcome.send_replace(Some(run(admin, reason).await));
            });
        }
    }

    async fn finished(&self) {
        // It cannot fail, since `self` has the sender.
        let _ = self.outcome.subscribe().wait_for(Option::is_some).await;
    }

    const fn reason_bytes_max(&self) -> usize {
        if self.preview.is_reason_of_hold {
            HOLD_REASON_BYTES_MAX
        } else {
            REASON_BYTES_MAX
        }
    }

    fn preview_page(&self, id: &str, reason: &str, error: &str) -> Page {
        let values = json!({
            "id": id,
            "preview": self.preview,
            "reason": reason,
            "reason_bytes_max": self.reason_bytes_max(),
            "error": error,
        });
        Page::new("decisions/preview.html", values)
    }

    fn result_page(&self) -> Page {
        let values = json!({
            "title": self.preview.title,
            "back": self.preview.back,
            "again": self.preview.again,
            "editor": self.preview.editor,
            "outcome": *self.outcome.borrow(),
            "done": self.progress.0.load(Ordering::Relaxed),
            "total": self.progress.1,
        });
        Page::new("decisions/result.html", values)
    }
}

/// Prepares an action on what is ticked in a list of messages or of dead letters, or on all messages of a list.
async fn ticked(
    visitor: Visitor,
    uri: Uri,
    Posted(form): Posted<Vec<(String, String)>>,
) -> Response {
    let action = match uri.path().trim_start_matches("/actions/") {
        "resend-selected" => resend::ticked(&visitor, &uri, &form, Resend).await,
        "reprocess-selected" => resend::ticked(&visitor, &uri, &form, Reprocess).await,
        "resend-matching" => {
            resend::matching(&visitor, &uri, &form, Resend, resend::Start::Acceptance).await
        }
        "reprocess-matching" => {
            resend::matching(&visitor, &uri, &form, Reprocess, resend::Start::Acceptance).await
        }
        _ => dead_letters::ticked(&visitor, &uri, &form).await,
    };
    let address = action.map(|action| action.keep(&visitor));
    redirect(&visitor, address.map_err(Failure::no_retry))
}

async fn prepare(visitor: Visitor, Path(name): Path<String>, uri: Uri) -> Response {
    let address = prepared(&visitor, &name, &uri).await.map(|mut action| {
        let parameters = uri.query().unwrap_or_default().split('&');
        let parameters = parameters.filter(|parameter| {
            !parameter.starts_with("instance=") && !parameter.starts_with("turn=")
        });
        let query = parameters.collect::<Vec<_>>().join("&");
        action.preview.again = format!("/actions/{name}?{query}");
        action.keep(&visitor)
    });
    redirect(&visitor, address)
}

async fn prepared(visitor: &Visitor, name: &str, uri: &Uri) -> Result<Action, Failure> {
    let target: Target = parse_query(uri)?;
    let is_one = target.sequence.is_some();
    if !is_one && !target.instance.is_empty() {
        // An action on a selection does not read the interface itself.
        target.read_interface(visitor).await?;
    }
    match name {
        "redrive" if !is_one => dead_letters::matching(visitor, Redrive, uri).await,
        "discard" if !is_one => dead_letters::matching(visitor, Discard, uri).await,
        "redrive" | "retry" => decide::retry(visitor, &target).await,
        "skip" => decide::skip(visitor, &target).await,
        "discard" => decide::discard(visitor, &target).await,
        "retry-holds" => holds::prepare(visitor, HoldAction::Retry, uri).await,
        "bypass-breaker" => holds::prepare(visitor, HoldAction::Bypass, uri).await,
        "skip-holds" => holds::prepare(visitor, HoldAction::Skip, uri).await,
        "resend" => resend::one(visitor, &target, Resend.into()).await,
        "reprocess" => resend::one(visitor, &target, Reprocess.into()).await,
        "redrive-original" => decide::retry_original(visitor, &target).await,
        "dismiss" => dismiss::prepare(visitor, &target).await,
        "cancel" => cancel::prepare(visitor, &target).await,
        "resume-delivery" if target.interface.is_empty() => {
            delivery::resume_all(visitor, uri).await
        }
        "resume-delivery" => delivery::resume(visitor, &target).await,
        "skip-delivery" => delivery::skip(visitor, target).await,
        "hold-delivery" => operator_holds::hold(visitor, &target).await,
        "end-hold" if target.interface.is_empty() => operator_holds::end_all(visitor, uri).await,
        "end-hold" => operator_holds::end(visitor, &target).await,
        "stages" => stages::prepare(visitor, &target, uri).await,
        "pause" => interface::prepare(visitor, &target, true).await,
        "resume" => interface::prepare(visitor, &target, false).await,
        _ => repairs::prepare(visitor, name, uri).await,
    }
}

#[derive(Deserialize)]
struct Review {
    id: String,
    #[serde(default)]
    reason: String,
}

async fn review(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, reviewed(&visitor, &uri).await)
}

async fn reviewed(visitor: &Visitor, uri: &Uri) -> Result<Page, Failure> {
    let Review { id, .. } = parse_query(uri)?;
    let action = kept(visitor, &id)?;
    if !action.is_started() {
        return Ok(action.preview_page(&id, &action.preview.reason, ""));
    }
    let _ = tokio::time::timeout(RESULT_WAIT, action.finished()).await;
    Ok(action.result_page())
}

async fn confirm(visitor: Visitor, Posted(form): Posted<Review>) -> Response {
    let action = match kept(&visitor, &form.id) {
        Ok(action) => action,
        Err(failure) => return respond(&visitor, Err(failure)),
    };
    match checked_reason(&form.reason, action.reason_bytes_max()) {
        Ok(reason) => action.start(visitor.admin_because(reason).without_contents(), reason),
        Err(error) if !action.is_started() => {
            let page = action.preview_page(&form.id, &form.reason, &error);
            return page.status(StatusCode::BAD_REQUEST).render(&visitor);
        }
        Err(_) => {}
    }
    redirect(&visitor, Ok(review_link(&form.id)))
}

fn kept(visitor: &Visitor, id: &str) -> Result<Arc<Action>, Failure> {
    let action = visitor.kept::<Action>(id);
    let action = action.ok_or_else(|| expired("action"))?;
    if !action.preview.diffs.is_empty() {
        // The role may have been revoked since the contents were read.
        require(visitor, Role::Reader, &action.preview.interface)?;
    }
    Ok(action)
}

fn review_link(id: &str) -> String {
    link("/actions/review", &[("id", id)])
}

fn checked_reason(reason: &str, bytes_max: usize) -> Result<&str, String> {
    match reason.trim() {
        "" => Err("Give a reason for the audit trail.".to_owned()),
        reason if reason.len() > bytes_max => Err(format!(
            "The reason has {} bytes; at most {bytes_max} are allowed.",
            reason.len()
        )),
        reason => Ok(reason),
    }
}

/// Fails if the page that led to an action showed another instance of the interface.
pub(super) fn require_instance(shown: &str, interface: &Interface) -> Result<(), Failure> {
    if shown.is_empty() {
        return Ok(());
    }
    instance::check(shown, interface).map_err(|error| {
        if instance::is_another(error.refusal()) {
            out_of_date(format!("{}: {}.", interface.name, error.refusal().text))
        } else {
            error.into()
        }
    })
}

fn out_of_date(text: String) -> Failure {
    Failure::new(StatusCode::CONFLICT, text)
        .titled("That page is out of date")
        .no_retry()
}

/// For an action whose subject is not in the state that it needs.
fn nothing_to_do(text: impl Into<String>) -> Failure {
    Failure::new(StatusCode::CONFLICT, text).titled("There is nothing to do")
}

#[cfg(test)]
mod tests {

    use tokio::sync::oneshot;

    use super::*;
    use crate::Config;
    use crate::console::testing::{MARKUP, render};

    /// It is never called, so it never connects.
    fn admin() -> Admin {
        let config = Config {
            cluster: vec!["127.0.0.1:1".to_owned()],
            ..Config::default()
        };
        config.connect().unwrap().admin()
    }

    #[tokio::test]
    async fn a_second_submit_gets_the_result_of_the_first() {
        let (finish, finishing) = oneshot::channel();
        let run = move |_| async move { Outcome::done(finishing.await.unwrap()) };
        let action = Arc::new(Action::new(Preview::default(), run));
        assert!(!action.is_started());
        action.start(admin(), "");
        action.start(admin(), "");
        assert!(action.is_started());
        assert!(render(action.result_page()).contains("In progress"));
        finish.send("The first one.".to_owned()).unwrap();
        action.finished().await;
        action.start(admin(), "");
        let html = render(action.result_page());
        assert!(html.contains("The first one.") && !html.contains("In progress"));
    }

    #[test]
    fn a_reason_is_required_and_is_not_cut() {
        assert_eq!(checked_reason(" INC-17 ", 6), Ok("INC-17"));
        assert!(checked_reason(" \t", 6).is_err());
        let error = checked_reason(&"é".repeat(513), REASON_BYTES_MAX).unwrap_err();
        assert!(error.contains("1026 bytes; at most 1024"));
    }

    #[test]
    fn a_preview_and_a_result_keep_markup_as_text() {
        let text = || MARKUP.to_owned();
        let mut rows = vec![Row {
            interface: text(),
            sequence: 17,
            cells: vec![text(), text()],
        }];
        let preview = Preview {
            order_warnings: vec![MARKUP.to_owned()],
            reason: MARKUP.to_owned(),
            needs_key_decision: false,
            is_reason_of_hold: true,
            title: text(),
            verb: text(),
            danger: true,
            interface: text(),
            instance: text(),
            sequence: 17,
            facts: vec![("Turn", text())],
            effects: vec![text()],
            warnings: vec![text()],
            columns: &["Reason", ">Turn"],
            rows: rows.clone(),
            omitted: 1_200,
            diffs: vec![("Payload", diff::lines("a zz", &format!("a {MARKUP}")))],
            command: text(),
            back: text(),
            again: text(),
            editor: text(),
        };
        let action = Action::new(preview, |_| async { Outcome::done(String::new()) });
        let html = render(action.preview_page("id", MARKUP, MARKUP));
        assert!(html.contains("<del>zz</del>") && html.contains("1,200"));
        rows[0].cells.pop();
        let outcome = Outcome::of_many(text(), true, rows);
        action.outcome.send_replace(Some(outcome));
        assert!(render(action.result_page()).contains("Partly done"));
        let empty = Action::new(Preview::default(), |_| async {
            Outcome::done(String::new())
        });
        assert!(render(empty.preview_page("id", "", "")).contains("name=\"reason\""));
    }
}
