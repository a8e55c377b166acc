//! The Watch service, which streams the outcomes of messages. Apply writes these events to the store in log order on
//! every node, so any node can serve a watch, and no node has to track the watchers.

use super::bounds::{FRAME_ITEMS, READ_WITHIN};
use super::stream::{ResponseStream, Responses, end, spawn, while_permitted, yield_to_other_tasks};
use crate::access::Caller;
use crate::calls::cursors;
use crate::calls::ids::bytes_of;
use crate::calls::leadership::{not_leader, stopped};
use crate::context::Context;
use crate::queries::StateReader;
use crate::transport::service::service;
use futures_util::FutureExt as _;
use openraft::async_runtime::WatchReceiver;
use ordo_core::access::{Role, RoleGrant};
use ordo_core::limits::{INTERFACE_NAME_BYTES_MAX, NAME_BYTES_MAX, WATCH_EVENTS_MAX};
use ordo_core::{
    Incarnation, RestorePoint, State, Status as Outcome, WatchEvent, WatchGroup, WatchKind,
    WatchRow,
};
use ordo_storage::{StateStore, StateView, StoreError};
use ordo_wire::convert::skip_reason;
use ordo_wire::limits::RECEIVE_BYTES_DEFAULT;
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;
use ordo_wire::v1::watch_service_server::WatchService;
use ordo_wire::v1::{self, Reason, SkipReason, WatchEventKind};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::{Request, Response, Status};

/// Number of watch rows that are read from the store at once. Together they have at most a few megabytes.
const ROWS: usize = 16;
/// How long a watch waits for further events before reading them. Without the delay, a busy log would cause one read
/// per entry.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// Interval at which an idle watch sends an empty response as a keep-alive.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a follower waits to apply the log up to a client's cursor before redirecting the client to the leader.
const APPLIED_WITHIN: Duration = Duration::from_secs(1);
/// Upper bound for the encoded size of an event: the interface and destination names, plus the id, cursor and numbers.
const EVENT_BYTES_MAX: usize = INTERFACE_NAME_BYTES_MAX + NAME_BYTES_MAX + 256;

const _: () = assert!(
    (FRAME_ITEMS + WATCH_EVENTS_MAX) * EVENT_BYTES_MAX <= RECEIVE_BYTES_DEFAULT,
    "a frame ends with the row that fills it, and every client can receive it"
);

/// Implements [`WatchService`].
pub(super) struct WatchHandler {
    context: Arc<Context>,
}

impl WatchHandler {
    pub(super) const fn new(context: Arc<Context>) -> Self {
        Self { context }
    }
}

service! {
    impl WatchService for WatchHandler {
        type WatchStream = ResponseStream<v1::WatchResponse>;
        fn watch(v1::WatchRequest) -> ResponseStream<v1::WatchResponse>;
    }
}

impl WatchHandler {
    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<ResponseStream<v1::WatchResponse>>, Status> {
        let caller = Caller::of(&request);
        let v1::WatchRequest { prefix, cursor } = request.into_inner();
        check_prefix(&caller, &prefix)?;
        let given = (!cursor.is_empty()).then(|| WatchStreamCursor::read(&cursor));
        let given = given.transpose()?;
        let context = &self.context;
        let look = move |view: StateView<'_>| {
            let checked = given.map_or(Ok(()), |given| given.check(view.state));
            (checked, view.state.incarnation(), view.applied_index == 0)
        };
        let looked = context.machine.query(look).await;
        let (checked, incarnation, began_empty) = looked.map_err(|_| stopped(context))?;
        // A node that has applied nothing does not know the cluster's incarnation and cannot judge the cursor, so
        // redirect the client.
        checked.map_err(|failure| {
            if began_empty {
                not_leader(context)
            } else {
                failure
            }
        })?;
        if let Some(given) = given {
            given.check_reached(context, incarnation).await?;
        }
        let behind = WatchStreamCursor::after_applied(context, incarnation);
        let next = given.map_or(behind, |given| WatchStreamCursor {
            incarnation,
            index: context.rules.watch_resume_index(given.index, behind.index),
            event: given.event,
        });
        let watcher = Watcher {
            context: Arc::clone(&self.context),
            caller,
            prefix,
            place: WatchProgress::at(next),
            began_empty,
        };
        Ok(spawn(|responses| watcher.run(responses)))
    }
}

