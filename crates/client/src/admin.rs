//! Typed calls for interfaces, messages, dead letters and the cluster. Each follows the leader.

mod cluster_admin;

use crate::cluster::Cluster;
use crate::error::{CallError, Refusal};
use crate::leader_finder::LeaderFinder;
use crate::operator::Operator;
use crate::{bounded_reason, bytes_of, uuid_of};
use ordo_wire::convert::{AuditHash, audit_hash};
use ordo_wire::limits::RESPONSE_BYTES_MAX;
use ordo_wire::v1::admin_service_client::AdminServiceClient;
use ordo_wire::v1::{
    AccountForMessagesRequest, AccountForMessagesResponse, AddNodeRequest, CancelMessageRequest,
    CancelMessageResponse, CreateInterfaceRequest, DeleteInterfaceRequest,
    DiscardDeadLetterRequest, DiscardDeadLettersRequest, DiscardDeadLettersResponse,
    ExplainInterfaceRequest, ExplainInterfaceResponse, FindMessagesRequest, FindMessagesResponse,
    GetClusterStatusRequest, GetClusterStatusResponse, GetDeadLetterRequest, GetDeadLetterResponse,
    GetInterfaceRequest, GetMessageRequest, GetProducerSequenceRequest, Held, InitClusterRequest,
    Interface, InterfaceConfig, ListAuditRowsRequest, ListAuditRowsResponse,
    ListDeadLettersRequest, ListDeadLettersResponse, ListHeldRequest, ListHeldResponse,
    ListInterfacesRequest, ListInterfacesResponse, Message, MoveNodeRequest, NoteDeliveryRequest,
    PromoteNodeRequest, RedriveDeadLetterRequest, RedriveDeadLetterResponse,
    RedriveDeadLettersRequest, RedriveDeadLettersResponse, RemoveNodeRequest,
    RepairInterfaceRequest, ResendMessagesRequest, ResendMessagesResponse, ResolveKeyRequest,
    ResolveKeyResponse, ResolveMessageRequest, ResolveMessageResponse, ResumeDeliveryRequest,
    SetProducerSequenceRequest, SkipDeliveryRequest, TransferLeadershipRequest,
    UpdateInterfaceRequest,
};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};
use uuid::Uuid;

/// Feature level that brings `hold key`, `max_losses` and `halt_after_failures` of destinations.
const DESTINATION_POLICIES_LEVEL: u32 = 3;

type Client = AdminServiceClient<InterceptedService<Channel, Operator>>;

/// Kind of call: decides when it is repeated, and what an answer says about the node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Answered by the leader; a repeat does no harm.
    Read,
    /// Answered by any node.
    ReadAnywhere,
    /// Repeated only if the previous try was certainly not executed.
    Change,
    /// A change that may be repeated: the second time it does nothing.
    Repeatable,
}

impl Kind {
    const fn is_read(self) -> bool {
        matches!(self, Self::Read | Self::ReadAnywhere)
    }
}

/// Selects a message of an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageSelector {
    /// By its sequence.
    Sequence(u64),
    /// By its id.
    Id(Uuid),
}

/// Result of a check of the audit rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditCheck {
    /// Number of rows that were checked.
    pub rows: u64,
    /// The first row that is missing, or is not as it was written.
    pub broken: Option<u64>,
}

/// Administrative calls. A call waits for a leader until its time-out; meanwhile reads are repeated, changes only if
/// the previous try was certainly not executed.
#[derive(Clone, Debug)]
pub struct Admin {
    cluster: Cluster,
    timeout: Duration,
    operator: Operator,
}

