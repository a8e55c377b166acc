//! What became of messages, as a stream that outlives nodes.

use crate::cluster::Cluster;
use crate::error::{CallError, Refusal};
use crate::leader_finder::LeaderFinder;
use crate::session::Incoming;
use ordo_wire::limits::RESPONSE_BYTES_MAX;
use ordo_wire::v1::watch_service_client::WatchServiceClient;
use ordo_wire::v1::{WatchEvent, WatchRequest, WatchResponse};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Code;

/// Time without any sign of a node after which another one is asked. A node that has nothing to tell says so once a
/// second.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A watch: tells what became of messages, in the order in which the cluster decided it.
///
/// Any node answers. When one goes away the next is asked, after the last cursor that came, so nothing is left out and
/// little comes twice. A program that stores the [cursor](Self::cursor) with what it does about an event goes on from
/// there at its next start.
pub struct Watch {
    cluster: Cluster,
    finder: LeaderFinder,
    prefix: String,
    stream: Option<(String, Incoming<WatchResponse>)>,
    /// Events that have come and were not returned yet.
    events: VecDeque<WatchEvent>,
    /// Where to go on at another node.
    received: String,
    /// Where to go on after the last event that was returned.
    returned: String,
}

impl Cluster {
    /// Watches what becomes of the messages of interfaces whose names begin with `prefix`, after a cursor. An empty
    /// cursor means from now on, "0" everything that is kept.
    #[must_use]
    pub fn watch(&self, prefix: &str, after: &str) -> Watch {
        Watch {
            finder: LeaderFinder::new(self.clone()),
            cluster: self.clone(),
            prefix: prefix.to_owned(),
            stream: None,
            events: VecDeque::new(),
            received: after.to_owned(),
            returned: after.to_owned(),
        }
    }
}

impl Watch {
    /// The place in the log behind the last event returned, and behind everything of no interest after it.
    #[must_use]
    pub fn cursor(&self) -> &str {
        &self.returned
    }

    /// Waits for the next event, for as long as it takes. Nothing is lost if the future is dropped.
    ///
    /// # Errors
    /// Only if no node will ever answer: [`Reason::Trimmed`](ordo_wire::v1::Reason::Trimmed) where events after the cursor
    /// are no longer kept, [`Reason::Restored`](ordo_wire::v1::Reason::Restored) where a restore has lost events before
    /// it, or a refusal of the credentials. The text of the first two names the cursor to start a new watch from.
    pub async fn next(&mut self) -> Result<WatchEvent, CallError> {
        loop {
            if let Some(event) = self.advance().await? {
                return Ok(event);
            }
        }
    }

    /// Like [`Watch::next`], but returns `None` when a node reports that nothing of interest has happened, which it does
    /// once a second. The [cursor](Self::cursor) may have moved then.
    ///
    /// # Errors
    /// See [`Watch::next`].
    pub async fn advance(&mut self) -> Result<Option<WatchEvent>, CallError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                if self.events.is_empty() {
                    self.returned.clone_from(&self.received);
                } else {
                    self.returned.clone_from(&event.cursor);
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

    /// Takes the next response of a node.
    async fn receive(&mut self) -> Result<(), Refusal> {
        let (address, stream) = match &mut self.stream {
            Some(stream) => stream,
            none => {
                let address = self.finder.next().await;
                let request = WatchRequest {
                    prefix: self.prefix.clone(),
                    cursor: self.received.clone(),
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
            // It works: a later failure is a new one.
            self.finder = LeaderFinder::new(self.cluster.clone());
        }
        self.finder.gave_up();
        self.cluster.learn_members(address);
        self.events.extend(response.events);
        self.received = response.cursor;
        if self.events.is_empty() {
            self.returned.clone_from(&self.received);
        }
        Ok(())
    }
}

async fn open(
    cluster: &Cluster,
    address: &str,
    request: WatchRequest,
) -> Result<Incoming<WatchResponse>, Refusal> {
    let channel = cluster.channel(address);
    let (channel, dialed) = channel.map_err(|error| error.into_refusal(Code::InvalidArgument))?;
    let mut client = WatchServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    match timeout(SILENCE_MAX, client.watch(request)).await {
        Ok(Ok(stream)) => Ok(Incoming::new(stream, dialed)),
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
