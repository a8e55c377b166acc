//! Actions: the changes that an operator makes through the console. Each action is first previewed and stored in the
//! session under an id, and is then executed at most once.
//!
//! Following an action's link creates a [`PreparedAction`] and redirects to the review page. That page shows the
//! preview until the form is submitted, and the result from then on. A reload, the Back button or a double click
//! therefore cannot repeat the action.

mod cancel;
mod dead_letters;
mod decide;
mod delivery;
mod dismiss;
mod edit;
mod holds;
mod interface;
mod operator_holds;
mod order;
mod outcome;
mod repairs;
mod resend;
mod stages;
mod subject;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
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
use ordo_operations::dead_letters::Action::{Discard, Redrive};
use ordo_operations::holds::HoldAction;
use ordo_operations::instance;
use ordo_wire::limits::{HOLD_REASON_BYTES_MAX, REASON_BYTES_MAX};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;

use self::outcome::Outcome;
use self::subject::Target;
use super::{diff, expired_error, redirect, require_role};
use crate::app::App;
use crate::console::{Page, PageFailure, counted, link, parse_query, respond};
use crate::session::{PostedForm, Visitor};

/// How long the review page waits for an action to finish before showing the progress instead.
const RESULT_WAIT: Duration = Duration::from_secs(3);
/// Maximum number of rows that an action's preview or result lists.
const ROWS_MAX: usize = 100;
/// Maximum number of unstarted bulk actions that one session stores. The limit bounds memory, because each action may
/// list every interface.
const BULK_PLANS_MAX: usize = 4;

pub(super) fn routes() -> Router<App> {
    Router::new()
        .route("/actions/review", get(review).post(confirm))
        .route("/actions/selected", post(prepare_from_list))
        .route("/actions/resend-selected", post(prepare_from_list))
        .route("/actions/reprocess-selected", post(prepare_from_list))
        .route("/actions/resend-matching", post(prepare_from_list))
        .route("/actions/reprocess-matching", post(prepare_from_list))
        .route("/actions/edit", get(edit::show).post(edit::open))
        .route("/actions/edit/preview", post(edit::preview))
        .route("/actions/{name}", get(prepare))
}

/// The description of an action that the operator reviews before confirming.
#[derive(Debug, Default, Serialize)]
struct Preview {
    title: String,
    /// The label of the confirmation button.
    verb: String,
    /// True if the action may lose or repeat messages. The confirmation button is then styled as dangerous.
    danger: bool,
    /// True if the reason that the operator enters also becomes the reason of an operator hold, which has a lower
    /// length limit.
    is_reason_of_hold: bool,
    /// The text with which the form's reason field is prefilled.
    reason: String,
    /// The interface that the action changes. Empty for a bulk action or a repair, which may span interfaces.
    interface: String,
    /// The instance of `interface` that the preview was made from. The nodes refuse the action on any other instance.
    instance: String,
    /// The sequence of the affected message; 0 unless the action concerns a single message.
    sequence: u64,
    /// The state that the preview is based on, such as the turn, as (label, value) pairs.
    facts: Vec<(&'static str, String)>,
    effects: Vec<String>,
    warnings: Vec<String>,
    /// The ways to deal with later messages that were delivered, of which the operator must choose one. Empty if there
    /// is nothing to choose.
    choices: Vec<order::Choice>,
    /// The column headings for the cells of `rows`. A leading `>` marks a numeric column.
    columns: &'static [&'static str],
    rows: Vec<Row>,
    /// Number of selected items that are left out of `rows`.
    omitted: usize,
    /// For an edit: the diff of each changed part of the message, labelled "Payload", "Headers" or "Key".
    diffs: Vec<(&'static str, Vec<diff::Line>)>,
    /// The equivalent CLI command; empty if no single command has the same effect.
    command: String,
    /// The URL of the page to return to, which shows the action's effect.
    back: String,
    /// The URL that prepares the same action again from the current state.
    again: String,
    /// For an edit: the URL of the editor with the previewed text. Empty for other actions.
    editor: String,
}

/// One row of the table in a preview or result, which describes an interface or a message.
#[derive(Clone, Debug, Serialize)]
struct Row {
    interface: String,
    /// The message's sequence; 0 if the row describes a whole interface.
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

/// The closure that executes an action, given an admin client, the reason that the operator entered, and the index of
/// the operator's choice in [`Preview::choices`].
type ActionClosure = Box<dyn FnOnce(Admin, String, usize) -> BoxFuture<'static, Outcome> + Send>;

/// A change that has been previewed, with the closure that executes it and, once finished, the outcome.
struct PreparedAction {
    preview: Preview,
    /// The closure that executes the action. The first form submission takes the closure, so the action runs at most
    /// once.
    run: Mutex<Option<ActionClosure>>,
    /// The progress of a bulk action, as (finished items, total items). Both are 0 if the action does not report
    /// progress.
    progress: (Arc<AtomicU64>, u64),
    outcome: watch::Sender<Option<Outcome>>,
}

impl PreparedAction {
    fn new<F>(preview: Preview, run: impl FnOnce(Admin) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        Self::with_reason(preview, move |admin, _| run(admin))
    }

