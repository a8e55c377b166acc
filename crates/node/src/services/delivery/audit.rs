//! Describes a consumer's session for the audit trail.

use super::super::stream::ClientStreamState;
use super::super::stream::session_row::{SessionRow, format_list, grants_for};
use super::subscribe::permitted_prefixes;
use ordo_core::PrefixKey;
use ordo_core::access::Role;
use ordo_wire::request::{destination_or_default, quoted};
use ordo_wire::v1;

/// Proposes the session's audit row if the frame has a subscription that the caller is permitted to make. Later
/// subscriptions get no row of their own, so the row also lists the role grants that limit them.
pub(super) fn propose_row(
    stream: &ClientStreamState,
    subscriptions: &[v1::Subscribe],
) -> SessionRow {
    let caller = &stream.caller;
    let is_permitted = |subscribe: &&v1::Subscribe| {
        let destination = destination_or_default(&subscribe.destination);
        !caller.is_enforced()
            || match &subscribe.prefix {
                Some(prefix) => {
                    !permitted_prefixes(caller, &PrefixKey::new(destination, prefix)).is_empty()
                }
                None => caller.has_role(Role::Consumer, &subscribe.interface, destination),
            }
    };
    let permitted: Vec<_> = subscriptions.iter().filter(is_permitted).collect();
    let Some(first) = permitted.first() else {
        return SessionRow::Unproposed;
    };
    let names = permitted.iter().map(|subscribe| {
        let destination = destination_or_default(&subscribe.destination);
        let prefix = subscribe.prefix.as_ref().map(|prefix| format!("{prefix}*"));
        format!(
            "{} to {}",
            quoted(prefix.as_ref().unwrap_or(&subscribe.interface)),
            quoted(destination)
        )
    });
    let detail = format!(
        "first subscriptions: {} {}; grants {}",
        permitted.len(),
        format_list(names),
        grants_for(caller, Role::Consumer)
    );
    SessionRow::propose(stream, "consume-session", &first.name, &detail)
}
