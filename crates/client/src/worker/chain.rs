//! Runs an assignment with chained stages: computes each stage's input, and decides where the chain stops.

use super::{Assignment, AssignmentFrame, Outcome, RegisteredStage, extend_every};
use bytes::Bytes;
use ordo_wire::limits::{BODY_BYTES_MAX, CHAIN_BYTES_TARGET, FRAME_PARTS_MAX};
use ordo_wire::request::check_headers;
use ordo_wire::v1::work_report::Outcome as Kind;
use ordo_wire::v1::{Header, WorkComplete};
use std::sync::Arc;
use tokio::time::Instant;

/// The changes that the earlier stages of a chain have made to the message. A field is `None` if that part is still as
/// assigned.
#[derive(Clone, Default)]
pub(super) struct ChainChanges {
    pub(super) payload: Option<Bytes>,
    pub(super) key: Option<Bytes>,
    pub(super) headers: Option<Vec<Header>>,
}

impl ChainChanges {
    /// Applies a stage's completion in the same way as a node would. An existing header keeps its position, and an
    /// empty value removes the header. `assigned` holds the headers as originally assigned.
    fn apply(&mut self, complete: &WorkComplete, assigned: &[Header]) {
        if complete.payload.is_some() {
            self.payload.clone_from(&complete.payload);
        }
        if !complete.key.is_empty() {
            self.key = Some(complete.key.clone());
        }
        for header in &complete.headers {
            let headers = self.headers.get_or_insert_with(|| assigned.to_vec());
            if header.value.is_empty() {
                headers.retain(|existing| existing.name != header.name);
            } else if let Some(existing) = headers
                .iter_mut()
                .find(|existing| existing.name == header.name)
            {
                existing.value.clone_from(&header.value);
            } else {
                headers.push(header.clone());
            }
        }
    }
}

/// The stage of a chain that is running, or that ran last.
#[derive(Clone, Copy)]
pub(super) struct CurrentStage {
    /// Index of the stage in the worker's list of registered stages.
    pub(super) stage: usize,
    generation: u32,
    began_at: Instant,
}

impl CurrentStage {
    pub(super) fn elapsed_ms(&self, now: Instant) -> u32 {
        let elapsed = now.saturating_duration_since(self.began_at);
        u32::try_from(elapsed.as_millis()).unwrap_or(u32::MAX)
    }
}

/// The outcome of one stage of a chain.
pub(super) struct StageOutcome {
    /// Index of the stage in the worker's list of registered stages.
    pub(super) stage: usize,
    pub(super) generation: u32,
    pub(super) took_ms: u32,
    pub(super) outcome: Outcome,
}

/// The progress of an assignment whose chained stages this worker runs one after another.
pub(super) struct ChainProgress {
    pub(super) frame: Arc<AssignmentFrame>,
    /// Index of the assignment in `frame.assignments`.
    index: usize,
    changes: Option<Arc<ChainChanges>>,
    /// The outcomes of the stages that have finished, starting with the assigned stage.
    outcomes: Vec<StageOutcome>,
    /// The size of the report so far: the body bytes, and the number of parts (headers, destinations and chained
    /// outcomes).
    size: (usize, usize),
    pub(super) current: CurrentStage,
    /// When the lease, which all stages share, is first due for an extension. No further stage starts after this time.
    pub(super) extend_at: Instant,
    /// True once a lease extension has been sent. The node then applies the current stage's time limit, so no further
    /// stage may start.
    pub(super) is_extended: bool,
}

impl ChainProgress {
    /// Starts the chain of assignment `index` in `frame`, with `stage` as the first stage. Returns `None` if the
    /// assignment has no chained stages.
    pub(super) fn begin(frame: &Arc<AssignmentFrame>, index: usize, stage: usize) -> Option<Self> {
        let assignment = &frame.assignments[index];
        if assignment.chain.is_empty() {
            return None;
        }
        let now = Instant::now();
        Some(Self {
            frame: Arc::clone(frame),
            index,
            changes: None,
            outcomes: Vec::with_capacity(1 + assignment.chain.len()),
            size: (0, 0),
            current: CurrentStage {
                stage,
                generation: assignment.stage_generation,
                began_at: now,
            },
            extend_at: now + extend_every(assignment),
            is_extended: false,
        })
    }

    /// Records the current stage's outcome, advances to the next stage, and returns that stage's input, identified by
    /// `token`.
    ///
    /// Returns `None` if the chain stops here. That happens if the outcome is not a valid completion, the report has
    /// grown too large, the lease was extended or is due for extension, or there is no next stage that this worker
    /// serves.
    pub(super) fn advance(
        &mut self,
        outcome: Outcome,
        stages: &[RegisteredStage],
        token: u64,
    ) -> Option<Assignment> {
        let now = Instant::now();
        let link = self.outcomes.len();
        self.size.0 += outcome.body_bytes();
        self.size.1 += outcome.parts() + usize::from(link > 0);
        let fits = self.size.0 <= BODY_BYTES_MAX && self.size.1 <= FRAME_PARTS_MAX;
        // Do not continue with headers that a node would refuse. There may be so many that merging them would block the
        // worker, or fill a frame.
        let is_valid = match outcome.kind() {
            Some(Kind::Complete(complete)) => check_headers(&complete.headers).is_ok(),
            _ => true,
        };
        let fits = fits && is_valid;
        if !fits && link > 0 {
            // Leave this stage's outcome out of the chain's report. The node assigns the stage again, and its outcome
            // then gets a report of its own.
            return None;
        }
        self.outcomes.push(StageOutcome {
            stage: self.current.stage,
            generation: self.current.generation,
            took_ms: self.current.elapsed_ms(now),
            outcome,
        });
        if !fits || self.size.0 > CHAIN_BYTES_TARGET || self.is_extended || now >= self.extend_at {
            return None;
        }
        let assigned = &self.frame.assignments[self.index];
        let next = assigned.chain.get(link)?;
        let stage = stages.iter().position(|stage| stage.name == next.stage)?;
        match self.outcomes[link].outcome.kind() {
            None => {}
            Some(Kind::Complete(complete)) => {
                // `make_mut` copies the changes only if an earlier handler still holds its `Assignment`.
                let changes = Arc::make_mut(self.changes.get_or_insert_default());
                changes.apply(complete, &assigned.headers);
            }
            Some(_) => return None,
        }
        self.current = CurrentStage {
            stage,
            generation: next.stage_generation,
            began_at: now,
        };
        Some(Assignment {
            frame: Arc::clone(&self.frame),
            index: self.index,
            token,
            link: Some(link),
            changes: self.changes.clone(),
        })
    }

    /// Returns the outcome of the assigned stage, and those of the chained stages. Call this only after the chain has
    /// stopped.
    pub(super) fn into_outcomes(mut self) -> (Outcome, Vec<StageOutcome>) {
        (self.outcomes.remove(0).outcome, self.outcomes)
    }
}
