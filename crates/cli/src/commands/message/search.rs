//! The form of `ordo message find` that searches many interfaces, or searches for free text.

use anyhow::Result;
use indicatif::ProgressBar;
use ordo_client::Admin;
use ordo_client::proto::SearchMessagesRequest;
use ordo_operations::browse::{Gap, INDEX_BEGINS};
use ordo_operations::search::SearchResults;
use ordo_wire::units::counted;

use crate::commands::require_interfaces;
use crate::output::{self, Output};

pub async fn run(admin: &Admin, output: Output, mut request: SearchMessagesRequest) -> Result<()> {
    let mut results = SearchResults::default();
    let limit = request.limit;
    let bar = ProgressBar::no_length();
    let searched = loop {
        if let Err(error) = results.fetch(admin, request.clone(), 1).await {
            break Err(error);
        }
        request.limit = limit.saturating_sub(results.hits.len() as u32);
        if results.next_cursor.is_empty() || request.limit == 0 {
            break Ok(());
        }
        request.cursor.clone_from(&results.next_cursor);
        bar.set_length(results.interfaces_total);
        bar.set_position(results.interfaces_searched);
    };
    bar.finish_and_clear();
    searched?;
    if results.interfaces_total == 0 {
        require_interfaces(admin, &request.prefix).await?;
    }
    output.rows(&results.hits, "no matching messages")?;
    for note in notes(&results, &request) {
        output::note(&note);
    }
    Ok(())
}

/// Returns notes about what the search could not cover, and how to continue it.
fn notes(results: &SearchResults, request: &SearchMessagesRequest) -> Vec<String> {
    let mut notes = Vec::new();
    if results.interfaces_ids_only > 0 {
        notes.push(format!(
            "only message ids and sequences were searched in {}: control ids, keys and headers need the role `reader`",
            counted(results.interfaces_ids_only, "interface")
        ));
    }
    if results.interfaces_not_indexed > 0 {
        let interfaces = counted(results.interfaces_not_indexed, "interface");
        let examples = results.not_indexed_examples.join(", ");
        notes.push(match request.header {
            Some(_) => format!(
                "the header is not indexed in {interfaces}, such as {examples}; to find future messages there, use \
                 `ordo interface update --index-header`"
            ),
            None => format!(
                "control ids are not indexed in {interfaces}, such as {examples}; to find future messages there, use \
                 `ordo interface update --index-header MSH-10`, or finish the upgrade to feature level 10"
            ),
        });
    }
    notes.extend(results.gaps.iter().map(Gap::sentence));
    let tried_headers = request.header.is_some() || !request.text.is_empty();
    let skipped = results.interfaces_ids_only + results.interfaces_not_indexed;
    if results.hits.is_empty() && tried_headers && skipped < results.interfaces_searched {
        notes.push(INDEX_BEGINS.to_owned());
    }
    if !results.next_cursor.is_empty() {
        notes.push(format!(
            "more messages may match; continue with --cursor {}",
            results.next_cursor
        ));
    }
    notes
}
