//! A watcher: receives the outcomes of messages, and goes on after the last event that it has wherever it was stopped.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ordo_client::{CallError, Cluster};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Lives, paused};
use crate::history::{EventBody, WatchEvent};
use crate::name::Name;
use crate::recorder::EventLog;

/// Cursor before everything that is kept.
pub(super) const BEGINNING: &str = "0";
/// Pause between two looks at a bookmark.
const LOOK: Duration = Duration::from_millis(50);

/// Behaviour of a watcher.
#[derive(Clone, Debug)]
pub struct WatcherPlan {
    /// Seed for all its random choices.
    pub seed: u64,
    /// Beginning of the names of the interfaces that it watches.
    pub prefix: String,
    /// Makes it leave and come back.
    pub lives: Lives,
}

impl WatcherPlan {
    /// Draws a plan for these interfaces, and others whose names begin like all of theirs.
    pub fn draw(random: &mut StdRng, interfaces: &[Name]) -> Self {
        Self {
            seed: random.random(),
            prefix: common_prefix(interfaces).to_owned(),
            lives: Lives::draw(random),
        }
    }
}

/// A watcher's place, stored with the events that it received: it outlives the watcher. Cheap to clone; clones share
/// the place.
#[derive(Clone, Debug)]
pub struct Bookmark(Arc<Mutex<Place>>);

/// Two cursors behind the same event; a watch may go on after either.
#[derive(Clone, Debug)]
struct Place {
    /// The event's own.
    event: String,
    /// The watch's: it may be behind later entries that were of no interest.
    watch: String,
}

impl Default for Bookmark {
    fn default() -> Self {
        let event = BEGINNING.to_owned();
        let watch = BEGINNING.to_owned();
        Self(Arc::new(Mutex::new(Place { event, watch })))
    }
}

impl Bookmark {
    /// Waits until the watcher has received the event with this cursor.
    pub async fn reaches(&self, cursor: &str) {
        while self.place().event != cursor {
            sleep(LOOK).await;
        }
    }

    fn place(&self) -> MutexGuard<'_, Place> {
        // A panic can't leave it half changed: the place is replaced as a whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Watches until `stop`, from the beginning or where the bookmark is.
///
/// # Errors
/// The watch is refused for good, as if what comes next were no longer kept.
pub async fn watch(
    cluster: Cluster,
    event_log: EventLog,
    plan: WatcherPlan,
    bookmark: Bookmark,
    stop: CancellationToken,
) -> Result<(), CallError> {
    let mut random = StdRng::seed_from_u64(plan.seed);
    while !stop.is_cancelled() {
        let place = bookmark.place().clone();
        let after = if random.random_bool(0.5) {
            place.event
        } else {
            place.watch
        };
        let life = Lives::length(Some(&plan.lives), &mut random);
        let watching = listen(&cluster, &event_log, &plan.prefix, &after, &bookmark);
        tokio::select! {
            biased;
            _ = paused(life, &stop) => {}
            refused = watching => return Err(refused),
        }
        paused(plan.lives.pause, &stop).await;
    }
    Ok(())
}

/// Records what one watch tells, until it is refused for good.
async fn listen(
    cluster: &Cluster,
    event_log: &EventLog,
    prefix: &str,
    after: &str,
    bookmark: &Bookmark,
) -> CallError {
    let mut watch = cluster.watch(prefix, after);
    loop {
        let event = match watch.next().await {
            Ok(event) => event,
            Err(refused) => return refused,
        };
        event_log.record(EventBody::Watched {
            interface: event.interface.as_str().into(),
            event: WatchEvent::of(&event),
        });
        *bookmark.place() = Place {
            event: event.cursor,
            watch: watch.cursor().to_owned(),
        };
    }
}

/// What the names of all these interfaces begin with. A name has no character of more than one byte.
pub(super) fn common_prefix(interfaces: &[Name]) -> &str {
    let Some((first, others)) = interfaces.split_first() else {
        return "";
    };
    let shared = others.iter().map(|other| {
        let both = first.bytes().zip(other.bytes());
        both.take_while(|(a, b)| a == b).count()
    });
    &first[..shared.min().unwrap_or(first.len())]
}
