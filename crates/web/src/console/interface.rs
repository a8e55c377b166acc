//! The console page about one interface: the pipeline, what blocks progress, the destinations, the settings and recent
//! messages.

use axum::http::Uri;
use axum::response::Response;
use ordo_client::proto::{
    self, ExplainInterfaceResponse, FindMessagesRequest, GetPipelineResponse, Role,
};
use ordo_client::proto::{ProblemDetail, ProblemKind};
use ordo_operations::Explanation;
use ordo_operations::attention::Problem;
use ordo_operations::browse::ListedMessage;
use ordo_operations::pipeline::Pipeline;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::problems::{self, ProblemView};
use super::{Page, PageFailure, parse_query, respond};
use crate::session::Visitor;

const RECENT_MESSAGES: u32 = 10;

#[derive(Deserialize)]
struct InterfacePageQuery {
    name: String,
}

/// A badge that shows a problem at one step of the pipeline diagram.
#[derive(Debug, PartialEq, Serialize)]
struct Mark {
    tone: &'static str,
    label: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum PipelineStep<'a> {
    Ingest,
    Stage(&'a str),
    Release,
    Destination(&'a str),
}

pub(super) async fn show(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, load(&visitor, &uri).await)
}

async fn load(visitor: &Visitor, uri: &Uri) -> Result<Page, PageFailure> {
    let InterfacePageQuery { name } = parse_query(uri)?;
    // The page shows no message contents, so request none. Viewing the page then writes no audit rows.
    let admin = visitor.admin().without_contents();
    let (pipeline, why) = tokio::try_join!(admin.pipeline(&name), admin.explain_interface(&name))?;
    let last = pipeline
        .interface
        .as_ref()
        .map_or(0, |interface| interface.last_sequence);
    let request = FindMessagesRequest {
        interface: name.clone(),
        after_sequence: last.saturating_sub(RECENT_MESSAGES.into()),
        limit: RECENT_MESSAGES,
        ..FindMessagesRequest::default()
    };
    let recent = admin.find_messages(request).await?.messages;
    let may_operate = visitor.may(Role::Operator, &name);
    Ok(page(pipeline, why, recent, may_operate))
}

fn page(
    pipeline: GetPipelineResponse,
    why: ExplainInterfaceResponse,
    recent: Vec<proto::Message>,
    may_operate: bool,
) -> Page {
    let activity = pipeline.interface.as_ref().map(|interface| {
        json!({
            "accepted_ms": interface.last_accepted_ms,
            "delivered_ms": interface.last_delivered_ms,
            "silence_ms": interface.config.as_ref().and_then(|config| config.silence_ms),
        })
    });
    let pipeline = Pipeline::from(pipeline);
    let why = Explanation::from(why);
    let mark_at = |place| mark(&pipeline.problems, place);
    let stages = pipeline.stages.iter();
    let destinations = pipeline.destinations.iter();
    let marks = json!({
        "ingest": mark_at(PipelineStep::Ingest),
        "stages": stages.map(|stage| mark_at(PipelineStep::Stage(&stage.name))).collect::<Vec<_>>(),
        "release": mark_at(PipelineStep::Release),
        "destinations": destinations.map(|destination| mark_at(PipelineStep::Destination(&destination.name))).collect::<Vec<_>>(),
    });
    let recent = recent.into_iter().rev();
    let recent = recent.map(|message| ListedMessage::new(message, true, ""));
    let values = json!({
        "interface": pipeline.interface,
        "pipeline": {
            "stages": pipeline.stages,
            "destinations": pipeline.destinations,
            "ready": pipeline.ready,
            "unreleased": pipeline.unreleased,
            "counted": pipeline.counted,
            "head_stage": pipeline.head_stage,
            "oldest_parked_at_ms": pipeline.oldest_parked_at_ms,
        },
        "marks": marks,
        "activity": activity,
        "problems": ProblemView::all(&pipeline.problems, &|_| may_operate),
        "sentences": why.sentences,
        "recent": recent.collect::<Vec<_>>(),
        "may_operate": may_operate,
    });
    Page::new("interface.html", values).section("interfaces")
}

/// Returns the badge for the most severe problem that blocks messages at `place`, if any. `problems` must be sorted
/// with the most severe first.
fn mark(problems: &[Problem], place: PipelineStep) -> Option<Mark> {
    let problem = problems
        .iter()
        .find(|problem| place_of(problem) == Some(place))?;
    Some(Mark {
        tone: problems::tone(problem.severity),
        label: problems::label(problem),
    })
}

fn place_of(problem: &Problem) -> Option<PipelineStep<'_>> {
    Some(match problem.typed_kind {
        ProblemKind::DeadLetters | ProblemKind::FailedInOutage | ProblemKind::ManyRejections => {
            return None;
        }
        ProblemKind::KeysHeld if problem.destination.is_empty() => PipelineStep::Release,
        _ if !problem.stage.is_empty() => PipelineStep::Stage(&problem.stage),
        _ if !problem.destination.is_empty() => PipelineStep::Destination(&problem.destination),
        ProblemKind::DeadLetterCap => PipelineStep::Release,
        ProblemKind::RestoreHold if problem.detail == ProblemDetail::OnlyDelivery => {
            PipelineStep::Release
        }
        _ => PipelineStep::Ingest,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::samples;
    use crate::console::testing::{MARKUP, render};

    fn full(may_operate: bool) -> String {
        let pipeline = GetPipelineResponse {
            interface: Some(samples::interface()),
            stages: vec![proto::StagePipeline {
                name: MARKUP.to_owned(),
                failed: 1,
                ..Default::default()
            }],
            destinations: vec![proto::DestinationPipeline {
                name: MARKUP.to_owned(),
                consumer: MARKUP.to_owned(),
                ..Default::default()
            }],
            unreleased: 3,
            head_stage: MARKUP.to_owned(),
            problems: samples::problems(1),
            ..Default::default()
        };
        let why = ExplainInterfaceResponse {
            sentences: vec![MARKUP.to_owned()],
            ..Default::default()
        };
        let message = proto::Message {
            sequence: 9,
            status: proto::MessageStatus::Pending.into(),
            stage: MARKUP.to_owned(),
            events: vec![proto::MessageEvent::default()],
            ..Default::default()
        };
        render(page(pipeline, why, vec![message], may_operate))
    }

    #[test]
    fn the_head_is_marked_and_only_an_operator_is_offered_changes() {
        let html = full(true);
        assert!(html.contains("Head #7") && html.contains("actions&#x2f;pause"));
        assert!(!full(false).contains("actions&#x2f;"));
    }

    #[test]
    fn an_interface_without_messages_is_drawn() {
        let pipeline = GetPipelineResponse {
            interface: Some(proto::Interface::default()),
            ..Default::default()
        };
        let html = render(page(pipeline, Default::default(), Vec::new(), true));
        assert!(html.contains("Release") && html.contains("No messages yet"));
    }

    #[test]
    fn a_migrated_interface_shows_its_hold_and_mark_and_counts_from_its_first_sequence() {
        let mut interface = samples::interface();
        (interface.last_sequence, interface.watermark) = (5_000, 5_000);
        (interface.first_sequence, interface.forwarding) = (5_001, true);
        interface.destinations[0] = proto::DestinationState {
            checkpoint: 5_000,
            turn: 4,
            operator_holds: vec![proto::OperatorHold {
                is_of_repair: false,
                since_ms: 1_000,
                reason: MARKUP.to_owned(),
            }],
            ..Default::default()
        };
        let pipeline = GetPipelineResponse {
            interface: Some(interface),
            ..Default::default()
        };
        let html = render(page(pipeline, Default::default(), Vec::new(), true));
        for text in [
            "Switched back",
            "On hold since",
            "turn=4\">End hold",
            "<dd>5001<",
            "No messages yet",
            ">0 released",
        ] {
            assert!(html.contains(text), "{text}");
        }
        for text in ["5,000", "#5000", "actions&#x2f;pause"] {
            assert!(!html.contains(text), "{text}");
        }
    }

    #[test]
    fn dead_letters_do_not_mark_a_place_as_stuck() {
        let problems = [ProblemKind::DeadLetters, ProblemKind::NoConsumer]
            .map(|kind| Problem::new(samples::problem(kind, 1), "", 0));
        let found = mark(&problems, PipelineStep::Destination(MARKUP));
        assert_eq!(found.map(|it| it.label).as_deref(), Some("No consumer"));
        assert_eq!(mark(&problems, PipelineStep::Ingest), None);
    }
}
