//! The console's message search. The search text may identify a patient, so it is stored in the session and the URL has
//! only an id.

use axum::http::Uri;
use axum::response::Response;
use ordo_client::proto::{QueryInterfacesRequest, SearchMessagesRequest};
use ordo_client::{Admin, CallError};
use ordo_operations::browse::{Gap, INDEX_BEGINS};
use ordo_operations::search::SearchResults;
use ordo_wire::limits::NAME_BYTES_MAX;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Mutex;

use super::{admin_without_contents, expired_error, redirect};
use crate::console::{Page, PageFailure, link, parse_query, respond};
use crate::session::{PostedForm, Visitor};

/// Number of hits that a search fetches initially, and again each time the user asks for more.
const PAGE_HITS: usize = 50;
/// Maximum total number of hits of one search.
const HITS_MAX: usize = 500;
/// Maximum number of search calls in one HTTP request. If the search is unfinished, the page continues it automatically
/// with another request.
const CALLS_MAX: usize = 2;
/// Maximum number of interfaces that are listed because their names contain the search text.
const INTERFACES_MAX: u32 = 10;
/// Maximum size of a search text, which is the limit that the nodes enforce.
const TEXT_BYTES_MAX: usize = 1_024;

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Form {
    q: String,
    prefix: String,
}

/// A message search and its results so far, stored in the session.
struct StoredSearch {
    form: Form,
    progress: Mutex<SearchProgress>,
}

#[derive(Default)]
struct SearchProgress {
    /// The number of pages that were shown. Only a link from the last one continues the search, so that reloading a
    /// page runs the search again.
    pages: u64,
    /// The hits so far; `None` until a node has first responded.
    results: Option<SearchResults>,
    /// The first interfaces whose names contain the text, and the number of all such interfaces.
    interfaces: (Vec<String>, u64),
}

#[derive(Deserialize)]
struct SearchPageQuery {
    id: Option<String>,
    limit: Option<usize>,
    /// The number of the page that this one continues.
    after: Option<u64>,
}

pub(super) async fn start(visitor: Visitor, PostedForm(form): PostedForm<Form>) -> Response {
    let form = Form {
        q: form.q.trim().to_owned(),
        prefix: form.prefix.trim().to_owned(),
    };
    let address = match form.q.len().max(form.prefix.len()) {
        // Do not search for an empty text, because the nodes would match every message.
        _ if form.q.is_empty() => Ok("/search".to_owned()),
        ..=TEXT_BYTES_MAX => {
            let progress = Mutex::default();
            Ok(link(
                "/search",
                &[("id", &visitor.store(StoredSearch { form, progress }))],
            ))
        }
        bytes => Err(PageFailure::invalid(format!(
            "The search has {bytes} bytes; at most {TEXT_BYTES_MAX} are allowed."
        ))),
    };
    redirect(&visitor, address)
}

pub(super) async fn show(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, load(&visitor, &uri).await)
}

async fn load(visitor: &Visitor, uri: &Uri) -> Result<Page, PageFailure> {
    let SearchPageQuery { id, limit, after } = parse_query(uri)?;
    let limit = limit.unwrap_or(PAGE_HITS).clamp(1, HITS_MAX);
    let Some(id) = id else {
        return Ok(page(
            "",
            &Form::default(),
            &SearchProgress::default(),
            limit,
        ));
    };
    let search = visitor
        .get_stored::<StoredSearch>(&id)
        .ok_or_else(|| expired_error("search"))?;
    let admin = admin_without_contents(visitor);
    let mut progress = search.progress.lock().await;
    if after != Some(progress.pages) {
        progress.results = None;
        progress.interfaces = interfaces_named(&admin, &search.form).await?;
    }
    progress.pages += 1;
    let results = &mut progress.results;
    for _ in 0..CALLS_MAX {
        let (cursor, found) = match &*results {
            Some(results) if !is_searching(results, limit) => break,
            Some(results) => (results.next_cursor.clone(), results.hits.len()),
            None => (String::new(), 0),
        };
        let request = SearchMessagesRequest {
            text: search.form.q.clone(),
            prefix: search.form.prefix.clone(),
            limit: (limit - found) as u32,
            cursor,
            ..SearchMessagesRequest::default()
        };
        let response = admin.search_messages(request).await?;
        results.get_or_insert_default().add(response);
    }
    Ok(page(&id, &search.form, &progress, limit))
}

