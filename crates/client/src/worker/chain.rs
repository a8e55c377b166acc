//! An assignment with chained stages: what each stage gets, and where the chain stops.

use super::{Assignment, Frame, Outcome, Stage, extend_every};
use bytes::Bytes;
use ordo_wire::limits::{BODY_BYTES_MAX, CHAIN_BYTES_TARGET, FRAME_PARTS_MAX};
use ordo_wire::request::check_headers;
use ordo_wire::v1::work_report::Outcome as Kind;
use ordo_wire::v1::{Header, WorkComplete};
use std::sync::Arc;
use tokio::time::Instant;

/// What the earlier stages of a chain have changed. `None` is as it was assigned.
#[derive(Clone, Default)]
pub(super) struct Changes {
    pub(super) payload: Option<Bytes>,
    pub(super) key: Option<Bytes>,
    pub(super) headers: Option<Vec<Header>>,
}

impl Changes {
    /// Applies a completion as a node does. Headers keep their places, and an empty value removes one.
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
    /// Index in the worker's list of stages.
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
    /// Index in the worker's list of stages.
    pub(super) stage: usize,
    pub(super) generation: u32,
    pub(super) took_ms: u32,
    pub(super) outcome: Outcome,
}

/// A chain in progress.
pub(super) struct Chain {
    pub(super) frame: Arc<Frame>,
    /// The assignment's place in the frame.
    index: usize,
    changes: Option<Arc<Changes>>,
    /// The outcomes so far, from the assigned stage on.
    outcomes: Vec<StageOutcome>,
    /// Bytes and parts of their report.
    size: (usize, usize),
    pub(super) current: CurrentStage,
    /// When the lease, which all stages share, is first due for an extension. No stage begins after that.
    pub(super) extend_at: Instant,
    /// True once an extension is sent. The node then applies the current stage's time limit, so no other may follow.
    pub(super) is_extended: bool,
}

impl Chain {
    /// Begins the chain of an assignment for `stage`, if it has one.
    pub(super) fn begin(frame: &Arc<Frame>, index: usize, stage: usize) -> Option<Self> {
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

    /// Takes the current stage's outcome. Unless the chain stops, the next stage becomes the current one, and its input is
    /// returned with this `token`.
    pub(super) fn advance(
        &mut self,
        outcome: Outcome,
        stages: &[Stage],
        token: u64,
    ) -> Option<Assignment> {
        let now = Instant::now();
        let link = self.outcomes.len();
        self.size.0 += outcome.body_bytes();
        self.size.1 += outcome.parts() + usize::from(link > 0);
        let fits = self.size.0 <= BODY_BYTES_MAX && self.size.1 <= FRAME_PARTS_MAX;
        // Headers that a node refuses may be so many that merging them would block the worker, or fill a frame.
        let is_valid = match outcome.kind() {
            Some(Kind::Complete(complete)) => check_headers(&complete.headers).is_ok(),
            _ => true,
        };
        let fits = fits && is_valid;
        if !fits && link > 0 {
            // The node assigns this stage again, and its outcome then has a report to itself.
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
                // This copies only if a handler has kept its input.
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

    /// Returns the outcome of the assigned stage, and those of the chained ones. Only for a chain that has stopped.
    pub(super) fn into_outcomes(mut self) -> (Outcome, Vec<StageOutcome>) {
        (self.outcomes.remove(0).outcome, self.outcomes)
    }
}
