//! Records a history during a run.

use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::history::{Event, EventBody, History, Traits};
use crate::name::Name;

type Clock = Box<dyn Fn() -> Duration + Send + Sync>;

/// Collects the events of all actors into one history, in recording order. Clones are cheap and write to the same
/// history.
#[derive(Clone)]
pub struct Recorder {
    shared: Arc<RecorderShared>,
}

struct RecorderShared {
    clock: Clock,
    calls: AtomicU64,
    events: Mutex<Vec<Event>>,
}

impl Recorder {
    /// Creates a recorder; `clock` returns the time since the start of the run.
    #[must_use]
    pub fn new(clock: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self {
            shared: Arc::new(RecorderShared {
                clock: Box::new(clock),
                calls: AtomicU64::new(0),
                events: Mutex::default(),
            }),
        }
    }

    /// Creates a recorder that uses tokio's clock, starting now.
    #[must_use]
    pub fn started_now() -> Self {
        let begin = tokio::time::Instant::now();
        Self::new(move || begin.elapsed())
    }

    /// Appends an event of `actor` to the history, with the current time.
    pub fn record(&self, actor: &Name, body: EventBody) {
        let mut events = self.shared.events.lock();
        // Read the clock while holding the lock, so that timestamps in a history never decrease.
        let at_us = u64::try_from((self.shared.clock)().as_micros()).unwrap_or(u64::MAX);
        events.push(Event {
            at_us,
            actor: actor.clone(),
            body,
        });
    }

    /// Records a human-readable description of an injected fault. No check reads it.
    pub fn fault(&self, text: impl Into<String>) {
        self.record(
            &Name::from("faults"),
            EventBody::Fault { text: text.into() },
        );
    }

    /// Returns the time since the start of the run.
    #[must_use]
    pub fn now(&self) -> Duration {
        (self.shared.clock)()
    }

    /// Returns a new call number, unique within the history.
    #[must_use]
    pub fn next_call(&self) -> u64 {
        self.shared.calls.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Creates a handle that records events in this history under the name `actor`.
    #[must_use]
    pub fn event_log(&self, actor: impl Into<Name>) -> EventLog {
        EventLog {
            recorder: self.clone(),
            actor: actor.into(),
        }
    }

    /// Removes and returns the events recorded so far. Call numbers are not reset.
    #[must_use]
    pub fn take(&self) -> History {
        History {
            events: std::mem::take(&mut self.shared.events.lock()),
        }
    }

    /// Returns a copy of the events recorded so far.
    #[must_use]
    pub fn snapshot(&self) -> History {
        History {
            events: self.shared.events.lock().clone(),
        }
    }

    /// Returns the number of events recorded so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared.events.lock().len()
    }

    /// Returns true if nothing was recorded yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.shared.events.lock().is_empty()
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder")
            .field("events", &self.len())
            .finish_non_exhaustive()
    }
}

/// A handle through which one actor records events under its name.
#[derive(Clone, Debug)]
pub struct EventLog {
    recorder: Recorder,
    actor: Name,
}

impl EventLog {
    /// Records one event of this actor.
    pub fn record(&self, body: EventBody) {
        self.recorder.record(&self.actor, body);
    }

    /// Returns a new call number, unique within the history.
    #[must_use]
    pub fn next_call(&self) -> u64 {
        self.recorder.next_call()
    }

    /// Records the origin, key and resend source that the actor observed for a message. Does nothing if `traits` is
    /// `None`, as for a message that has no key and is not a copy.
    pub(crate) fn record_traits(&self, interface: &Name, sequence: u64, traits: Option<Traits>) {
        if let Some(traits) = traits {
            let interface = interface.clone();
            self.record(EventBody::Told {
                interface,
                sequence,
                traits,
            });
        }
    }

    /// Returns the time since the start of the run.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.recorder.now()
    }

    /// Returns the actor's name.
    #[must_use]
    pub fn actor(&self) -> &Name {
        &self.actor
    }
}