async fn interfaces_named(admin: &Admin, form: &Form) -> Result<(Vec<String>, u64), CallError> {
    if form.q.len() > NAME_BYTES_MAX {
        return Ok((Vec::new(), 0));
    }
    let request = QueryInterfacesRequest {
        contains: form.q.clone(),
        prefix: form.prefix.clone(),
        limit: INTERFACES_MAX,
        ..QueryInterfacesRequest::default()
    };
    let found = admin.query_interfaces(request).await?;
    let interfaces = found.interfaces.into_iter().filter_map(|row| row.interface);
    Ok((interfaces.map(|it| it.name).collect(), found.total))
}

fn is_searching(results: &SearchResults, limit: usize) -> bool {
    !results.next_cursor.is_empty() && results.hits.len() < limit
}

fn page(id: &str, form: &Form, progress: &SearchProgress, limit: usize) -> Page {
    let results = progress.results.as_ref();
    let found = results.map_or(0, |results| results.hits.len());
    let gaps = results.into_iter().flat_map(|results| &results.gaps);
    let values = json!({
        "notes": gaps.map(Gap::sentence).collect::<Vec<_>>(),
        "index_begins": INDEX_BEGINS,
        "id": id,
        "after": progress.pages,
        "interfaces": progress.interfaces.0,
        "interfaces_total": progress.interfaces.1,
        "form": form,
        "results": results,
        "limit": limit,
        "is_searching": results.is_some_and(|results| is_searching(results, limit)),
        "next_limit": (found < HITS_MAX).then_some(found + PAGE_HITS),
    });
    Page::new("decisions/search.html", values)
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::{Message, MessageEvent, MessageHit, SearchMessagesResponse};

    use super::*;
    use crate::console::testing::{MARKUP, render};

    fn html(next_cursor: &str, hits: u64, limit: usize) -> String {
        let hit = |sequence| MessageHit {
            message: Some(Message {
                interface: MARKUP.to_owned(),
                sequence,
                stage: MARKUP.to_owned(),
                events: vec![MessageEvent::default(); sequence as usize],
                ..Message::default()
            }),
            header: MARKUP.to_owned(),
            ..MessageHit::default()
        };
        let mut results = SearchResults::default();
        results.add(SearchMessagesResponse {
            hits: (0..hits).map(hit).collect(),
            next_cursor: next_cursor.to_owned(),
            interfaces_ids_only: 2,
            interfaces_not_indexed: 1,
            not_indexed_examples: vec![MARKUP.to_owned()],
            ..SearchMessagesResponse::default()
        });
        let form = Form {
            q: MARKUP.to_owned(),
            prefix: MARKUP.to_owned(),
        };
        let progress = SearchProgress {
            pages: 1,
            results: Some(results),
            interfaces: (vec![MARKUP.to_owned()], 2),
        };
        render(page("id", &form, &progress, limit))
    }

    #[test]
    fn a_search_continues_by_itself_until_it_has_enough_or_is_complete() {
        let unfinished = html("cursor", 0, 2);
        assert!(unfinished.contains("data-continue") && !unfinished.contains("No message found"));
        let enough = html("cursor", 2, 2);
        assert!(!enough.contains("data-continue") && enough.contains("limit=52"));
        let complete = html("", 0, 2);
        assert!(complete.contains("No message found") && !complete.contains("data-continue"));
        assert!(complete.contains("only by message id and sequence"));
        assert!(
            render(page("", &Form::default(), &SearchProgress::default(), 1))
                .contains("name=\"prefix\"")
        );
    }
}
