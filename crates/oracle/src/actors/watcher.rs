//! The watcher actor, which records the events of a watch, disconnects at random times, and resumes after the last
//! event received.

use std::sync::Arc;
use std::time::Duration;

use ordo_client::{CallError, Cluster};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{RestartSchedule, sleep_unless_stopped};
use crate::history::{EventBody, WatchEvent};
use crate::name::Name;
use crate::recorder::EventLog;

/// The watch cursor that precedes all retained events.
pub(super) const BEGINNING: &str = "0";
/// Interval at which `Bookmark::reaches` polls the bookmark.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Parameters of a watcher actor.
#[derive(Clone, Debug)]
pub struct WatcherPlan {
    /// Seed for the watcher's random choices.
    pub seed: u64,
    /// Name prefix of the interfaces to watch.
    pub prefix: String,
    /// When the watcher disconnects and reconnects.
    pub restarts: RestartSchedule,
}

impl WatcherPlan {
    /// Generates a random plan that watches the longest common name prefix of these interfaces, which may match other
    /// interfaces too.
    pub fn draw(random: &mut StdRng, interfaces: &[Name]) -> Self {
        Self {
            seed: random.random(),
            prefix: common_prefix(interfaces).to_owned(),
            restarts: RestartSchedule::draw(random),
        }
    }
}

/// The point from which a watcher resumes. It is updated with every recorded event, and survives a crash of the
/// watcher. Clones are cheap and share the same state.
#[derive(Clone, Debug)]
pub struct Bookmark(Arc<Mutex<ResumeCursors>>);

/// Two watch cursors that both point after the last received event. Resuming from either must give the same events.
#[derive(Clone, Debug)]
struct ResumeCursors {
    /// The cursor of the last received event.
    event: String,
    /// The cursor of the watch stream, which may have advanced past later log entries that had no matching event.
    watch: String,
}

impl Default for Bookmark {
    fn default() -> Self {
        let event = BEGINNING.to_owned();
        let watch = BEGINNING.to_owned();
        Self(Arc::new(Mutex::new(ResumeCursors { event, watch })))
    }
}

impl Bookmark {
    /// Waits until the watcher has received the event with this cursor.
    pub async fn reaches(&self, cursor: &str) {
        while self.cursors().event != cursor {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn cursors(&self) -> MutexGuard<'_, ResumeCursors> {
        self.0.lock()
    }
}

/// Runs a watcher actor, starting at `bookmark`, until `stop` is cancelled.
///
/// # Errors
/// The watch is refused permanently, for example because the next events are no longer retained.
pub async fn watch(
    cluster: Cluster,
    event_log: EventLog,
    plan: WatcherPlan,
    bookmark: Bookmark,
    stop: CancellationToken,
) -> Result<(), CallError> {
    let mut random = StdRng::seed_from_u64(plan.seed);
    while !stop.is_cancelled() {
        let place = bookmark.cursors().clone();
        let after = if random.random_bool(0.5) {
            place.event
        } else {
            place.watch
        };
        let life = RestartSchedule::length(Some(&plan.restarts), &mut random);
        let watching = listen(&cluster, &event_log, &plan.prefix, &after, &bookmark);
        tokio::select! {
            biased;
            _ = sleep_unless_stopped(life, &stop) => {}
            refused = watching => return Err(refused),
        }
        sleep_unless_stopped(plan.restarts.pause, &stop).await;
    }
    Ok(())
}

/// Opens one watch after the cursor `after`, records its events, and updates the bookmark. Returns only if the watch is
/// refused permanently.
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
        *bookmark.cursors() = ResumeCursors {
            event: event.cursor,
            watch: watch.cursor().to_owned(),
        };
    }
}

/// Returns the longest common prefix of the interface names. Slicing by bytes is safe because the names are ASCII.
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
