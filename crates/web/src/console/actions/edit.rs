//! The console action that edits a message: reading the contents, the editor page, and the preview with a diff.

use std::sync::Arc;

use axum::http::{StatusCode, Uri};
use axum::response::Response;
use ordo_client::Bytes;
use ordo_client::proto::{MessageEdit, ReadMessageRequest, RepairKind, Role};
use ordo_operations::resend::{RepairOptions, newest_version};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::decide::{prepare_retry, retry_preview};
use super::subject::{ActionSubject, SubjectState, Target};
use super::{PreparedAction, nothing_to_do, resend};
use crate::console::content::items_of;
use crate::console::editable::{self, EditablePayload};
use crate::console::{Page, PageFailure, link, parse_query, respond};
use crate::console::{admin_without_contents, diff, expired_error, redirect, require_role};
use crate::session::{PostedForm, Visitor};

/// A message that is being edited. The draft is stored in the session, so that the edit is conditional on the turn at
/// which the contents were read.
struct EditDraft {
    subject: ActionSubject,
    payload: DraftPayload,
    /// The message's contents before the edit, against which the diff is computed.
    original: Texts,
    /// The form fields that the editor last submitted.
    edited: Mutex<Texts>,
}

/// The payload of a message that is being edited.
enum DraftPayload {
    Text(EditablePayload),
    /// A multipart order, whose encoding would be corrupted by editing as text. The editor can change only the headers
    /// and the key.
    Order(Bytes),
}

/// The form fields of the message editor.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Texts {
    draft: String,
    payload: String,
    headers: String,
    /// The message's new key; empty to keep the current key.
    key: String,
}

#[derive(Deserialize)]
struct DraftQuery {
    draft: Option<String>,
}

/// Shows the editor for the draft that the URL names. Without a draft, shows a page that asks whether to reveal the
/// message's contents.
pub(super) async fn show(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, load_page(&visitor, &uri).await)
}

async fn load_page(visitor: &Visitor, uri: &Uri) -> Result<Page, PageFailure> {
    if let Some(id) = parse_query::<DraftQuery>(uri)?.draft {
        let draft = stored_draft(visitor, &id)?;
        let texts = draft.edited.lock();
        return Ok(page(
            &draft.subject,
            Some((&id, &draft.payload, &texts)),
            "",
        ));
    }
    let subject = find(visitor, &parse_query(uri)?).await?;
    Ok(page(&subject, None, ""))
}

/// Reads the message's contents into a new draft and redirects to the editor. The read is audited.
pub(super) async fn open(
    visitor: Visitor,
    uri: Uri,
    _: PostedForm<Vec<(String, String)>>,
) -> Response {
    let address = create_draft(&visitor, &uri).await;
    redirect(&visitor, address.map_err(PageFailure::no_retry))
}

async fn create_draft(visitor: &Visitor, uri: &Uri) -> Result<String, PageFailure> {
    let subject = find(visitor, &parse_query(uri)?).await?;
    let interface = &subject.interface;
    let destination = &subject.destination;
    let admin = visitor.admin_because("editing in the console");
    let admin = admin.for_instance(interface, &subject.instance);
    let (payload, headers) = match subject.state {
        SubjectState::Key(_) | SubjectState::DeadLetter(_) => {
            let dead_letter = admin.get_dead_letter(interface, subject.sequence, destination);
            let dead_letter = dead_letter.await?;
            (!dead_letter.withheld).then_some((dead_letter.payload, dead_letter.headers))
        }
        SubjectState::Head(..) | SubjectState::Unreleased(_) | SubjectState::Delivered => {
            let request = ReadMessageRequest {
                interface: interface.clone(),
                sequence: subject.sequence,
                destination: destination.clone(),
                payload_bytes_max: 0,
                part: 0,
            };
            let read = admin.read_message(request).await?;
            (!read.withheld).then_some((read.payload, read.headers))
        }
    }
    .ok_or_else(|| PageFailure::new(StatusCode::FORBIDDEN, "Editing needs the role reader."))?;
    // Prepare an edit that changes nothing, and discard it, so that a message that cannot be sent again is refused
    // before the user types anything.
    let unchanged = MessageEdit {
        payload: payload.clone(),
        ..MessageEdit::default()
    };
    action(visitor, subject.clone(), unchanged, &Texts::default()).await?;
    let payload = DraftPayload::of(payload, &subject)?;
    let original = Texts {
        key: String::new(),
        draft: String::new(),
        payload: match &payload {
            DraftPayload::Text(editable) => editable.text(),
            DraftPayload::Order(_) => String::new(),
        },
        headers: editable::headers_text(&headers),
    };
    Ok(editor_link(&visitor.store(EditDraft {
        subject,
        payload,
        edited: Mutex::new(original.clone()),
        original,
    })))
}

