//! Classifies which fields of the Admin and Order responses are contents: payloads, keys, headers and the items of
//! multipart orders.
//!
//! Every field is listed here, so a new field does not compile until it is classified. No response has a digest or a
//! defer state. The following are deliberately not contents:
//! - Reasons and notes that workers, consumers and receivers wrote, and the sentences that quote them. A new field with
//!   such a text must be added to `calls::reasons`, which redacts it if `access.hide_reasons` is set.
//! - Sizes, and the ids that producers gave to messages and orders.
//! - Counts of messages that share a key, such as `behind` and `overtaken_by_key`. They name no key, and an operator
//!   needs them to preserve the order.
//!
//! The search parameters in audit rows are withheld separately, in `audit`.

use bytes::Bytes;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use tonic::{Response, Status};

/// A response, or a part of one, from which message contents (payloads, keys and headers) can be withheld.
pub(crate) trait HasContents {
    /// Returns true if this value contains any payload, key or header.
    fn has_contents(&self) -> bool;

    /// Removes all payloads, keys and headers from this value, and sets the `withheld` flag if there is one.
    fn withhold(&mut self);
}

/// Implements [`HasContents`] for protobuf messages. Every field must be listed. The fields in brackets are contents,
/// contain some, or are the `withheld` flag.
macro_rules! classify {
    ($($message:ident { $($other:ident)* $([$($contents:ident)+])? })*) => {$(
        impl HasContents for v1::$message {
            fn has_contents(&self) -> bool {
                let Self { $($other: _,)* $($($contents,)+)? } = self;
                false $($(|| $contents.has_contents())+)?
            }

            fn withhold(&mut self) {
                $($(self.$contents.withhold();)+)?
            }
        }
    )*};
}