impl Admin {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            timeout: Duration::from_secs(10),
            operator: Operator::default(),
        }
    }

    /// Says who asks for changes, in at most 255 bytes, and why. Both are kept in the audit trail; nobody verifies them.
    #[must_use]
    pub fn on_behalf_of(mut self, actor: &str, why: &str) -> Self {
        self.operator = Operator::new(actor, why);
        self
    }

    pub(crate) fn operator(&self) -> Operator {
        self.operator.clone()
    }

    /// Sets the time that a call may take in all. Default 10 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Creates an interface. Values that are 0 or empty in `config` get their defaults.
    ///
    /// # Errors
    /// See [`CallError`]; the same goes for all calls below.
    pub async fn create_interface(
        &self,
        name: &str,
        config: InterfaceConfig,
    ) -> Result<Interface, CallError> {
        if let Some(setting) = destination_policy(&config) {
            self.check_level(setting).await?;
        }
        let request = CreateInterfaceRequest {
            name: name.to_owned(),
            config: Some(config),
        };
        let response = self
            .call(Kind::Change, request, async |mut c, r| {
                c.create_interface(r).await
            })
            .await?;
        present(response.interface)
    }

    /// Replaces an interface's whole configuration; `config_version` is the version that the change is based on.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn update_interface(
        &self,
        name: &str,
        config_version: u64,
        config: InterfaceConfig,
    ) -> Result<Interface, CallError> {
        self.update_interface_with(UpdateInterfaceRequest {
            name: name.to_owned(),
            config_version,
            config: Some(config),
            release_held: false,
            discard: false,
        })
        .await
    }

    /// Like [`Admin::update_interface`], with everything that the request may say: a change that releases what is held is
    /// refused ([`Reason::Held`](ordo_wire::v1::Reason::Held)) unless it says `release_held`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn update_interface_with(
        &self,
        request: UpdateInterfaceRequest,
    ) -> Result<Interface, CallError> {
        if let Some(setting) = request.config.as_ref().and_then(destination_policy) {
            self.check_level(setting).await?;
        }
        let response = self
            .call(Kind::Change, request, async |mut c, r| {
                c.update_interface(r).await
            })
            .await?;
        present(response.interface)
    }

    /// Removes an interface. It has to be drained and without dead letters, unless `discard` says that what is there may be
    /// lost. Its name is free afterwards.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn delete_interface(&self, name: &str, discard: bool) -> Result<(), CallError> {
        let request = DeleteInterfaceRequest {
            name: name.to_owned(),
            discard,
        };
        self.call(Kind::Change, request, async |mut c, r| {
            c.delete_interface(r).await
        })
        .await?;
        Ok(())
    }

    /// Returns an interface: its configuration and its state.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn get_interface(&self, name: &str) -> Result<Interface, CallError> {
        let request = GetInterfaceRequest {
            name: name.to_owned(),
        };
        let response = self
            .call(Kind::Read, request, async |mut c, r| {
                c.get_interface(r).await
            })
            .await?;
        present(response.interface)
    }

    /// Asks for a repair of a quarantined interface: everything that can be derived is derived afresh, and the
    /// quarantine is lifted if all invariants hold then. An interface that is not quarantined stays as it is.
    ///
    /// # Errors
    /// See [`CallError`]. [`Reason::Quarantined`](ordo_wire::v1::Reason::Quarantined) if an invariant still does not
    /// hold; the text names it.
    pub async fn repair_interface(&self, name: &str) -> Result<Interface, CallError> {
        let request = RepairInterfaceRequest {
            name: name.to_owned(),
        };
        let response = self
            .call(Kind::Change, request, async |mut c, r| {
                c.repair_interface(r).await
            })
            .await?;
        present(response.interface)
    }

    /// Returns one page of the interfaces, ordered by name.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_interfaces(
        &self,
        request: ListInterfacesRequest,
    ) -> Result<ListInterfacesResponse, CallError> {
        let kind = if request.stale_ok {
            Kind::ReadAnywhere
        } else {
            Kind::Read
        };
        self.call(kind, request, async |mut c, r| c.list_interfaces(r).await)
            .await
    }

    /// Returns every interface whose name begins with `prefix`, ordered by name.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn all_interfaces(&self, prefix: &str) -> Result<Vec<Interface>, CallError> {
        let mut all: Vec<Interface> = Vec::new();
        loop {
            let after = all
                .last()
                .map(|interface| interface.name.clone())
                .unwrap_or_default();
            let request = ListInterfacesRequest {
                prefix: prefix.to_owned(),
                after,
                limit: 0,
                stale_ok: false,
            };
            let page = self.list_interfaces(request).await?;
            let more = page.more && !page.interfaces.is_empty();
            all.extend(page.interfaces);
            if !more {
                return Ok(all);
            }
        }
    }

    /// The last number of a producer that numbers its messages itself; 0: it has none on this interface.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn producer_sequence(
        &self,
        interface: &str,
        producer: &str,
    ) -> Result<u64, CallError> {
        let request = GetProducerSequenceRequest {
            interface: interface.to_owned(),
            producer: producer.to_owned(),
        };
        let response = self
            .call(Kind::Read, request, async |mut c, r| {
                c.get_producer_sequence(r).await
            })
            .await?;
        Ok(response.producer_sequence)
    }

    /// Changes that number, so that the producer's next message is expected under `to` + 1: for one that does not begin
    /// at 1, or begins anew. Where it is no longer `from` the call is refused
    /// ([`Reason::Stale`](ordo_wire::v1::Reason::Stale)) and nothing changes.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn set_producer_sequence(
        &self,
        interface: &str,
        producer: &str,
        from: u64,
        to: u64,
    ) -> Result<(), CallError> {
        let request = SetProducerSequenceRequest {
            interface: interface.to_owned(),
            producer: producer.to_owned(),
            from,
            to,
        };
        self.call(Kind::Change, request, async |mut c, r| {
            c.set_producer_sequence(r).await
        })
        .await?;
        Ok(())
    }

    /// Returns a message with its whole history.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn get_message(
        &self,
        interface: &str,
        message: MessageSelector,
    ) -> Result<Message, CallError> {
        let mut request = GetMessageRequest {
            interface: interface.to_owned(),
            ..Default::default()
        };
        match message {
            MessageSelector::Sequence(sequence) => request.sequence = sequence,
            MessageSelector::Id(message_id) => request.message_id = bytes_of(message_id),
        }
        let response = self
            .call(Kind::Read, request, async |mut c, r| c.get_message(r).await)
            .await?;
        present(response.message)
    }

    /// Finds messages by what they have, or by when they came, in order of their sequences.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn find_messages(
        &self,
        request: FindMessagesRequest,
    ) -> Result<FindMessagesResponse, CallError> {
        self.call(Kind::Read, request, async |mut c, r| {
            c.find_messages(r).await
        })
        .await
    }

    /// Accounts for some sequences of an interface: what became of them for each destination.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn account_for_messages(
        &self,
        request: AccountForMessagesRequest,
    ) -> Result<AccountForMessagesResponse, CallError> {
        self.call(Kind::Read, request, async |mut c, r| {
            c.account_for_messages(r).await
        })
        .await
    }

    /// Returns a page of what operators did, oldest first.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn audit_rows(
        &self,
        request: ListAuditRowsRequest,
    ) -> Result<ListAuditRowsResponse, CallError> {
        self.call(Kind::Read, request, async |mut c, r| {
            c.list_audit_rows(r).await
        })
        .await
    }

    /// Checks that each audit row follows the one before it, from the last one that is no longer kept on.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn verify_audit_rows(&self) -> Result<AuditCheck, CallError> {
        let mut check = AuditCheck::default();
        let mut before: Option<(u64, AuditHash)> = None;
        loop {
            let request = ListAuditRowsRequest {
                after_number: before.map_or(0, |(number, _)| number),
                ..ListAuditRowsRequest::default()
            };
            let page = self.audit_rows(request).await?;
            let hash = |bytes: &[u8]| AuditHash::try_from(bytes).unwrap_or_default();
            let (mut number, mut last) =
                before.unwrap_or((page.anchor_number, hash(&page.anchor_hash)));
            for row in page.rows {
                number += 1;
                check.rows += 1;
                let given = hash(&row.hash);
                if row.number != number || audit_hash(row, &last) != given {
                    check.broken = Some(number);
                    return Ok(check);
                }
                last = given;
            }
            before = Some((number, last));
            if !page.more {
                let is_last = (number, last) == (page.last_number, hash(&page.last_hash));
                check.broken = (!is_last).then_some(number + 1);
                return Ok(check);
            }
        }
    }

    /// Explains what the head of an interface is waiting for.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn explain_interface(
        &self,
        interface: &str,
    ) -> Result<ExplainInterfaceResponse, CallError> {
        let request = ExplainInterfaceRequest {
            interface: interface.to_owned(),
        };
        self.call(Kind::Read, request, async |mut c, r| {
            c.explain_interface(r).await
        })
        .await
    }

    /// Returns one page of an interface's dead letters, ordered by sequence. With a `limit` of 0 the node chooses.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_dead_letters(
        &self,
        interface: &str,
        after_sequence: u64,
        limit: u32,
    ) -> Result<ListDeadLettersResponse, CallError> {
        self.list_dead_letters_with(ListDeadLettersRequest {
            interface: interface.to_owned(),
            after_sequence,
            limit,
            filter: None,
        })
        .await
    }

    /// Like [`Admin::list_dead_letters`], with a filter.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_dead_letters_with(
        &self,
        request: ListDeadLettersRequest,
    ) -> Result<ListDeadLettersResponse, CallError> {
        self.call(Kind::Read, request, async |mut c, r| {
            c.list_dead_letters(r).await
        })
        .await
    }

    /// Returns a dead letter with its payload and history. `destination` is empty for one that failed in a stage.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn get_dead_letter(
        &self,
        interface: &str,
        sequence: u64,
        destination: &str,
    ) -> Result<GetDeadLetterResponse, CallError> {
        let (interface, destination) = (interface.to_owned(), destination.to_owned());
        let request = GetDeadLetterRequest {
            interface,
            sequence,
            destination,
        };
        self.call(Kind::Read, request, async |mut c, r| {
            c.get_dead_letter(r).await
        })
        .await
    }

    /// Resolves a dead letter by discarding it.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn discard_dead_letter(
        &self,
        interface: &str,
        sequence: u64,
        destination: &str,
    ) -> Result<(), CallError> {
        self.discard_dead_letter_with(DiscardDeadLetterRequest {
            interface: interface.to_owned(),
            sequence,
            destination: destination.to_owned(),
            turn: 0,
        })
        .await
    }

    /// Like [`Admin::discard_dead_letter`]. With a `turn`, that of an unreleased message as it was read, it is refused
    /// where another decision came first.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn discard_dead_letter_with(
        &self,
        request: DiscardDeadLetterRequest,
    ) -> Result<(), CallError> {
        self.call(Kind::Change, request, async |mut c, r| {
            c.discard_dead_letter(r).await
        })
        .await?;
        Ok(())
    }

    /// Redrives a dead letter: in place, or at the tail unless `in_place_only`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn redrive_dead_letter(
        &self,
        interface: &str,
        sequence: u64,
        destination: &str,
        in_place_only: bool,
    ) -> Result<RedriveDeadLetterResponse, CallError> {
        self.redrive_dead_letter_with(RedriveDeadLetterRequest {
            interface: interface.to_owned(),
            sequence,
            destination: destination.to_owned(),
            in_place_only,
            edit: None,
            turn: 0,
        })
        .await
    }

    /// Like [`Admin::redrive_dead_letter`], with other contents if the request has an `edit`. With a `turn`, that of an
    /// unreleased message as it was read, it is refused where another decision came first.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn redrive_dead_letter_with(
        &self,
        request: RedriveDeadLetterRequest,
    ) -> Result<RedriveDeadLetterResponse, CallError> {
        self.call(Kind::Change, request, async |mut c, r| {
            c.redrive_dead_letter(r).await
        })
        .await
    }

    /// Redrives the dead letters that fit a filter: those that are not released in place, the others as one block at the
    /// tail, in their old order. With `dry_run` nothing changes, and the answer says what would be done.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn redrive_dead_letters(
        &self,
        request: RedriveDeadLettersRequest,
    ) -> Result<RedriveDeadLettersResponse, CallError> {
        let kind = match request.dry_run {
            true => Kind::Read,
            false => Kind::Change,
        };
        self.call(kind, request, async |mut c, r| {
            c.redrive_dead_letters(r).await
        })
        .await
    }

    /// Discards the dead letters that fit a filter, all or none of them. With `dry_run` nothing changes, and the answer says
    /// which ones they are.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn discard_dead_letters(
        &self,
        request: DiscardDeadLettersRequest,
    ) -> Result<DiscardDeadLettersResponse, CallError> {
        let kind = match request.dry_run {
            true => Kind::Read,
            false => Kind::Change,
        };
        self.call(kind, request, async |mut c, r| {
            c.discard_dead_letters(r).await
        })
        .await
    }

    /// Returns one page of what waits for a person: failed messages, destinations whose receiver refused something,
    /// keys, and orders that were left open for too long.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_held(&self, request: ListHeldRequest) -> Result<ListHeldResponse, CallError> {
        self.call(Kind::Read, request, async |mut c, r| c.list_held(r).await)
            .await
    }

    /// Returns everything that waits for a person on interfaces whose names begin with `prefix`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn all_held(&self, prefix: &str) -> Result<Vec<Held>, CallError> {
        let mut all: Vec<Held> = Vec::new();
        loop {
            let last = all.last();
            let request = ListHeldRequest {
                prefix: prefix.to_owned(),
                limit: 0,
                after: last.map(|held| held.interface.clone()).unwrap_or_default(),
                after_key: last.map(|held| held.key.clone()).unwrap_or_default(),
                after_destination: last
                    .filter(|held| !held.key.is_empty())
                    .map(|held| held.destination.clone())
                    .unwrap_or_default(),
            };
            let page = self.list_held(request).await?;
            let more = page.more && !page.held.is_empty();
            all.extend(page.held);
            if !more {
                return Ok(all);
            }
        }
    }

    /// Decides about a failed message that is not released, or about what a destination's receiver refused. Where the
    /// request names a turn and another decision came first it is refused
    /// ([`Reason::Stale`](ordo_wire::v1::Reason::Stale)) and nothing changes.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn resolve_message(
        &self,
        request: ResolveMessageRequest,
    ) -> Result<ResolveMessageResponse, CallError> {
        self.call(Kind::Change, request, async |mut c, r| {
            c.resolve_message(r).await
        })
        .await
    }

    /// Ends the hold of a key: its messages enter again at the tail, in order of their origins. The request names the
    /// hold's generation, and is refused like [`Admin::resolve_message`].
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn resolve_key(
        &self,
        request: ResolveKeyRequest,
    ) -> Result<ResolveKeyResponse, CallError> {
        if !request.destination.is_empty() {
            self.check_level("resolving a key for a destination")
                .await?;
        }
        self.call(Kind::Change, request, async |mut c, r| {
            c.resolve_key(r).await
        })
        .await
    }

    /// Stops a message that is not released or waits for its key; or, with a destination, a released one that this
    /// destination has not acknowledged. A skip marker takes its place.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn cancel_message(
        &self,
        request: CancelMessageRequest,
    ) -> Result<CancelMessageResponse, CallError> {
        self.call(Kind::Change, request, async |mut c, r| {
            c.cancel_message(r).await
        })
        .await
    }

    /// Sends delivered messages to one destination once more, as new sequences at the tail in their old order. Their
    /// payloads have to be kept: see `keep_payload_hours` of the interface.
    ///
    /// # Errors
    /// See [`CallError`]. [`Reason::Trimmed`](ordo_wire::v1::Reason::Trimmed) if a payload or record is no longer kept.
    pub async fn resend_messages(
        &self,
        request: ResendMessagesRequest,
    ) -> Result<ResendMessagesResponse, CallError> {
        self.call(Kind::Change, request, async |mut c, r| {
            c.resend_messages(r).await
        })
        .await
    }

    /// Gives up checkpoint + 1 for one destination: it becomes a dead letter for it, as if the receiver had rejected
    /// it. `turn` is the destination's turn as it was read: if another answer or decision came first, the call is
    /// refused ([`Reason::Stale`](ordo_wire::v1::Reason::Stale)) and nothing changes. Returns the destination's new
    /// turn.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn skip_delivery(
        &self,
        interface: &str,
        destination: &str,
        sequence: u64,
        turn: u32,
    ) -> Result<u32, CallError> {
        let (interface, destination) = (interface.to_owned(), destination.to_owned());
        let request = SkipDeliveryRequest {
            interface,
            destination,
            sequence,
            turn,
        };
        let response = self
            .call(Kind::Change, request, async |mut c, r| {
                c.skip_delivery(r).await
            })
            .await?;
        Ok(response.turn)
    }

    /// Ends a destination's pause or hold, so that checkpoint + 1 is sent now; one that is not paused stays as it is.
    /// With a `turn` it is refused where another answer or decision came first. The destination's turn then.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn resume_delivery(
        &self,
        interface: &str,
        destination: &str,
        turn: Option<u32>,
    ) -> Result<u32, CallError> {
        let (interface, destination) = (interface.to_owned(), destination.to_owned());
        let request = ResumeDeliveryRequest {
            interface,
            destination,
            turn: turn.unwrap_or(0),
        };
        let response = self
            .call(Kind::Change, request, async |mut c, r| {
                c.resume_delivery(r).await
            })
            .await?;
        Ok(response.turn)
    }

    /// Stores a receiver's remark about a message, made after its delivery was settled, with the message's history: at
    /// most eight notes per message, of 1,024 bytes each; longer ones are cut. A repeated note is stored once.
    ///
    /// # Errors
    /// See [`CallError`]. [`Reason::NotAcknowledged`](ordo_wire::v1::Reason::NotAcknowledged) as long as the
    /// destination has not acknowledged the message, [`Reason::CapReached`](ordo_wire::v1::Reason::CapReached) after
    /// eight notes.
    pub async fn note_delivery(&self, mut note: NoteDeliveryRequest) -> Result<(), CallError> {
        note.text = bounded_reason(note.text);
        self.call(Kind::Change, note, async |mut c, r| {
            c.note_delivery(r).await
        })
        .await?;
        Ok(())
    }

    /// Makes the node at `address` and its configured peers a cluster, and returns its id. Works only once.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn init_cluster(&self, address: &str) -> Result<Uuid, CallError> {
        let request = async |mut client: Client| client.init_cluster(InitClusterRequest {}).await;
        match self
            .attempt(address, self.timeout, |channel| {
                request(client(channel, self.operator()))
            })
            .await
        {
            Ok(response) => Ok(uuid_of(&response.cluster_id)),
            Err(refusal) => Err(final_error(Box::new(refusal), Kind::Change)),
        }
    }

    /// Returns the cluster as one of its nodes sees it: the leader, if one is known. Only an answer with
    /// `leader_confirmed` is confirmed by a quorum.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn cluster_status(&self) -> Result<GetClusterStatusResponse, CallError> {
        let request = GetClusterStatusRequest::default();
        self.call(Kind::ReadAnywhere, request, async |mut c, r| {
            c.get_cluster_status(r).await
        })
        .await
    }

    /// Returns the cluster as the node at `address` sees it. One try, of 2 s at most.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn cluster_status_of(
        &self,
        address: &str,
    ) -> Result<GetClusterStatusResponse, CallError> {
        let limit = self.timeout.min(Duration::from_secs(2));
        self.status_of(address, limit, false).await
    }

    /// Like [`Admin::cluster_status_of`], with a hash of the node's whole state, which it has to read in full. One try.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn cluster_status_with_hash(
        &self,
        address: &str,
    ) -> Result<GetClusterStatusResponse, CallError> {
        self.status_of(address, self.timeout, true).await
    }

    async fn status_of(
        &self,
        address: &str,
        limit: Duration,
        with_state_hash: bool,
    ) -> Result<GetClusterStatusResponse, CallError> {
        let message = GetClusterStatusRequest { with_state_hash };
        let request = async |mut client: Client| client.get_cluster_status(message).await;
        let result = self
            .attempt(address, limit, |channel| {
                request(client(channel, self.operator()))
            })
            .await;
        result.map_err(|refusal| final_error(Box::new(refusal), Kind::Read))
    }

    /// Adds a node as a learner.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn add_node(&self, node: AddNodeRequest) -> Result<(), CallError> {
        self.call(Kind::Change, node, async |mut c, r| c.add_node(r).await)
            .await?;
        Ok(())
    }

    /// Makes a learner a voter.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn promote_node(&self, node_id: u64) -> Result<(), CallError> {
        let request = PromoteNodeRequest { node_id };
        self.call(Kind::Change, request, async |mut c, r| {
            c.promote_node(r).await
        })
        .await?;
        Ok(())
    }

    /// Updates the address of a member that was started elsewhere with its own data folder.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn move_node(&self, node: MoveNodeRequest) -> Result<(), CallError> {
        self.call(Kind::Change, node, async |mut c, r| c.move_node(r).await)
            .await?;
        Ok(())
    }

    /// Removes a node from the cluster.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn remove_node(&self, node_id: u64) -> Result<(), CallError> {
        let request = RemoveNodeRequest { node_id };
        self.call(Kind::Change, request, async |mut c, r| {
            c.remove_node(r).await
        })
        .await?;
        Ok(())
    }

    /// Hands leadership to a node, or to any other voter for `None`; returns the new leader.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn transfer_leadership(&self, node_id: Option<u64>) -> Result<u64, CallError> {
        let request = TransferLeadershipRequest {
            node_id: node_id.unwrap_or(0),
        };
        let response = self
            .call(Kind::Change, request, async |mut c, r| {
                c.transfer_leadership(r).await
            })
            .await?;
        Ok(response.leader_id)
    }

    /// Refuses a feature that the cluster does not have. A leader of version 0.1 would ignore its fields.
    async fn check_level(&self, feature: &str) -> Result<(), CallError> {
        // Finds the leader: a follower may not have applied the level yet.
        let request = ListInterfacesRequest {
            limit: 1,
            ..ListInterfacesRequest::default()
        };
        self.list_interfaces(request).await?;
        if self.cluster_status().await?.feature_level >= DESTINATION_POLICIES_LEVEL {
            return Ok(());
        }
        let text = format!(
            "{feature} needs feature level {DESTINATION_POLICIES_LEVEL}; upgrade all nodes, then run `ordo cluster level raise`"
        );
        let refusal = Refusal::of_item(ordo_wire::v1::Reason::FeatureLevel.into(), text, 0);
        Err(CallError::Refused(Box::new(refusal)))
    }

    /// Calls the leader, and repeats the call while that makes sense and time is left.
    async fn call<Q, R, F>(
        &self,
        kind: Kind,
        request: Q,
        call: impl Fn(Client, Q) -> F,
    ) -> Result<R, CallError>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let call = |channel, request| call(client(channel, self.operator()), request);
        self.call_service(kind, request, call).await
    }

    /// The same for any service.
    pub(crate) async fn call_service<Q, R, F>(
        &self,
        kind: Kind,
        request: Q,
        call: impl Fn(Channel, Q) -> F,
    ) -> Result<R, CallError>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let deadline = Instant::now() + self.timeout;
        let mut leader_finder = LeaderFinder::new(self.cluster.clone());
        let mut last = Box::new(Refusal::local(
            Code::DeadlineExceeded,
            "no node was reached",
        ));
        loop {
            let Ok(address) = tokio::time::timeout_at(deadline, leader_finder.next()).await else {
                return Err(CallError::Unsent(last));
            };
            let left = deadline.saturating_duration_since(Instant::now());
            // A read that hangs leaves time for another node; a change is waited for.
            let limit = if kind.is_read() {
                left.min(self.timeout / 3)
            } else {
                left
            };
            match self
                .attempt(&address, limit, |channel| call(channel, request.clone()))
                .await
            {
                Ok(response) => {
                    if kind != Kind::ReadAnywhere {
                        leader_finder.succeeded(&address);
                    }
                    return Ok(response);
                }
                Err(refusal) => {
                    let again = refusal.is_transient()
                        && (kind != Kind::Change || refusal.is_certainly_unexecuted());
                    if !again {
                        return Err(final_error(Box::new(refusal), kind));
                    }
                    leader_finder.failed(&address, &refusal);
                    *last = refusal;
                }
            }
        }
    }

    async fn attempt<R, F>(
        &self,
        address: &str,
        limit: Duration,
        call: impl FnOnce(Channel) -> F,
    ) -> Result<R, Refusal>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let channel = self.cluster.shared_channel(address);
        let channel =
            channel.map_err(|error| Refusal::local(Code::InvalidArgument, error.to_string()))?;
        match timeout(limit, call(channel)).await {
            Ok(result) => Ok(result?.into_inner()),
            Err(_) => {
                self.cluster.gave_no_answer(address);
                let text = format!("{address} did not answer in {} ms", limit.as_millis());
                Err(Refusal::local(Code::DeadlineExceeded, text))
            }
        }
    }
}