/// Handles the editor's form: redirects to the preview of the edit, or shows the editor again if the input is invalid.
pub(super) async fn preview(
    visitor: Visitor,
    PostedForm(mut texts): PostedForm<Texts>,
) -> Response {
    let draft = match stored_draft(&visitor, &texts.draft) {
        Ok(draft) => draft,
        Err(failure) => return respond(&visitor, Err(failure)),
    };
    let (edit, diffs) = match draft.apply(&mut texts) {
        Ok(change) => change,
        Err(error) => {
            let shown = (texts.draft.as_str(), &draft.payload, &texts);
            let page = page(&draft.subject, Some(shown), &error);
            return page.status(StatusCode::BAD_REQUEST).render(&visitor);
        }
    };
    let editor = editor_link(&texts.draft);
    let is_empty = edit.payload.is_empty();
    let action = action(&visitor, draft.subject.clone(), edit, &texts).await;
    *draft.edited.lock() = texts;
    let address = action.map(|mut action| {
        let preview = &mut action.preview;
        if is_empty {
            preview
                .warnings
                .push("The new payload is empty.".to_owned());
        }
        (preview.diffs, preview.editor, preview.again) =
            (diffs, editor, draft.subject.link("edit"));
        action.store_in_session(&visitor)
    });
    redirect(&visitor, address.map_err(PageFailure::no_retry))
}

async fn action(
    visitor: &Visitor,
    subject: ActionSubject,
    edit: MessageEdit,
    texts: &Texts,
) -> Result<PreparedAction, PageFailure> {
    let key = texts.key.trim().as_bytes().to_vec();
    if matches!(subject.state, SubjectState::Delivered) {
        let target = Target {
            interface: subject.interface,
            instance: subject.instance,
            sequence: Some(subject.sequence),
            destination: subject.destination,
            ..Target::default()
        };
        return resend::prepare_one(
            visitor,
            &target,
            RepairOptions {
                edit: Some(edit),
                key,
                ..RepairKind::Edit.into()
            },
        )
        .await;
    }
    let mut preview = retry_preview(&subject, "Edit and retry")?;
    let effect = "The original contents stay in its history, and its idempotency key changes.";
    preview.effects.push(effect.to_owned());
    prepare_retry(visitor, preview, subject, Some(edit), key).await
}

impl DraftPayload {
    fn of(payload: Bytes, subject: &ActionSubject) -> Result<Self, PageFailure> {
        if items_of(&payload).is_some() {
            return Ok(Self::Order(payload));
        }
        EditablePayload::new(&payload)
            .map(Self::Text)
            .map_err(|text| {
                let text = match command(subject) {
                    command if command.is_empty() => text,
                    command => format!("{text} The command is: {command}"),
                };
                PageFailure::new(StatusCode::CONFLICT, text)
                    .titled("This message is too large to edit here")
            })
    }
}

/// Returns the CLI command that replaces the message's payload with a file, or an empty string if there is no such
/// command.
fn command(subject: &ActionSubject) -> String {
    subject.command("edit --payload FILE", Some("edit --payload FILE"))
}

