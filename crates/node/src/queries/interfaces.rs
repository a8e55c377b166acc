//! Gets and lists interfaces.

use super::StateReader;
use crate::calls::arguments::limit_of;
use crate::calls::convert::interfaces::interface_to_proto;
use crate::calls::response_size::ResponseSize;
use crate::calls::scope::InterfaceScope;
use crate::leader::LeaderView;
use ordo_wire::status::Failure;
use ordo_wire::v1;

/// Number of interfaces converted in one query on the machine thread. Such a batch takes less than a millisecond.
const LISTED_AT_ONCE: usize = 200;
/// Maximum bytes of padding that a response returns. The response has as much padding as the request, up to this limit.
const PADDING_BYTES_MAX: usize = 16 << 10;

impl StateReader {
    /// Returns the interface called `name` in its protobuf form.
    pub(crate) async fn get(&self, name: &str, stale_ok: bool) -> Result<v1::Interface, Failure> {
        self.read_interface(name, stale_ok, interface_to_proto)
            .await
    }

    pub(crate) async fn producer_sequence(
        &self,
        request: v1::GetProducerSequenceRequest,
    ) -> Result<v1::GetProducerSequenceResponse, Failure> {
        let producer = request.producer;
        let last = self.read_interface(&request.interface, false, move |interface, _| {
            let known = interface.producers.get(&producer);
            known.map_or(0, |producer| producer.last)
        });
        Ok(v1::GetProducerSequenceResponse {
            producer_sequence: last.await?,
        })
    }

    pub(crate) async fn list(
        &self,
        scope: InterfaceScope,
        request: v1::ListInterfacesRequest,
    ) -> Result<v1::ListInterfacesResponse, Failure> {
        let limit = limit_of(request.limit);
        if !request.stale_ok {
            self.confirm_leadership().await?;
        }
        let mut all = v1::ListInterfacesResponse {
            padding: vec![0; request.padding.len().min(PADDING_BYTES_MAX)].into(),
            ..Default::default()
        };
        let mut after = request.after;
        let mut size = ResponseSize::page();
        loop {
            let scope = scope.clone();
            let count = (limit - all.interfaces.len()).min(LISTED_AT_ONCE);
            let list = move |view: LeaderView<'_>| page(&view, &scope, &after, count);
            let mut next = self.read(true, list).await?;
            let is_truncated = size.truncate(&mut next.interfaces);
            if all.interfaces.is_empty() {
                all.applied_index = next.applied_index;
            }
            all.interfaces.extend(next.interfaces);
            all.more = next.more || is_truncated;
            match all.interfaces.last() {
                Some(last) if next.more && !is_truncated && all.interfaces.len() < limit => {
                    after = last.name.clone();
                }
                _ => return Ok(all),
            }
        }
    }
}

/// Returns the first `count` interfaces in `scope` whose names sort after `after`.
fn page(
    view: &LeaderView<'_>,
    scope: &InterfaceScope,
    after: &str,
    count: usize,
) -> v1::ListInterfacesResponse {
    let mut found = scope.interfaces_after(view.state, after);
    let interfaces = found.by_ref().take(count);
    v1::ListInterfacesResponse {
        interfaces: interfaces
            .map(|interface| interface_to_proto(interface, view))
            .collect(),
        more: found.next().is_some(),
        applied_index: view.applied_index,
        ..Default::default()
    }
}
