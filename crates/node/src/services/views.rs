//! Finds the view of an interface that admission control keeps.

use crate::calls::leadership::stopped;
use crate::context::Context;
use crate::resources::admission::InterfaceView;
use ordo_core::{Interface, InterfaceId, State};
use ordo_wire::status::Failure;
use std::sync::Arc;

/// The view of an interface by its name; `None` when there is no such interface.
pub(super) async fn view_named(
    context: &Context,
    name: &str,
) -> Result<Option<Arc<InterfaceView>>, Failure> {
    if let Some(view) = context.admission.named(name) {
        return Ok(Some(view));
    }
    let name = name.to_owned();
    learn(context, move |state| state.interface_named(&name)).await
}

/// The view of an interface by its id; `None` when there is no such interface.
pub(super) async fn view_of(
    context: &Context,
    id: InterfaceId,
) -> Result<Option<Arc<InterfaceView>>, Failure> {
    if let Some(view) = context.admission.of(id) {
        return Ok(Some(view));
    }
    learn(context, move |state| state.interface(id)).await
}

/// Asks the machine thread for an interface without a view. Only the state knows that there is none: views are gone as
/// soon as another node leads.
async fn learn(
    context: &Context,
    find: impl for<'a> FnOnce(&'a State) -> Option<&'a Interface> + Send + 'static,
) -> Result<Option<Arc<InterfaceView>>, Failure> {
    let admission = Arc::clone(&context.admission);
    let learn = move |view: ordo_storage::View<'_>| {
        find(view.state).map(|interface| admission.learn(interface))
    };
    let view = context.machine.query(learn).await;
    view.map_err(|_| stopped(context))
}
