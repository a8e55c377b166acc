//! Looks up an `InterfaceView`, the cached summary of an interface that admission control keeps.

use crate::calls::leadership::stopped;
use crate::context::Context;
use crate::resources::admission::InterfaceView;
use ordo_core::{Interface, InterfaceId, State};
use ordo_wire::status::Failure;
use std::sync::Arc;

/// Returns admission control's view of the interface with this name; `None` if there is no such interface.
pub(super) async fn view_named(
    context: &Context,
    name: &str,
) -> Result<Option<Arc<InterfaceView>>, Failure> {
    if let Some(view) = context.admission.named(name) {
        return Ok(Some(view));
    }
    let name = name.to_owned();
    load_view(context, move |state| state.interface_named(&name)).await
}

/// Returns admission control's view of the interface with this id; `None` if there is no such interface.
pub(super) async fn view_of(
    context: &Context,
    id: InterfaceId,
) -> Result<Option<Arc<InterfaceView>>, Failure> {
    if let Some(view) = context.admission.of(id) {
        return Ok(Some(view));
    }
    load_view(context, move |state| state.interface(id)).await
}

/// Handles a cache miss, by looking the interface up on the machine thread and caching its view. A miss does not prove
/// that the interface is unknown, because all views are dropped when another node becomes the leader.
async fn load_view(
    context: &Context,
    find: impl for<'a> FnOnce(&'a State) -> Option<&'a Interface> + Send + 'static,
) -> Result<Option<Arc<InterfaceView>>, Failure> {
    let admission = Arc::clone(&context.admission);
    let learn = move |view: ordo_storage::StateView<'_>| {
        find(view.state).map(|interface| admission.register(interface))
    };
    let view = context.machine.query(learn).await;
    view.map_err(|_| stopped(context))
}