/// Refuses a watch prefix under which the caller's grants cover no interface.
fn check_prefix(caller: &Caller, prefix: &str) -> Result<(), Failure> {
    let overlaps = |grant: &RoleGrant| {
        (grant.role.includes(Role::Producer) || grant.role.includes(Role::Viewer))
            && (grant.prefix.starts_with(prefix) || prefix.starts_with(&grant.prefix))
    };
    if caller.grants().iter().any(overlaps) {
        return Ok(());
    }
    caller.deny(|| {
        let text = format!(
            "{} does not have the role producer or viewer on any interface with the prefix {}",
            caller.name(),
            quoted(prefix)
        );
        Failure::new(Reason::PermissionDenied, text)
    })
}

/// A position between two watch events. Its text form is `INDEX.EVENT`, or `INCARNATION:INDEX.EVENT` after the first
/// restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct WatchStreamCursor {
    /// The incarnation in which the cursor was issued. A restored cluster reuses the indexes of lost log entries.
    incarnation: Incarnation,
    /// The index of the log entry that has the next event.
    index: u64,
    /// The next event's number within its log entry.
    event: u32,
}

impl WatchStreamCursor {
    /// Returns the cursor just after the last entry that this node has applied.
    fn after_applied(context: &Context, incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            index: context.store.applied().index() + 1,
            event: 0,
        }
    }

    fn read(text: &str) -> Result<Self, Failure> {
        let (incarnation, place) = text.split_once(':').unwrap_or(("1", text));
        let (index, event) = place.split_once('.').unwrap_or((place, "0"));
        let incarnation = incarnation.parse().ok().filter(|number| *number > 0);
        let read = incarnation.zip(index.parse().ok().zip(event.parse().ok()));
        let (incarnation, place) = read.ok_or_else(|| {
            let text = format!(
                "cursor is {}; allowed: a cursor returned by a watch, \"0\" or none",
                quoted(text)
            );
            Failure::field("cursor", text)
        })?;
        Ok(Self::at(Incarnation(incarnation), place))
    }

    const fn at(incarnation: Incarnation, (index, event): (u64, u32)) -> Self {
        Self {
            incarnation,
            index,
            event,
        }
    }

    /// Fails if a restore has discarded events before this cursor.
    fn check(self, state: &State) -> Result<(), Failure> {
        let shared = |restore: Option<&RestorePoint>| {
            (restore.map_or(0, |restore| restore.log_index + 1), 0)
        };
        let given = (self.incarnation, (self.index, self.event));
        cursors::check(state, "cursor", given, shared, Self::at)
    }

    /// Fails if the cursor is beyond the end of the log, because the watch would then skip all events up to the cursor.
    /// A follower may merely lag behind the node that issued the cursor, so it waits briefly and then redirects to the
    /// leader.
    async fn check_reached(
        self,
        context: &Arc<Context>,
        incarnation: Incarnation,
    ) -> Result<(), Failure> {
        let is_reached = |end: Self| (self.index, self.event) <= (end.index, end.event);
        let is_applied = || is_reached(Self::after_applied(context, incarnation));
        let mut data = context.raft.data_metrics();
        if !is_applied() && !context.raft.is_leader() {
            let applied = async { while !is_applied() && data.changed().await.is_ok() {} };
            let _ = timeout(APPLIED_WITHIN, applied).await;
        }
        if is_applied() {
            return Ok(());
        }
        let reader = StateReader {
            context: Arc::clone(context),
        };
        let applied = reader.read(false, |view| view.applied_index).await?;
        let end = Self::at(incarnation, (applied + 1, 0));
        if is_reached(end) {
            return Ok(());
        }
        let text = format!(
            "the cursor {self} is beyond the end of the log, {end}, so it is not from this cluster; to read all that \
             is kept, continue from the cursor 0"
        );
        Err(Failure::field("cursor", text))
    }
}