classify! {
    GetMessageResponse { applied_index [message withheld] }
    FindMessagesResponse { more through_sequence [messages withheld] }
    ExplainInterfaceResponse { interface head_waiting_ms behind behind_ready sentences workers [head withheld] }
    ListDeadLettersResponse { more [dead_letters withheld] }
    GetDeadLetterResponse { events [dead_letter headers payload withheld] }
    DiscardDeadLettersResponse { more being_redriven key_held [dead_letters withheld] }
    ListHeldResponse { more ingest_held delivery_held operator_held repair_held [held withheld] }
    SearchDeadLettersResponse { next_cursor [dead_letters withheld] }
    SearchMessagesResponse {
        next_cursor interfaces_searched interfaces_total interfaces_ids_only interfaces_not_indexed not_indexed_examples
        gaps [hits withheld]
    }
    BrowseMessagesResponse {
        columns older_cursor newer_cursor incomplete messages_total messages_passed matches matches_exact gaps
        [messages withheld]
    }
    SearchGap { kind interfaces examples messages }
    MessageHit { matched_by header [message] }
    ReadMessageResponse { payload_bytes edits part [payload headers key withheld] }
    ListItemsResponse { state more [items] }
    ListOrdersResponse { more [orders withheld] }
    Message {
        interface sequence message_id status stage turn attempts losses payload_bytes released redrive_of retry_in_ms
        worker events worked_on_ms lease_extensions waiting corrects origin edits resend_of timeouts deferrals
        deadline_in_ms outages instance outcomes outcomes_incomplete resends results made_at_ms is_reprocessed [headers key]
    }
    DeliveryResult {
        destination state decided_by reply code text times_sent decided_at_ms is_late needs_operator reply_bytes is_committed
    }
    MessageOutcome { destination status sequence corrected }
    DeadLetter {
        interface sequence destination message_id stage cause attempts losses reason failed_at_ms payload_bytes
        redriven_as redrive_of origin edits timeouts deferrals outages parked turn instance stages_left holds_key [key]
    }
    Held {
        interface sequence destination since_ms ends_in_ms reason behind turn generation expired_orders ahead instance
        receiver_behind is_dead_letter is_excused origin is_final_rejection
        [key]
    }
    StoredItem { payload_bytes [key payload] }
    OpenOrder { order_id items bytes begun_at_ms ends_in_ms expired_at_ms [key] }

    DeleteInterfaceResponse {}
    CreateInterfaceResponse { interface }
    UpdateInterfaceResponse { interface }
    ChangeInterfacesResponse { results }
    InterfaceChangeResult { error reason config_version }
    GetInterfaceResponse { interface }
    RepairInterfaceResponse { interface }
    ReleaseInterfacesResponse {
        interfaces ingest_released delivery_released ingest_held delivery_held receivers_ahead next_after
    }
    SetFirstSequenceResponse { interface }
    SetForwardingResponse { interface changed }
    GetOwnershipResponse { interfaces incarnation }
    Ownership { interface_id config_version forwarding accepting dedup_messages known }
    GetProducerSequenceResponse { producer_sequence }
    SetProducerSequenceResponse {}
    ListInterfacesResponse { interfaces more applied_index padding }
    AccountForMessagesResponse { from_sequence through_sequence last_sequence missing_sequence destinations }
    ListAuditRowsResponse {
        rows more anchor_number anchor_hash last_number last_hash filtered through_number retention_days incarnation
    }
    SearchAuditRowsResponse { page }
    AccountForInterfacesResponse { accounts next_cursor interfaces_total }
    InterfaceAccount { interface part }
    SummarizeDeadLettersResponse { groups other interfaces next_cursor }
    DeadLetterGroup {
        id stage destination cause reason dead_letters interfaces first_failed_at_ms last_failed_at_ms example_interface
        example_sequence
    }
    InterfaceDeadLetters { interface dead_letters through_sequence last_failed_at_ms instance being_redriven }
    DiscardDeadLetterResponse {}
    RedriveDeadLetterResponse { in_place sequence overtaken_by_key is_order_unknown }
    RedriveDeadLettersResponse { redrives more being_redriven key_held keys_counted_from stages }
    ResolveMessageResponse { turn released }
    ResolveKeyResponse { first_sequence messages }
    CancelMessageResponse { sequence may_have_been_sent }
    ResendMessagesResponse { first_sequence messages overtaken_by_key is_order_unknown }
    ReprocessMessagesResponse {
        messages first_sequence last_sequence already_delivered cancelled dead_letters overtaken_by_key is_order_unknown
    }
    RepairMessagesResponse {
        preview is_finished was_known messages appended destinations left_out partly_left_out outdated stages_set_keys
        without_key
    }
    ListRepairsResponse { interfaces next_after last }
    EndRepairResponse { changed }
    DismissRejectionsResponse { dismissed left }
    SkipDeliveryResponse { turn }
    ResumeDeliveryResponse { turn }
    HoldDeliveryResponse { interface destinations }
    EndDeliveryHoldResponse { interface destinations ended }
    MarkReceivedResponse { destination }
    NoteDeliveryResponse {}
    FindAwaitedRepliesResponse { results }
    TrackRepliesResponse {}
    NoteOversizedResponse {}
    ReportGatewayResponse { warned_subjects passes }
    InitClusterResponse { cluster_id }
    GetClusterStatusResponse {
        state_agreement not_ready membership_changing due_index log_sync_age_ms configured_voters
        is_at_new_address level_raise_in_ms
        incarnation held_interfaces typed_problems wall_clock_ms
        cluster_id node_id leader_id term last_log_index committed_index applied_index snapshot_index nodes state_hash
        backup
        version leader_confirmed storage_id configured_addresses problems feature_level feature_level_max security
        caller
    }
    ClusterProblem { kind text unreachable_node_id }
    AddNodeResponse { warning }
    PromoteNodeResponse {}
    RemoveNodeResponse {}
    MoveNodeResponse { warning }
    RebuildNodeResponse { step peer_address voter }
    TransferLeadershipResponse { leader_id }
    RaiseFeatureLevelResponse { previous_level level }
    ReclaimDiskResponse { bytes_before bytes_after }
    ListProblemsResponse { problems total totals surveyed_at_ms }
    QueryInterfacesResponse { interfaces total more next_offset }
    ListClientsResponse { clients workers consumers more }
    GetPipelineResponse { interface stages ready unreleased counted destinations head_stage problems oldest_parked_at_ms }
    CountMessagesResponse { counts next_cursor complete_from_ms }
    MessageCount { accepted failed resent finally_rejected }
    GetActivityResponse { samples interval_ms }
    Problem {
        id kind severity stage destination reason interfaces waiting count since_ms examples dead_letter_group cause
        common_prefix last_failed_at_ms can_be_repaired dependency has_answered restartable_group in_outage final_rejections parked
        detail
    }
    OutageShare { count waiting interfaces }
    ProblemExample { interface sequence turn instance tried_ahead }
    InterfaceTotals { interfaces troubled paused draining unreleased backlog dead_letters parked }
    InterfaceStatus { interface problem problems oldest_waiting_at_ms oldest_parked_at_ms }
    ConnectedClient {
        kind name identity address since_ms in_flight stages prefix credits unresponsive draining subscriptions grants
    }
    StagePipeline { name waiting in_work failed workers suspended }
    DestinationPipeline { name waiting in_flight delivered skipped consumer }
    ActivitySample {
        at_ms accepted_per_second delivered_per_second unreleased backlog dead_letters latency_p50_ms latency_p90_ms
        latency_p99_ms parked
    }
    BeginOrderResponse { state }
    AddItemsResponse { state }
    FinishOrderResponse { sequence }
    AbandonOrderResponse { sequence }
    Interface {
        interface_id name incarnation config_version config last_sequence watermark destinations dead_letters failed
        filtered quarantine suspensions held_keys failures_in_a_row ingest_held delivery_held branches
        last_accepted_ms last_delivered_ms silent_for_ms first_sequence forwarding first_sequence_pending
        stages_from_sequence removed_stages final_rejections parked blockers
    }
    StageRejections { stage count }
    RemovedStage { name messages first_sequence last_sequence dead_letters dead_letter_sequences }
    Branch { incarnation branch_point last_sequence }
    ReceiverBehind { from_sequence through_sequence }
    ReceiverAhead { incarnation sequence kept lost through_sequence unrelated }
    DestinationAccount {
        destination delivered failed refused filtered cancelled parked passed undelivered unreleased since_sequence
        finally_rejected
    }
    AuditRow { number at_ms actor why action interface detail hash }
    MessageEvent { kind at_ms place reason related_sequence code }
    Redrive { sequence destination in_place redriven_as overtaken_by overtaken_by_key is_order_unknown }
    OrderState { sequence items bytes }
    DestinationState {
        name checkpoint epoch holder suspended_ms attempts reason delivered skipped in_flight repeats turn tries held
        losses held_keys failures_in_a_row ahead received_through operator_hold operator_holds late_rejections
        unmatched_rejections owed_replies overdue_replies habits hold_confirmation behind repair_hold final_rejections
        blockers waiting
    }
    Blocker { kind ends_in_ms }
    ReceiverHabits {
        answers_unasked replies_later receiver_hash is_answering_set is_replying_set replies_at_listener answers_acks
        answers_responses
    }
    AwaitingMessages { messages more }
    AwaitingMessage { interface interface_id destination sequence epoch awaited is_doubtful is_owed is_overdue }
    AwaitedReply { id_hash sender_hash replier_hash is_addressed due_after_ms }
    OperatorHold { since_ms reason is_of_repair }
    Quarantine { invariant sentence log_index at_ms }
    StageSuspension { stage since_ms retry_in_ms probes probe reason }
    DeliveryTry { kind at_ms reason }
}

