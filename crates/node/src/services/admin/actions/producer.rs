//! The calls with which a producer begins, fills, finishes and abandons multipart orders.

use super::fingerprint::{self, OrderCall};
use super::order_versions::OrderVersions;
use crate::calls::arguments::{order_of, unknown_interface};
use crate::calls::audit::Actor;
use crate::calls::change::{propose, unexpected};
use crate::calls::leadership::require_leadership;
use crate::context::Context;
use crate::queries::StateReader;
use crate::queries::orders::OrderLookup;
use crate::resources::admission::{AdmissionPermit, InterfaceView};
use crate::resources::id_claims::IdClaim;
use crate::services::views::view_named;
use bytes::Bytes;
use ordo_core::limits::{ORDER_TTL_MS_DEFAULT, ORDER_TTL_MS_MAX};
use ordo_core::{
    AbandonOrder, AddItems, BeginOrder, Command, FinishOrder, InterfaceConfig, MessageId, NewItem,
    Refusal, Reply, Sequence,
};
use ordo_wire::convert::{digest, header_from_proto};
use ordo_wire::request::{check_headers, item_key_of, message_key_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason};
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use std::sync::Arc;
use tonic::Request;

/// Upper bound for the size of an `AddItems` request without its items, in bytes.
const REQUEST_BYTES: u64 = 1 << 10;

/// Serves the calls of producers, and implements the Order service.
pub(crate) struct ProducerActions {
    pub(crate) reader: StateReader,
    /// The operator to audit, if this call finishes or abandons an expired order on the producer's behalf.
    actor: Option<Actor>,
}

impl ProducerActions {
    pub(crate) const fn new(context: Arc<Context>) -> Self {
        Self {
            reader: StateReader { context },
            actor: None,
        }
    }

    /// Returns a copy of the service for one call that finishes or abandons a multipart order. Only an operator may end
    /// an `expired` order, so in that case the copy records the caller of `request` in the audit trail.
    pub(crate) fn for_ending<T>(
        &self,
        request: &Request<T>,
        expired: bool,
    ) -> Result<Self, Failure> {
        Ok(Self {
            reader: self.reader.clone(),
            actor: expired.then(|| Actor::of(request)).transpose()?,
        })
    }

    /// Proposes one command and waits for its reply. `permits` reserve the capacity that the command needs.
    async fn change(
        &self,
        command: Command,
        permits: Vec<AdmissionPermit>,
    ) -> Result<Reply, Failure> {
        propose(&self.reader.context, self.actor.as_ref(), command, permits).await
    }

    pub(crate) async fn begin(
        &self,
        request: v1::BeginOrderRequest,
    ) -> Result<v1::BeginOrderResponse, Failure> {
        let order = order_of(&request.order_id)?;
        let ttl_ms = match request.ttl_ms {
            0 => ORDER_TTL_MS_DEFAULT,
            ttl_ms if ttl_ms <= ORDER_TTL_MS_MAX => ttl_ms,
            ttl_ms => {
                let text = format!("ttl_ms is {ttl_ms}; at most {ORDER_TTL_MS_MAX} is allowed");
                return Err(Failure::field("ttl_ms", text));
            }
        };
        let view = self.interface_of(&request.interface).await?;
        let mut begin = BeginOrder {
            interface: view.id,
            order,
            ttl_ms,
            key: message_key_of(&request.key)?,
            reopens: false,
        };
        let mut state = self
            .admit_and_propose(&view, Command::BeginOrder(begin.clone()), 0, None)
            .await?;
        if state.sequence != 0 {
            let versions = self.versions(&view, order).await?;
            begin.reopens = versions.are_compared_as_a_whole();
            if begin.reopens {
                state = self
                    .admit_and_propose(&view, Command::BeginOrder(begin), 0, None)
                    .await?;
            } else {
                state.sequence = versions.repeated_by(&OrderCall::Begin(begin.key))?;
            }
        }
        Ok(v1::BeginOrderResponse { state: Some(state) })
    }

    pub(crate) async fn note_oversized(
        &self,
        request: v1::NoteOversizedRequest,
    ) -> Result<v1::NoteOversizedResponse, Failure> {
        self.interface_of(&request.interface)
            .await?
            .note_oversized(request.limit_bytes);
        Ok(v1::NoteOversizedResponse {})
    }