/// Names a setting of the configuration that needs [`DESTINATION_POLICIES_LEVEL`].
fn destination_policy(config: &InterfaceConfig) -> Option<&'static str> {
    config.destinations.iter().find_map(|destination| {
        let action = destination.on_failure.map(|policy| policy.action());
        if action == Some(ordo_wire::v1::FailureAction::HoldKey) {
            Some("a destination's on_failure=hold key")
        } else if destination.max_losses() > 0 {
            Some("a destination's max_losses")
        } else {
            (destination.halt_after_failures() > 0).then_some("a destination's halt_after_failures")
        }
    })
}

fn client(channel: Channel, operator: Operator) -> Client {
    AdminServiceClient::with_interceptor(channel, operator)
        .max_decoding_message_size(RESPONSE_BYTES_MAX)
        .max_encoding_message_size(RESPONSE_BYTES_MAX)
}

/// Error of a call whose refusal is not retried.
fn final_error(refusal: Box<Refusal>, kind: Kind) -> CallError {
    use ordo_wire::v1::Reason::{OutcomeUnknown, Unspecified};
    if !refusal.is_transient() {
        CallError::Refused(refusal)
    } else if kind.is_read() || refusal.is_certainly_unexecuted() {
        CallError::Unsent(refusal)
    } else if matches!(refusal.reason, Unspecified | OutcomeUnknown) {
        CallError::OutcomeUnknown(refusal)
    } else {
        // A node that gives another reason has refused it, if only for now.
        CallError::Refused(refusal)
    }
}

/// Unwraps a field that the protocol guarantees to be present.
fn present<T>(field: Option<T>) -> Result<T, CallError> {
    let missing = || Refusal::local(Code::Internal, "the node's answer lacks what was asked for");
    field.ok_or_else(|| CallError::OutcomeUnknown(Box::new(missing())))
}
