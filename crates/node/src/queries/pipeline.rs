//! Counts the messages of one interface at each stage and destination.

use super::StateReader;
use crate::calls::arguments::{PAGE_DEFAULT, unknown_interface};
use crate::calls::convert::interfaces::interface_to_proto;
use crate::calls::leadership::stopped;
use crate::context::TimeSlice;
use crate::leader::{LeaderView, MessageRef};
use crate::overview::{SurveyRow, problems_of};
use ordo_core::{Interface, Sequence, Status};
use ordo_wire::status::Failure;
use ordo_wire::v1;

/// Maximum number of unreleased messages that are counted: twice the default window.
const COUNTED_MAX: u64 = 200_000;
/// Number of messages counted between two checks of whether the time slice is over.
const COUNTED_AT_ONCE: u64 = 1_024;

/// A count of an interface's messages that continues over several time slices.
struct PipelineCount {
    response: v1::GetPipelineResponse,
    row: SurveyRow,
    /// The last sequence counted so far. Counting ends when this reaches `through`.
    after: u64,
    through: u64,
}

impl StateReader {
    pub(crate) async fn pipeline(&self, name: &str) -> Result<v1::GetPipelineResponse, Failure> {
        self.confirm_leadership().await?;
        let context = &self.context;
        let wanted = name.to_owned();
        let allowed = context.admission.dead_letter_cap.allowed();
        let standstills = context.overview.standstills.borrow().clone();
        let casualties = context.casualties().await.ok_or_else(|| stopped(context))?;
        let counted = context.in_slices(None::<PipelineCount>, move |counting, view, slice| {
            let Some(interface) = view.state.interface_named(&wanted) else {
                *counting = None;
                return true;
            };
            counting
                .get_or_insert_with(|| {
                    PipelineCount::new(
                        interface,
                        view,
                        SurveyRow::of(interface, view, allowed, &standstills, &casualties),
                    )
                })
                .count_some(interface, view, slice)
        });
        let counted = counted.await.ok_or_else(|| stopped(context))?;
        let PipelineCount { response, row, .. } = counted.ok_or_else(|| unknown_interface(name))?;
        let (listed, _) = problems_of([&row], None, PAGE_DEFAULT as usize);
        let problems = self.with_reasons(listed).await?;
        Ok(v1::GetPipelineResponse {
            problems,
            ..response
        })
    }
}

impl PipelineCount {
    fn new(interface: &Interface, view: &LeaderView<'_>, row: SurveyRow) -> Self {
        let proto = interface_to_proto(interface, view);
        let removed = proto.removed_stages.iter().map(|stage| &stage.name);
        let names = interface
            .config
            .stages
            .iter()
            .map(|stage| &stage.name)
            .chain(removed);
        let stages = names.map(|name| v1::StagePipeline {
            name: name.clone(),
            workers: view.workers_for(name, &interface.name) as u32,
            suspended: proto
                .suspensions
                .iter()
                .any(|suspension| suspension.stage == *name),
            ..v1::StagePipeline::default()
        });
        let watermark = interface.watermark.0;
        let destinations = proto
            .destinations
            .iter()
            .map(|destination| v1::DestinationPipeline {
                name: destination.name.clone(),
                waiting: destination
                    .waiting
                    .min(watermark.saturating_sub(destination.checkpoint + destination.in_flight)),
                in_flight: destination.in_flight,
                delivered: destination.delivered,
                skipped: destination.skipped,
                consumer: destination.holder.clone(),
            });
        let head = interface.slot(interface.watermark.next());
        let head_stage = head.map_or("", |slot| interface.stage_name(slot.stage));
        let response = v1::GetPipelineResponse {
            stages: stages.collect(),
            destinations: destinations.collect(),
            unreleased: interface.window(),
            head_stage: head_stage.to_owned(),
            oldest_parked_at_ms: row.parked.oldest_at_ms(interface.id, view),
            interface: Some(proto),
            ..v1::GetPipelineResponse::default()
        };
        Self {
            response,
            row,
            after: watermark,
            through: watermark + interface.window().min(COUNTED_MAX),
        }
    }

    /// Counts messages until the time slice is over. Returns true if the count is complete.
    fn count_some(
        &mut self,
        interface: &Interface,
        view: &LeaderView<'_>,
        slice: TimeSlice,
    ) -> bool {
        while self.after < self.through {
            self.after += 1;
            self.count(interface, view, Sequence(self.after));
            if self.after.is_multiple_of(COUNTED_AT_ONCE) && slice.is_over() {
                return false;
            }
        }
        true
    }

    fn count(&mut self, interface: &Interface, view: &LeaderView<'_>, sequence: Sequence) {
        let response = &mut self.response;
        response.counted += 1;
        // A message without a slot has been delivered since the count began.
        let slot = interface.slot(sequence);
        let name = slot.map_or("", |slot| interface.stage_name(slot.stage));
        let stage = response.stages.iter_mut().find(|stage| stage.name == name);
        let message = MessageRef {
            interface: interface.id,
            sequence,
        };
        match (slot.map(|slot| slot.status), stage) {
            (Some(Status::Pending), Some(stage)) if view.is_assigned(message) => stage.in_work += 1,
            (Some(Status::Pending), Some(stage)) => stage.waiting += 1,
            (Some(Status::Failed(_)), Some(stage)) => stage.failed += 1,
            _ => response.ready += 1,
        }
    }
}
