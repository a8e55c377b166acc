//! The advice for a problem of interfaces.

use ordo_client::proto::{self, ProblemDetail, ProblemKind};

use super::sentences::is_unanswered;

/// Returns advice on the steps that no command can perform, or an empty string if there is none.
pub(super) fn advice(problem: &proto::Problem) -> &'static str {
    match problem.kind() {
        ProblemKind::DependencyFailing if problem.waiting > 0 => {
            "Fix the cause. The waiting messages use no attempts, and are retried automatically."
        }
        ProblemKind::DependencyFailing if problem.final_rejections > 0 => {
            "Fix the cause. No circuit breaker holds back a final rejection, so until then messages keep being rejected."
        }
        ProblemKind::DependencyHangs if problem.destination.is_empty() => {
            "Check the services that the workers call, and restart workers that hang. The messages then continue by themselves."
        }
        ProblemKind::DependencyHangs => {
            "Check the receiver and its consumer, and restart the one that hangs. The messages then continue by themselves."
        }
        ProblemKind::DependencyFailing if problem.count == 0 => {
            "Fix the cause. The senders were told of the rejections, and can then send the same messages again."
        }
        ProblemKind::FailureBurst => {
            "Check what this interface's sender is sending. The waiting messages are retried automatically."
        }
        ProblemKind::ManyRejections => {
            "The reasons show whether the messages or their check were at fault. Send the messages again, or have their \
             senders correct them, before their records expire."
        }
        ProblemKind::DependencyFailing => {
            "Fix the cause. Until then, messages keep failing if the application itself rejects them, or if their interface \
             has no circuit breaker."
        }
        ProblemKind::MessageKeepsFailing | ProblemKind::MessageBlocksOthers => {
            "No other message has passed there since, so this may be an outage. Ordo keeps retrying, and lets a message fail \
             only after another has passed."
        }
        ProblemKind::FailedInOutage => {
            "These messages may be valid. Ordo does not send them again by itself."
        }
        ProblemKind::MessageSuspendsDestination => {
            "Each failure suspends the destination, and uses no attempt. Later messages are not delivered meanwhile."
        }
        ProblemKind::DestinationUnreachable if !is_unanswered(problem) => {
            "Check the receiver. Delivery is retried automatically."
        }
        ProblemKind::Quarantined => "This is a bug in Ordo. Keep the nodes' logs for a report.",
        ProblemKind::DestinationUnreachable => {
            "Check the receiver and the network. Delivery is retried automatically."
        }
        ProblemKind::DestinationRetrying => {
            "Check the receiver. Delivery is retried automatically."
        }
        ProblemKind::ReceiverBehind => {
            "Its database or broker may have failed over. Ordo can send again only what is kept."
        }
        ProblemKind::RepairUnchecked => {
            "The leader compares it with the preview once the copies have passed their stages."
        }
        ProblemKind::RepairDiffers => {
            "A destination that was held for the repair stays held. Any other may have wrong orders now. If the interface \
             has held keys, resolve those first: a copy may be parked behind one."
        }
        ProblemKind::NoConsumer if problem.reason.is_empty() => {
            "Start the consumer or the gateway of this destination."
        }
        ProblemKind::ReceiversDiffer => {
            "Messages go to the shorter prefix's receiver whenever the other consumer is away, and until they pause for a minute. \
             Use prefixes that do not overlap, or one destination for each receiver."
        }
        ProblemKind::MessagesLate if problem.destination.is_empty() => {
            "Messages still pass. Unless the backlog is shrinking, add workers, or check what they depend on."
        }
        ProblemKind::MessagesLate => {
            "Messages are still delivered. Unless the backlog is shrinking, find out why the receiver takes so long."
        }
        ProblemKind::DeliveryStuck if problem.detail() != ProblemDetail::Unspecified => {
            "Check the receiver. The consumer is running, and waits for it."
        }
        ProblemKind::DeliveryStuck => {
            "Check the consumer and its network, and restart it if it hangs."
        }
        ProblemKind::StageSuspended => {
            "Repair what the workers depend on. The stage is retried automatically."
        }
        ProblemKind::MessageSuspendsStage => {
            "Each failure suspends the stage, and uses no attempt. Later messages are not delivered meanwhile."
        }
        ProblemKind::NoWorkers => "Start a worker for this stage.",
        ProblemKind::HeadHeld => "Later messages wait until it is retried or skipped.",
        ProblemKind::KeysHeld | ProblemKind::DeadLetters
            if problem.reason == ordo_core::GIVEN_UP_AFTER_SENDING =>
        {
            "Sending these again may double them. Check at the receiver first; `ordo message show` has its reply if one has come."
        }
        ProblemKind::DestinationHeld if problem.detail() == ProblemDetail::ConsumerHold => {
            "Find out whether the receiver has the message, because sending it again may double it."
        }
        ProblemKind::DeadLetters if problem.detail() == ProblemDetail::RefusedFrames => {
            "Have their senders correct these messages and send them again."
        }
        ProblemKind::KeysHeld => "Only later messages with the same key wait.",
        ProblemKind::DeadLetters if problem.in_outage.is_some() => {
            "Others with the same reason failed in an outage, and a command for these would take them along. Send those first."
        }
        ProblemKind::DeadLetterCap => {
            "Redrive or discard dead letters, or raise the limit with `ordo interface update`."
        }
        ProblemKind::WindowFull => {
            "Resolve what blocks the oldest message, add workers, or raise --window."
        }
        ProblemKind::BacklogFull => "Restore the slowest destination, or raise --backlog.",
        ProblemKind::SenderRefused if problem.detail() == ProblemDetail::Oversized => {
            "Raise each limit that is too low, and have the sender send the message again."
        }
        ProblemKind::SenderRefused => "The refused messages wait at their sender.",
        ProblemKind::Silent => "Check the sender, and the gateway or producer that it uses.",
        ProblemKind::RestoreHold if problem.detail() != ProblemDetail::OnlyDelivery => {
            "Next in the manual's \"Return to service\", after steps 1 to 4 (add the nodes, read the loss report, repeat lost \
             changes, start the consumers), is step 5: stop the senders, and restart the listening gateways."
        }
        ProblemKind::RestoreHold => {
            "Next in the manual's \"Return to service\", once the senders have resent what was lost, is step 7: tell Ordo \
             what each receiver has, with `ordo delivery received`. Otherwise receivers get messages twice. --ahead does not \
             cover interfaces that were created after the restored point; name their last messages with --control-id."
        }
        ProblemKind::ReceiverAhead => {
            "This is decided in step 7 of the manual's \"Return to service\", once the senders have resent what was lost."
        }
        ProblemKind::OperatorHold => {
            "Messages wait in order until all holds of their destination are ended."
        }
        ProblemKind::BridgeDown => {
            "Start the bridge, or see its /readyz. Messages wait at the broker or in Ordo until then."
        }
        ProblemKind::ShadowUnread => {
            "No live message waits. Read the copies, or delete the shadow interface when you are done with it."
        }
        ProblemKind::RejectionUnmatched => {
            "These messages may show as delivered. Find them at the receiver, or by the replies in the gateway's refused_interface."
        }
        ProblemKind::ReplyOverdue if !problem.reason.is_empty() => {
            "These messages show as delivered, but the receiver may have lost them. Ask it, and resend what it lacks. \
             If they are ACKs and it answers none, set answers = [] in the gateway's [[send]]."
        }
        ProblemKind::ReplyOverdue => {
            "These messages show as delivered, but the receiver may have rejected them, or filed later ones first."
        }
        ProblemKind::RejectedLate => {
            "The receiver has not filed these messages, and Ordo does not send them again by itself."
        }
        _ => "",
    }
}