impl fmt::Display for WatchStreamCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.incarnation != Incarnation::FIRST {
            write!(f, "{}:", self.incarnation)?;
        }
        write!(f, "{}.{}", self.index, self.event)
    }
}

/// The task that serves one watch stream.
struct Watcher {
    context: Arc<Context>,
    caller: Caller,
    /// The name prefix of the interfaces whose events are sent.
    prefix: String,
    place: WatchProgress,
    /// True if the node had applied no log entry when the stream began.
    began_empty: bool,
}

/// A watcher's position in the stored events. There are two cursors, because a client's cursor may point into the
/// middle of a row.
struct WatchProgress {
    /// The next event to be sent.
    next: WatchStreamCursor,
    /// The position from which the store is read to find the row that contains the next event.
    row: WatchStreamCursor,
}

impl Watcher {
    async fn run(mut self, responses: Responses<v1::WatchResponse>) {
        let context = Arc::clone(&self.context);
        let _open = context.metrics.stream("watch");
        let caller = self.caller.clone();
        let ended = while_permitted(&caller, self.serve(&responses)).await;
        if let Err(failure) = ended.and_then(|served| served) {
            end(&responses, &failure).await;
        }
    }

    /// Sends all stored events after the cursor, and then new events as they occur, until the client disconnects or the
    /// node stops.
    async fn serve(&mut self, responses: &Responses<v1::WatchResponse>) -> Result<(), Failure> {
        let mut say_at = Instant::now();
        let stop = self.context.stop.clone();
        loop {
            if stop.is_cancelled() {
                return Err(stopped(&self.context));
            }
            // Polling for the end of access also refreshes the caller's role grants, by which events are filtered.
            if let Some(failure) = self.caller.wait_until_access_ends().now_or_never() {
                return Err(failure);
            }
            let before = self.place.next;
            let (events, more) = self.read().await?;
            self.check_incarnation().await?;
            if !events.is_empty() || say_at <= Instant::now() {
                // A node that is cut off from the cluster would send keep-alives forever but no events, so redirect the
                // client.
                if self.context.resources.is_out_of_touch(&self.context.raft) {
                    return Err(not_leader(&self.context));
                }
                if self.context.is_diverged() {
                    return Err(not_leader(&self.context));
                }
                let cursor = self.place.next.to_string();
                let response = v1::WatchResponse { events, cursor };
                let sent = timeout(READ_WITHIN, responses.send(Ok(response)));
                let sent = tokio::select! {
                    biased;
                    sent = sent => sent,
                    () = stop.cancelled() => return Err(stopped(&self.context)),
                };
                match sent {
                    Ok(Ok(())) => say_at = Instant::now() + KEEP_ALIVE_INTERVAL,
                    // The client has disconnected.
                    Ok(Err(_)) => return Ok(()),
                    Err(_) => return Err(read_timeout_failure(before)),
                }
            }
            if more {
                yield_to_other_tasks().await;
                continue;
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return Err(stopped(&self.context)),
                () = responses.closed() => return Ok(()),
                () = self.wait_for_new_entries() => sleep(BATCH_DELAY).await,
                () = sleep_until(say_at) => {}
            }
        }
    }

    /// Fails if this node has joined a restored cluster since the stream began, because the client's cursor must then
    /// be validated again.
    async fn check_incarnation(&self) -> Result<(), Failure> {
        let context = &self.context;
        let incarnation = if self.began_empty {
            // Ask the machine thread, because during a snapshot's installation the store has the snapshot's events
            // before the access gate knows the snapshot's incarnation.
            let asked = context.machine.query(|view| view.state.incarnation());
            asked.await.map_err(|_| stopped(context))?
        } else {
            context.gate.restores.incarnation()
        };
        if incarnation == self.place.next.incarnation {
            return Ok(());
        }
        let text = "this node has joined a restored cluster: resume from the last cursor";
        Err(Failure::new(Reason::Superseded, text))
    }