    pub(crate) async fn add(
        &self,
        request: v1::AddItemsRequest,
    ) -> Result<v1::AddItemsResponse, Failure> {
        let order = order_of(&request.order_id)?;
        let view = self.interface_of(&request.interface).await?;
        let interface = view.id;
        let bytes = request.encoded_len() as u64;
        let bytes_max = view.config().payload_bytes_max;
        if bytes > 2 * u64::from(bytes_max) + REQUEST_BYTES {
            let text = format!(
                "the items have {bytes} bytes; an order may have at most {bytes_max}, the payload limit of its message"
            );
            return Err(Failure::new(Reason::TooLarge, text));
        }
        let items = request.items.into_iter().map(|item| {
            Ok(NewItem {
                key: item_key_of(item.key)?,
                digest: digest(&item.payload, &[]),
                payload: item.payload,
            })
        });
        let add = AddItems {
            interface,
            order,
            items: items.collect::<Result<_, Failure>>()?,
        };
        let call = OrderCall::Add(
            add.items
                .iter()
                .map(|item| (item.key.clone(), item.digest))
                .collect(),
        );
        let state = match self
            .admit_and_propose(&view, Command::AddItems(add), bytes, None)
            .await
        {
            Ok(state) if state.sequence == 0 => state,
            finished => v1::OrderState {
                sequence: self
                    .find_repeated_order(&view, order, call, finished.err())
                    .await?,
                ..v1::OrderState::default()
            },
        };
        Ok(v1::AddItemsResponse { state: Some(state) })
    }

    pub(crate) async fn finish(
        &self,
        request: v1::FinishOrderRequest,
    ) -> Result<v1::FinishOrderResponse, Failure> {
        let order = order_of(&request.order_id)?;
        check_headers(&request.headers)?;
        let call = OrderCall::Finish {
            items: request.items,
            sha256: request.digest.clone(),
            headers: request
                .headers
                .iter()
                .cloned()
                .map(header_from_proto)
                .collect(),
        };
        let view = self.interface_of(&request.interface).await?;
        let sequence = match self.assemble_and_propose(&view, order, request).await {
            Ok(Some(sequence)) => sequence,
            finished => {
                self.find_repeated_order(&view, order, call, finished.err())
                    .await?
            }
        };
        Ok(v1::FinishOrderResponse { sequence })
    }

    pub(crate) async fn abandon(
        &self,
        request: v1::AbandonOrderRequest,
    ) -> Result<v1::AbandonOrderResponse, Failure> {
        let view = self.interface_of(&request.interface).await?;
        let order = order_of(&request.order_id)?;
        let abandon = AbandonOrder {
            interface: view.id,
            order,
            by_operator: request.expired,
        };
        let reply = self
            .change(Command::AbandonOrder(abandon), Vec::new())
            .await?;
        let sequence = match reply {
            Reply::Ordered { sequence } => sequence,
            _ if request.expired => Sequence::ZERO,
            // The multipart order may have been finished long ago and be known only to the store. Return the sequence
            // then, so that the producer does not believe that the order was withdrawn.
            _ => self
                .versions(&view, order)
                .await?
                .newest_stored
                .unwrap_or_default(),
        };
        Ok(v1::AbandonOrderResponse {
            sequence: sequence.0,
        })
    }

    async fn versions(
        &self,
        view: &InterfaceView,
        order: MessageId,
    ) -> Result<OrderVersions, Failure> {
        OrderVersions::read(&self.reader, &view.name, order).await
    }

    /// Returns the sequence of the finished multipart order for which `call` is a retry. `failure` is the refusal from
    /// the in-memory state, if any. That refusal is returned unless it is `UnknownOrder` and the store has a matching
    /// version.
    async fn find_repeated_order(
        &self,
        view: &InterfaceView,
        order: MessageId,
        call: OrderCall,
        failure: Option<Failure>,
    ) -> Result<u64, Failure> {
        match failure {
            Some(failure) if failure.reason != Reason::UnknownOrder => Err(failure),
            _ => {
                let repeated = self.versions(view, order).await?.repeated_by(&call);
                repeated.map_err(|refusal| match failure {
                    Some(unknown) if refusal.reason == Reason::ConflictingItem => unknown,
                    _ => refusal,
                })
            }
        }
    }