type Diffs = Vec<(&'static str, Vec<diff::Line>)>;

impl EditDraft {
    /// Converts the editor's fields into a message edit and its diffs. Returns an error message for the user if the
    /// input is invalid or changes nothing. Leaves `texts` in the form in which the editor can show them again.
    fn apply(&self, texts: &mut Texts) -> Result<(MessageEdit, Diffs), String> {
        texts.headers = editable::normalized(&texts.headers, None);
        let (payload, text) = match &self.payload {
            DraftPayload::Text(editable) => {
                texts.payload = editable::normalized(&texts.payload, editable.charset);
                (
                    editable.payload(&texts.payload)?.into(),
                    texts.payload.as_str(),
                )
            }
            DraftPayload::Order(order) => (order.clone(), ""),
        };
        let edit = MessageEdit {
            payload,
            headers: editable::headers(&texts.headers)?,
            from_original: false,
        };
        let headers = editable::headers_text(&edit.headers);
        let mut diffs = vec![
            ("Payload", diff::lines(&self.original.payload, text)),
            ("Headers", diff::lines(&self.original.headers, &headers)),
            ("Key", diff::lines("", texts.key.trim())),
        ];
        diffs.retain(|(_, lines)| !lines.is_empty());
        if diffs.is_empty() {
            Err(
                "Nothing is changed. To run the message as it is, retry, redrive or resend it."
                    .to_owned(),
            )
        } else {
            Ok((edit, diffs))
        }
    }
}

async fn find(visitor: &Visitor, target: &Target) -> Result<ActionSubject, PageFailure> {
    let mut subject = ActionSubject::find(visitor, target).await?;
    require_role(visitor, Role::Reader, &subject.interface)?;
    if matches!(subject.state, SubjectState::Delivered) {
        let destinations = std::slice::from_ref(&subject.destination);
        subject.sequence = newest_version(
            &admin_without_contents(visitor),
            &subject.interface,
            subject.sequence,
            destinations,
        )
        .await?
        .unwrap_or(subject.sequence);
    }
    if matches!(subject.state, SubjectState::Unreleased(_)) && !subject.has_failed_in_place() {
        let text = format!("{} has not failed, so it cannot be edited.", subject.name());
        return Err(nothing_to_do(text));
    }
    if !matches!(subject.state, SubjectState::Delivered) {
        retry_preview(&subject, "")?;
    }
    Ok(subject)
}

fn stored_draft(visitor: &Visitor, id: &str) -> Result<Arc<EditDraft>, PageFailure> {
    let draft = visitor
        .get_stored::<EditDraft>(id)
        .ok_or_else(|| expired_error("edit"))?;
    require_role(visitor, Role::Reader, &draft.subject.interface)?;
    Ok(draft)
}

fn editor_link(id: &str) -> String {
    link("/actions/edit", &[("draft", id)])
}

/// Builds the editor page from `draft`, which is (draft id, payload, form fields). With `None`, the page instead asks
/// whether to reveal the contents.
fn page(
    subject: &ActionSubject,
    draft: Option<(&str, &DraftPayload, &Texts)>,
    error: &str,
) -> Page {
    let values = json!({
        "preview": subject.preview("Edit"),
        "address": subject.link("edit"),
        "may_set_key": !matches!(subject.state, SubjectState::Head(..)),
        "draft": draft.map(|(id, ..)| id),
        "texts": draft.map(|(.., texts)| texts),
        "is_order": matches!(draft, Some((_, DraftPayload::Order(_), _))),
        "item_command": command(subject).replacen("--payload", "--item KEY --payload", 1),
        "error": error,
    });
    Page::new("decisions/edit.html", values)
}

#[cfg(test)]
mod tests {

    use ordo_client::proto::DeadLetter;

    use super::*;
    use crate::console::testing::{MARKUP, render};

    fn subject() -> ActionSubject {
        ActionSubject {
            interface: MARKUP.to_owned(),
            instance: MARKUP.to_owned(),
            sequence: 17,
            destination: MARKUP.to_owned(),
            state: SubjectState::DeadLetter(DeadLetter {
                reason: MARKUP.to_owned(),
                ..DeadLetter::default()
            }),
        }
    }

    fn texts(payload: &str, headers: &str) -> Texts {
        Texts {
            key: String::new(),
            draft: String::new(),
            payload: payload.to_owned(),
            headers: headers.to_owned(),
        }
    }

    #[test]
    fn the_line_ends_of_a_browser_are_no_edit() {
        let draft = EditDraft {
            subject: subject(),
            payload: DraftPayload::Text(EditablePayload::new(b"MSH|1\rPID|2\r").unwrap()),
            original: texts("MSH|1\nPID|2\n", "a=1\nb=2"),
            edited: Mutex::default(),
        };
        let same = draft.apply(&mut texts("MSH|1\r\nPID|2\r\n", "a=1\r\nb=2\r\n"));
        assert!(same.unwrap_err().starts_with("Nothing is changed"));
        let (edit, diffs) = draft
            .apply(&mut texts("MSH|1\r\nPID|3\r\n", "a=1\r\nb=2"))
            .unwrap();
        assert_eq!(
            (&edit.payload[..], edit.headers.len()),
            (&b"MSH|1\rPID|3\r"[..], 2)
        );
        assert_eq!(
            diffs.iter().map(|(of, _)| *of).collect::<Vec<_>>(),
            ["Payload"]
        );
    }

    #[test]
    fn the_editor_appears_only_with_a_draft_and_keeps_markup_as_text() {
        assert!(!render(page(&subject(), None, "")).contains("<textarea"));
        let texts = texts(&format!("</textarea>{MARKUP}"), MARKUP);
        let payload = DraftPayload::Text(EditablePayload::new(b"").unwrap());
        let html = render(page(&subject(), Some(("id", &payload, &texts)), MARKUP));
        assert_eq!(html.matches("</textarea>").count(), 2);
    }

    #[test]
    fn the_editor_of_a_multipart_order_changes_only_its_headers() {
        let order = Bytes::from_static(b"\n\x09\n\x01a\x12\x04soup");
        let Ok(payload) = DraftPayload::of(order.clone(), &subject()) else {
            panic!("the order was refused");
        };
        let draft = EditDraft {
            subject: subject(),
            payload,
            original: texts("", ""),
            edited: Mutex::default(),
        };
        let shown = ("id", &draft.payload, &draft.original);
        let html = render(page(&subject(), Some(shown), ""));
        assert!(!html.contains("name=\"payload\"") && html.contains("--item KEY"));
        let (edit, _) = draft.apply(&mut texts("text", "a=1")).unwrap();
        assert_eq!((edit.payload, edit.headers.len()), (order, 1));
    }
}
