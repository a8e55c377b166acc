//! A stream of events about the outcomes of messages, which resumes on another node if one fails.

use crate::cluster::Cluster;
use crate::error::{CallError, Refusal};
use crate::leader_finder::LeaderFinder;
use crate::session::IncomingFrames;
use ordo_wire::limits::RESPONSE_BYTES_MAX;
use ordo_wire::v1::watch_service_client::WatchServiceClient;
use ordo_wire::v1::{WatchEvent, WatchRequest, WatchResponse};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Code;

/// Time without any response after which a watch switches to another node. A node with no events to report still
/// responds once a second.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A stream of events about the outcomes of messages, in the order in which the cluster decided them.
///
/// Any node can serve a watch. If that node fails, the watch resumes on another from the last cursor received, so no
/// event is lost and few are repeated. A program that stores the [cursor](Self::cursor) together with its handling of
/// an event can resume from there after a restart.
pub struct Watch {
    cluster: Cluster,
    finder: LeaderFinder,
    prefix: String,
    stream: Option<(String, IncomingFrames<WatchResponse>)>,
    /// Events that were received but not yet returned to the caller.
    events: VecDeque<WatchEvent>,
    /// The last cursor received, from which the watch resumes on another node.
    received_cursor: String,
    /// The cursor after the last event that was returned to the caller.
    returned_cursor: String,
}

impl Cluster {
    /// Watches the outcomes of messages on the interfaces whose names begin with `prefix`, starting after the cursor
    /// `after`. An empty cursor starts from now, and "0" from the oldest retained event.
    #[must_use]
    pub fn watch(&self, prefix: &str, after: &str) -> Watch {
        Watch {
            finder: LeaderFinder::new(self.clone()),
            cluster: self.clone(),
            prefix: prefix.to_owned(),
            stream: None,
            events: VecDeque::new(),
            received_cursor: after.to_owned(),
            returned_cursor: after.to_owned(),
        }
    }
}

impl Watch {
    /// Returns the cursor from which to resume: the log position after the last returned event, and after any
    /// irrelevant entries that follow that event.
    #[must_use]
    pub fn cursor(&self) -> &str {
        &self.returned_cursor
    }

    /// Waits indefinitely for the next event. Cancel-safe: no event is lost if the future is dropped.
    ///
    /// # Errors
    /// Fails only on a permanent error: [`Reason::Trimmed`](ordo_wire::v1::Reason::Trimmed) if events after the cursor
    /// are no longer retained, [`Reason::Restored`](ordo_wire::v1::Reason::Restored) if a restore has lost events
    /// before the cursor, or a refusal of the credentials. The text of the first two names the cursor from which to
    /// start a new watch.
    pub async fn next(&mut self) -> Result<WatchEvent, CallError> {
        loop {
            if let Some(event) = self.advance().await? {
                return Ok(event);
            }
        }
    }

    /// Like [`Watch::next`], but returns `None` when a node reports that there are no new events, which happens once a
    /// second. The [cursor](Self::cursor) may still have advanced.
    ///
    /// # Errors
    /// See [`Watch::next`].
    pub async fn advance(&mut self) -> Result<Option<WatchEvent>, CallError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                if self.events.is_empty() {
                    self.returned_cursor.clone_from(&self.received_cursor);
                } else {
                    self.returned_cursor.clone_from(&event.cursor);
                }
                return Ok(Some(event));
            }
            let refusal = match self.receive().await {
                Ok(()) if self.events.is_empty() => return Ok(None),
                Ok(()) => continue,
                Err(refusal) => refusal,
            };
            if !refusal.is_transient() {
                return Err(CallError::Refused(Box::new(refusal)));
            }
            if let Some((address, _)) = self.stream.take() {
                self.finder.failed(&address, &refusal);
            }
        }
    }

    /// Receives the next response, first connecting to a node if necessary, and buffers its events.
    async fn receive(&mut self) -> Result<(), Refusal> {
        let (address, stream) = match &mut self.stream {
            Some(stream) => stream,
            none => {
                let address = self.finder.next().await;
                let request = WatchRequest {
                    prefix: self.prefix.clone(),
                    cursor: self.received_cursor.clone(),
                };
                match open(&self.cluster, &address, request).await {
                    Ok(stream) => none.insert((address, stream)),
                    Err(refusal) => {
                        self.finder.failed(&address, &refusal);
                        return Err(refusal);
                    }
                }
            }
        };
        let silent = || {
            let text = format!("{address} sent nothing for {} s", SILENCE_MAX.as_secs());
            Refusal::local(Code::Unavailable, text)
        };
        let response = timeout(SILENCE_MAX, stream.next()).await;
        let response = response.map_err(|_| silent())??;
        if !response.events.is_empty() {
            // The stream works, so reset the backoff for any later failure.
            self.finder = LeaderFinder::new(self.cluster.clone());
        }
        self.finder.reset_search();
        self.cluster.learn_members(address);
        self.events.extend(response.events);
        self.received_cursor = response.cursor;
        if self.events.is_empty() {
            self.returned_cursor.clone_from(&self.received_cursor);
        }
        Ok(())
    }
}

async fn open(
    cluster: &Cluster,
    address: &str,
    request: WatchRequest,
) -> Result<IncomingFrames<WatchResponse>, Refusal> {
    let channel = cluster.channel(address);
    let (channel, dialed) = channel.map_err(|error| error.into_refusal(Code::InvalidArgument))?;
    let mut client = WatchServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    match timeout(SILENCE_MAX, client.watch(request)).await {
        Ok(Ok(stream)) => Ok(IncomingFrames::new(stream, dialed)),
        Ok(Err(status)) => Err(dialed.refusal(status)),
        Err(_) => {
            let text = format!(
                "{address} did not respond within {} s",
                SILENCE_MAX.as_secs()
            );
            Err(Refusal::local(Code::Unavailable, text))
        }
    }
}
