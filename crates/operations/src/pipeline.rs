//! An interface's pipeline: how many messages are at each stage and destination.

use ordo_client::proto;
use serde::Serialize;
use utoipa::ToSchema;

use crate::attention::Problem;
use crate::{Interface, now_ms};

/// An interface's messages, counted by stage and by destination.
#[derive(Debug, Serialize, ToSchema)]
pub struct Pipeline {
    /// The interface.
    pub interface: Interface,
    /// Its stages in order, and then the removed ones that are still needed.
    pub stages: Vec<StagePipeline>,
    /// Number of unreleased messages that have left their stages and wait for earlier ones.
    pub ready: u64,
    /// Number of messages that are not released.
    pub unreleased: u64,
    /// Number of unreleased messages, from the oldest on, that are included in `ready` and in the stages' counts.
    pub counted: u64,
    /// Its destinations.
    pub destinations: Vec<DestinationPipeline>,
    /// The stage in which the first unreleased message is, or failed; empty for none.
    pub head_stage: String,
    /// When its oldest parked message was accepted, in milliseconds since 1970; 0 if there is none.
    pub oldest_parked_at_ms: u64,
    /// Its problems, worst first.
    pub problems: Vec<Problem>,
}

/// The unreleased messages in one stage.
#[derive(Debug, Serialize, ToSchema)]
pub struct StagePipeline {
    /// Name of the stage.
    pub name: String,
    /// Number of messages that no worker has, including those that back off or are deferred.
    pub waiting: u64,
    /// Number of messages that workers have.
    pub in_work: u64,
    /// Number of messages that failed here and are not released yet.
    pub failed: u64,
    /// Number of connected workers that serve it.
    pub workers: u32,
    /// True if it is suspended.
    pub suspended: bool,
}

/// The released messages for one destination.
#[derive(Debug, Serialize, ToSchema)]
pub struct DestinationPipeline {
    /// Name of the destination.
    pub name: String,
    /// Number of messages that are not sent yet.
    pub waiting: u64,
    /// Number of messages that are sent and not acknowledged.
    pub in_flight: u64,
    /// Number of delivered messages.
    pub delivered: u64,
    /// Number of skipped messages.
    pub skipped: u64,
    /// The consumer that holds the grant; empty for none.
    pub consumer: String,
}

impl From<proto::GetPipelineResponse> for Pipeline {
    fn from(wire: proto::GetPipelineResponse) -> Self {
        let interface = Interface::from(wire.interface.unwrap_or_default());
        let stages = wire.stages.into_iter().map(|stage| StagePipeline {
            name: stage.name,
            waiting: stage.waiting,
            in_work: stage.in_work,
            failed: stage.failed,
            workers: stage.workers,
            suspended: stage.suspended,
        });
        let destinations = wire
            .destinations
            .into_iter()
            .map(|destination| DestinationPipeline {
                name: destination.name,
                waiting: destination.waiting,
                in_flight: destination.in_flight,
                delivered: destination.delivered,
                skipped: destination.skipped,
                consumer: destination.consumer,
            });
        let problems = (wire.problems.into_iter())
            .map(|problem| Problem::new(problem, &interface.name, now_ms()));
        Self {
            problems: problems.collect(),
            interface,
            stages: stages.collect(),
            ready: wire.ready,
            unreleased: wire.unreleased,
            counted: wire.counted,
            destinations: destinations.collect(),
            head_stage: wire.head_stage,
            oldest_parked_at_ms: wire.oldest_parked_at_ms,
        }
    }
}