    /// Assembles a multipart order's items into one message and proposes it. Apply checks the item count again, because
    /// more items may arrive meanwhile. Returns the order's sequence, or `None` if the order was already finished
    /// before this call.
    async fn assemble_and_propose(
        &self,
        view: &Arc<InterfaceView>,
        order: MessageId,
        request: v1::FinishOrderRequest,
    ) -> Result<Option<u64>, Failure> {
        let (interface, found) = self.reader.find_order(&request.interface, order).await?;
        let open = match found {
            OrderLookup::Sequence(_) => return Ok(None),
            OrderLookup::Open(open) => open,
            OrderLookup::Unknown => return Err(Failure::from(&Refusal::UnknownOrder(order))),
        };
        let given = request.items;
        let items = open.items.len() as u64;
        if !self.reader.context.rules.is_order_complete(given, items) {
            let item_count = items;
            return Err(Failure::from(&Refusal::OrderItems { given, item_count }));
        }
        let mut message = v1::Order::default();
        let mut hash = Sha256::new();
        let in_order = open.in_order();
        let payloads = match self.reader.order_parts(interface, order, &in_order).await {
            Ok(payloads) => payloads,
            // The items may be gone because an earlier attempt of the same call has finished the multipart order
            // meanwhile.
            Err(failure) => match self.reader.find_order(&request.interface, order).await?.1 {
                OrderLookup::Sequence(_) => return Ok(None),
                OrderLookup::Open(_) | OrderLookup::Unknown => return Err(failure),
            },
        };
        for ((key, _), payload) in in_order.iter().zip(payloads) {
            hash.update(&payload);
            let key = (*key).to_owned();
            message.items.push(v1::OrderItem { key, payload });
        }
        let sha256 = hash.finalize();
        if !request.digest.is_empty() && request.digest != sha256.as_slice() {
            let text = "digest is not the SHA-256 of the items' payloads in their order";
            return Err(Failure::field("digest", text));
        }
        let payload = Bytes::from(message.encode_to_vec());
        let headers: Vec<_> = request.headers.into_iter().map(header_from_proto).collect();
        let mut compared = fingerprint::without_trace(&headers);
        compared.sort_by(|a, b| a.name.cmp(&b.name));
        let claims = &self.reader.context.admission.id_claims;
        let claim = claims.claim(vec![(interface, order)]).await;
        let versions = self.versions(view, order).await?;
        let bytes = payload.len() as u64;
        let digests = in_order.iter().map(|(key, item)| (*key, item.digest));
        let calls = [
            OrderCall::Begin(open.row.key.clone()),
            OrderCall::Add(
                digests
                    .clone()
                    .map(|(key, digest)| (key.to_owned(), digest))
                    .collect(),
            ),
            OrderCall::Finish {
                items,
                sha256: request.digest,
                headers: headers.clone(),
            },
        ];
        let fingerprint = fingerprint::of(&sha256, &compared, open.row.key.as_ref(), digests);
        // The usual digest does not cover the multipart order's key, so a correction of only the key would be mistaken
        // for a duplicate. In that case, hash the order's fingerprint, which covers the key.
        let digest = if versions.find(&calls[1..]).is_some() {
            digest(&fingerprint, &[])
        } else {
            digest(&payload, &compared)
        };
        let finish = FinishOrder {
            lookup: versions.look_up(&calls),
            fingerprint,
            interface,
            order,
            items,
            digest,
            payload,
            headers,
            by_operator: request.expired,
        };
        let state = self.admit_and_propose(view, Command::FinishOrder(finish), bytes, Some(claim));
        Ok(Some(state.await?.sequence))
    }

    async fn interface_of(&self, name: &str) -> Result<Arc<InterfaceView>, Failure> {
        require_leadership(&self.reader.context).await?;
        let view = view_named(&self.reader.context, name).await?;
        view.ok_or_else(|| unknown_interface(name))
    }

    /// Reserves capacity for `bytes` from admission control, and proposes the command. Fails with a retryable error if
    /// the interface or the node has no capacity.
    async fn admit_and_propose(
        &self,
        view: &Arc<InterfaceView>,
        command: Command,
        bytes: u64,
        claim: Option<IdClaim>,
    ) -> Result<v1::OrderState, Failure> {
        let mut config = InterfaceConfig::clone(&view.config());
        // A draining interface refuses only new multipart orders, so that open ones can still be completed.
        config.draining &= matches!(command, Command::BeginOrder(_));
        let admission = &self.reader.context.admission;
        let (mut permit, _, refusal) = admission.acquire(view, &config, &[bytes]);
        permit.claim = claim;
        if let Some(refusal) = refusal {
            view.note_refusal(&refusal);
            let after = std::time::Duration::from_millis(refusal.retry_after_ms);
            return Err(Failure::new(refusal.reason, refusal.text).retry_after(after));
        }
        match self.change(command, vec![permit]).await? {
            Reply::Order { items, bytes } => Ok(v1::OrderState {
                sequence: 0,
                items,
                bytes,
            }),
            Reply::Ordered { sequence } => Ok(v1::OrderState {
                sequence: sequence.0,
                ..v1::OrderState::default()
            }),
            other => Err(unexpected(&other)),
        }
    }
}