    /// Waits until this node has applied log entries that the watch has not read yet.
    async fn wait_for_new_entries(&self) {
        let mut data = self.context.raft.data_metrics();
        while self.context.store.applied().index() < self.place.next.index {
            if data.changed().await.is_err() {
                // Raft has stopped, so the node is shutting down. Wait here until the caller notices the shutdown.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Reads the next events, and advances the watcher's position past them. The flag is true if more events may be
    /// available immediately.
    async fn read(&mut self) -> Result<(Vec<v1::WatchEvent>, bool), Failure> {
        let context = &self.context;
        let behind = WatchStreamCursor::after_applied(context, self.place.next.incarnation);
        let next = self.place.next;
        let row = self.place.row;
        let look = move |store: &StateStore| {
            let rows = store.watch_rows((row.index, row.event), ROWS)?;
            // Read the first retained index only after reading the rows, so that a trim between the two reads cannot go
            // unnoticed.
            Ok::<_, StoreError>((rows, store.first_watch_index()?))
        };
        // A watcher near the end of the log reads recent rows, which are in memory. Any other watcher may have to wait
        // for the disk, and so uses a blocking thread.
        let follows = behind.index.saturating_sub(row.index) <= ROWS as u64;
        let found = if follows {
            look(&context.store)
        } else {
            let found = context.read_store(look).await;
            found.ok_or_else(|| stopped(context))?
        };
        let (rows, from) =
            found.map_err(|error| Failure::new(Reason::Unspecified, error.to_string()))?;
        if next.index < from && (next.index, next.event) != (0, 0) {
            let from = WatchStreamCursor::at(next.incarnation, (from, 0));
            let text =
                format!("events after cursor {next} are no longer kept; those from {from} on are");
            return Err(Failure::new(Reason::Trimmed, text));
        }
        let mut events = Vec::new();
        let more = rows.len() == ROWS;
        let wants =
            |interface: &str| interface.starts_with(&self.prefix) && self.caller.sees(interface);
        for (index, first, row) in rows {
            let taken = self.place.take(index, first, row, wants);
            events.extend(taken);
            if events.len() >= FRAME_ITEMS {
                return Ok((events, true));
            }
        }
        if !more {
            self.place.next = self.place.next.max(behind);
            self.place.row = self.place.row.max(behind);
        }
        Ok((events, more))
    }
}

impl WatchProgress {
    fn at(next: WatchStreamCursor) -> Self {
        let row = WatchStreamCursor { event: 0, ..next };
        Self { next, row }
    }

    /// Advances past one row, and returns the row's events that are not before the cursor and whose interface `wants`
    /// accepts. `index` and `first` give the position of the row's first event.
    fn take(
        &mut self,
        index: u64,
        first: u32,
        row: WatchRow,
        wants: impl Fn(&str) -> bool,
    ) -> Vec<v1::WatchEvent> {
        let mut events = Vec::new();
        let mut at = WatchStreamCursor::at(self.next.incarnation, (index, first));
        for group in row.groups {
            let is_wanted = wants(&group.interface);
            for event in &group.events {
                let is_new = at >= self.next;
                at.event += 1;
                if is_new && is_wanted {
                    let converted = event_to_proto(&group, event);
                    events.push(v1::WatchEvent {
                        cursor: at.to_string(),
                        at_ms: row.at.0,
                        ..converted
                    });
                }
            }
        }
        self.next = self.next.max(at);
        self.row = at;
        events
    }
}

fn event_to_proto(group: &WatchGroup, event: &WatchEvent) -> v1::WatchEvent {
    let reason = |status| skip_reason(status).unwrap_or(SkipReason::Unspecified);
    let (kind, reason) = match event.kind {
        WatchKind::Delivered => (WatchEventKind::Delivered, SkipReason::Unspecified),
        WatchKind::Skipped(Outcome::Cancelled) | WatchKind::Cancelled => {
            (WatchEventKind::Cancelled, SkipReason::Cancelled)
        }
        WatchKind::Skipped(status) => (WatchEventKind::Skipped, reason(status)),
        WatchKind::Failed(cause) => (WatchEventKind::Failed, reason(Outcome::Failed(cause))),
        WatchKind::Held => (WatchEventKind::Held, SkipReason::Unspecified),
        WatchKind::Discarded => (WatchEventKind::Discarded, SkipReason::Unspecified),
    };
    v1::WatchEvent {
        interface: group.interface.to_string(),
        destination: group.destination.to_string(),
        sequence: event.sequence.0,
        kind: kind.into(),
        reason: reason.into(),
        origin: event.origin.0,
        message_id: bytes_of(event.message_id.0),
        may_come: event.may_come,
        ..v1::WatchEvent::default()
    }
}

/// Builds the failure that ends the watch of a client that has not read its events in time.
fn read_timeout_failure(at: WatchStreamCursor) -> Failure {
    let text = format!(
        "the client did not read its events for {} s: resume from cursor {at}",
        READ_WITHIN.as_secs()
    );
    Failure::new(Reason::Superseded, text)
}

#[cfg(test)]
mod tests {

    use super::*;
    use ordo_core::{MessageId, Sequence, WallTime};
    use uuid::Uuid;

    /// Rows of one event each, as a store returns them from a place on.
    fn rows_from(row: WatchStreamCursor) -> Vec<(u64, u32, WatchRow)> {
        let event = |n: u32| WatchEvent {
            sequence: Sequence(n.into()),
            origin: Sequence(n.into()),
            message_id: MessageId(Uuid::nil()),
            kind: WatchKind::Delivered,
            may_come: false,
        };
        let group = |n| WatchGroup {
            interface: "lab".into(),
            destination: "his".into(),
            events: [event(n)].into(),
        };
        let row_of = |n| WatchRow {
            at: WallTime(0),
            groups: vec![group(n)],
        };
        let all = (0..3 * ROWS as u32).map(|n| (7, n, row_of(n)));
        let from = all.filter(|(index, first, _)| (*index, *first) >= (row.index, row.event));
        from.take(ROWS).collect()
    }

    #[test]
    fn an_entry_of_many_rows_is_sent_to_its_end_from_any_event_on() {
        for start in [0, 5, ROWS as u32, 2 * ROWS as u32 + 1] {
            let mut place =
                WatchProgress::at(WatchStreamCursor::at(Incarnation::FIRST, (7, start)));
            let mut sent = Vec::new();
            loop {
                let rows = rows_from(place.row);
                if rows.is_empty() {
                    break;
                }
                for (index, first, row) in rows {
                    sent.extend(place.take(index, first, row, |_| true));
                }
            }
            let sent: Vec<u64> = sent.iter().map(|event| event.sequence).collect();
            assert_eq!(sent, (start.into()..3 * ROWS as u64).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_cursor_reads_back_as_it_was_written() {
        for (incarnation, text) in [(1, "4711.3"), (9, "9:4711.3")] {
            let cursor = WatchStreamCursor::at(Incarnation(incarnation), (4711, 3));
            assert_eq!(cursor.to_string(), text);
            assert_eq!(WatchStreamCursor::read(text).unwrap(), cursor);
        }
        assert_eq!(
            WatchStreamCursor::read("0").unwrap(),
            WatchStreamCursor::at(Incarnation::FIRST, (0, 0))
        );
        for wrong in [
            "x", "1.x", ".", "-1", "1.2.3", ":1.2", "0:1.2", "9:", "9:9:1.2",
        ] {
            assert!(WatchStreamCursor::read(wrong).is_err(), "{wrong}");
        }
    }
}