    /// Like `new`, but `run` also receives the reason that the operator enters when confirming.
    fn with_reason<F>(
        preview: Preview,
        run: impl FnOnce(Admin, String) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        Self::of(
            preview,
            Box::new(move |admin, reason, _| Box::pin(run(admin, reason))),
        )
    }

    /// Like `new`, but `run` also receives one of `plans`: that of the operator's choice, or the only one.
    fn with_plans<P: Send + 'static, F>(
        preview: Preview,
        mut plans: Vec<P>,
        run: impl FnOnce(Admin, P) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        Self::of(
            preview,
            Box::new(move |admin, _, choice| Box::pin(run(admin, plans.swap_remove(choice)))),
        )
    }

    fn of(preview: Preview, run: ActionClosure) -> Self {
        Self {
            preview,
            run: Mutex::new(Some(run)),
            progress: Default::default(),
            outcome: watch::Sender::new(None),
        }
    }

    /// Stores the action in the session, and returns the URL of the action's review page.
    fn store_in_session(self, visitor: &Visitor) -> String {
        let id = visitor.store(self);
        visitor.limit_stored(BULK_PLANS_MAX, |action: &Self| {
            action.preview.interface.is_empty() && !action.is_started()
        });
        review_link(&id)
    }

    fn is_started(&self) -> bool {
        self.run.lock().is_none()
    }

    /// Starts the action, unless it has already started. The action runs in a separate task, and so continues if the
    /// HTTP request is dropped.
    fn start(self: &Arc<Self>, admin: Admin, reason: &str, choice: usize) {
        if let Some(run) = self.run.lock().take() {
            // Pin the calls to the previewed instance of the interface. An action that may span interfaces pins each
            // instance itself.
            let admin = match self.preview.interface.as_str() {
                "" => admin,
                name => admin.for_instance(name, &self.preview.instance),
            };
            let action = Arc::clone(self);
            let reason = reason.to_owned();
            tokio::spawn(async move {
                action
                    .outcome
                    .send_replace(Some(run(admin, reason, choice).await));
            });
        }
    }

    async fn finished(&self) {
        // The wait cannot fail, because `self` owns the channel's sender.
        let _ = self.outcome.subscribe().wait_for(Option::is_some).await;
    }