/// Implements [`HasContents`] for types whose whole value is contents. Withholding clears the value.
macro_rules! entirely {
    ($($type:ty),*) => {$(
        impl HasContents for $type {
            fn has_contents(&self) -> bool {
                !self.is_empty()
            }

            fn withhold(&mut self) {
                self.clear();
            }
        }
    )*};
}

entirely!(Bytes, String, Vec<v1::Header>);

/// Lets a response's `withheld` flag be listed among its contents, so that withholding sets the flag.
impl HasContents for bool {
    fn has_contents(&self) -> bool {
        false
    }

    fn withhold(&mut self) {
        *self = true;
    }
}

impl<T: HasContents> HasContents for Vec<T> {
    fn has_contents(&self) -> bool {
        self.iter().any(T::has_contents)
    }

    fn withhold(&mut self) {
        self.iter_mut().for_each(T::withhold);
    }
}

impl<T: HasContents> HasContents for Option<T> {
    fn has_contents(&self) -> bool {
        self.iter().any(T::has_contents)
    }

    fn withhold(&mut self) {
        self.iter_mut().for_each(T::withhold);
    }
}

pub(crate) type Answer<T> = Result<Response<T>, Status>;

/// Converts a result to a gRPC response. The `HasContents` bound ensures at compile time that the fields of every
/// response are classified.
pub(super) fn respond<T: HasContents>(result: Result<T, Failure>) -> Answer<T> {
    result.map(Response::new).map_err(Status::from)
}