    /// Returns the index of the plan to run. Fails if the preview asks for a choice, and `given` is none of those.
    fn checked_choice(&self, given: Option<usize>) -> Result<usize, String> {
        match (self.preview.choices.len(), given) {
            (0, _) => Ok(0),
            (count, Some(index)) if index < count => Ok(index),
            _ => Err("Choose what happens to the later messages.".to_owned()),
        }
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

/// Handles a form posted from a list of messages or dead letters. Prepares an action on the selected rows, or on all
/// messages that match the list's filter, and redirects to the review page.
async fn prepare_from_list(
    visitor: Visitor,
    uri: Uri,
    PostedForm(form): PostedForm<Vec<(String, String)>>,
) -> Response {
    let action = match uri.path().trim_start_matches("/actions/") {
        "resend-selected" => resend::prepare_selected(&visitor, &uri, &form, Resend).await,
        "reprocess-selected" => resend::prepare_selected(&visitor, &uri, &form, Reprocess).await,
        "resend-matching" => {
            resend::prepare_matching(
                &visitor,
                &uri,
                &form,
                Resend,
                resend::TimeRangeBasis::Acceptance,
            )
            .await
        }
        "reprocess-matching" => {
            resend::prepare_matching(
                &visitor,
                &uri,
                &form,
                Reprocess,
                resend::TimeRangeBasis::Acceptance,
            )
            .await
        }
        _ => dead_letters::prepare_selected(&visitor, &uri, &form).await,
    };
    let address = action.map(|action| action.store_in_session(&visitor));
    redirect(&visitor, address.map_err(PageFailure::no_retry))
}

async fn prepare(visitor: Visitor, Path(name): Path<String>, uri: Uri) -> Response {
    let address = build_action(&visitor, &name, &uri).await.map(|mut action| {
        let parameters = uri.query().unwrap_or_default().split('&');
        let parameters = parameters.filter(|parameter| {
            !parameter.starts_with("instance=") && !parameter.starts_with("turn=")
        });
        let query = parameters.collect::<Vec<_>>().join("&");
        action.preview.again = format!("/actions/{name}?{query}");
        action.store_in_session(&visitor)
    });
    redirect(&visitor, address)
}

async fn build_action(
    visitor: &Visitor,
    name: &str,
    uri: &Uri,
) -> Result<PreparedAction, PageFailure> {
    let target: Target = parse_query(uri)?;
    let is_one = target.sequence.is_some();
    if !is_one && !target.instance.is_empty() {
        // Check here that the interface is still the instance that the linking page showed, because an action on a
        // filtered selection does not make that check.
        target.read_interface(visitor).await?;
    }
    match name {
        "redrive" if !is_one => dead_letters::prepare_matching(visitor, Redrive, uri).await,
        "discard" if !is_one => dead_letters::prepare_matching(visitor, Discard, uri).await,
        "redrive" | "retry" => decide::retry(visitor, &target).await,
        "skip" => decide::skip(visitor, &target).await,
        "discard" => decide::discard(visitor, &target).await,
        "retry-holds" => holds::prepare(visitor, HoldAction::Retry, uri).await,
        "bypass-breaker" => holds::prepare(visitor, HoldAction::Bypass, uri).await,
        "skip-holds" => holds::prepare(visitor, HoldAction::Skip, uri).await,
        "resend" => resend::prepare_one(visitor, &target, Resend.into()).await,
        "reprocess" => resend::prepare_one(visitor, &target, Reprocess.into()).await,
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
struct ReviewForm {
    id: String,
    #[serde(default)]
    reason: String,
    choice: Option<usize>,
}

async fn review(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, review_page(&visitor, &uri).await)
}

async fn review_page(visitor: &Visitor, uri: &Uri) -> Result<Page, PageFailure> {
    let ReviewForm { id, .. } = parse_query(uri)?;
    let action = stored_action(visitor, &id)?;
    if !action.is_started() {
        return Ok(action.preview_page(&id, &action.preview.reason, ""));
    }
    let _ = tokio::time::timeout(RESULT_WAIT, action.finished()).await;
    Ok(action.result_page())
}

async fn confirm(visitor: Visitor, PostedForm(form): PostedForm<ReviewForm>) -> Response {
    let action = match stored_action(&visitor, &form.id) {
        Ok(action) => action,
        Err(failure) => return respond(&visitor, Err(failure)),
    };
    let reason = checked_reason(&form.reason, action.reason_bytes_max());
    match action
        .checked_choice(form.choice)
        .and_then(|choice| Ok((reason?, choice)))
    {
        Ok((reason, choice)) => {
            action.start(
                visitor.admin_because(reason).without_contents(),
                reason,
                choice,
            );
        }
        Err(error) if !action.is_started() => {
            let page = action.preview_page(&form.id, &form.reason, &error);
            return page.status(StatusCode::BAD_REQUEST).render(&visitor);
        }
        Err(_) => {}
    }
    redirect(&visitor, Ok(review_link(&form.id)))
}

fn stored_action(visitor: &Visitor, id: &str) -> Result<Arc<PreparedAction>, PageFailure> {
    let action = visitor.get_stored::<PreparedAction>(id);
    let action = action.ok_or_else(|| expired_error("action"))?;
    if !action.preview.diffs.is_empty() {
        // The diffs show message contents, and the role `reader` may have been revoked since the contents were read.
        require_role(visitor, Role::Reader, &action.preview.interface)?;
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

/// Fails if `shown`, the instance that the linking page displayed, is not the current instance of `interface`. An empty
/// `shown` matches any instance.
pub(super) fn require_instance(shown: &str, interface: &Interface) -> Result<(), PageFailure> {
    if shown.is_empty() {
        return Ok(());
    }
    instance::check(shown, interface).map_err(|error| {
        if instance::is_instance_mismatch(error.refusal()) {
            out_of_date(format!("{}: {}.", interface.name, error.refusal().text))
        } else {
            error.into()
        }
    })
}

fn out_of_date(text: String) -> PageFailure {
    PageFailure::new(StatusCode::CONFLICT, text)
        .titled("That page is out of date")
        .no_retry()
}

/// Builds the 409 error for an action that does not apply to the current state of its message, destination or
/// interface.
fn nothing_to_do(text: impl Into<String>) -> PageFailure {
    PageFailure::new(StatusCode::CONFLICT, text).titled("There is nothing to do")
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
        let action = Arc::new(PreparedAction::new(Preview::default(), run));
        assert!(!action.is_started());
        action.start(admin(), "", 0);
        action.start(admin(), "", 0);
        assert!(action.is_started());
        assert!(render(action.result_page()).contains("In progress"));
        finish.send("The first one.".to_owned()).unwrap();
        action.finished().await;
        action.start(admin(), "", 0);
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
            choices: vec![order::Choice {
                label: "Send out of order",
                effects: vec![text()],
                warnings: vec![text()],
            }],
            reason: MARKUP.to_owned(),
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
        let action = PreparedAction::new(preview, |_| async { Outcome::done(String::new()) });
        let html = render(action.preview_page("id", MARKUP, MARKUP));
        assert!(html.contains("<del>zz</del>") && html.contains("1,200"));
        rows[0].cells.pop();
        let outcome = Outcome::of_many(text(), true, rows);
        action.outcome.send_replace(Some(outcome));
        assert!(render(action.result_page()).contains("Partly done"));
        let empty = PreparedAction::new(Preview::default(), |_| async {
            Outcome::done(String::new())
        });
        assert!(render(empty.preview_page("id", "", "")).contains("name=\"reason\""));
    }
}
