//! Checks a worker's hello against its grants, and describes its session for the audit trail.

use super::super::stream::ClientStreamState;
use super::super::stream::session_row::{SessionRow, format_list, grants_for};
use crate::access::Caller;
use crate::leader::WorkerHello;
use ordo_core::access::{Role, RoleGrant};
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;

/// Checks that the caller has the role `worker` for each stage in the hello, on all interfaces with the hello's prefix.
pub(super) fn check_stages(caller: &Caller, hello: &WorkerHello) -> Result<(), Failure> {
    let require = |stage: &String| caller.require(Role::Worker, &hello.interface_prefix, stage);
    hello.stages.iter().try_for_each(require).map_err(|denied| {
        let text = format!(
            "{}; choose an interface prefix and stages within its grants {}",
            denied.text,
            grants_for(caller, Role::Worker)
        );
        Failure { text, ..denied }
    })
}

/// Returns true if the caller may be told that no interface has this stage. Without this check, a worker with a grant
/// for all stages under a prefix could probe for the stage names of interfaces outside its scope.
pub(super) fn may_know_of(caller: &Caller, stage: &str) -> bool {
    let names_it = |grant: &RoleGrant| grant.role == Role::Worker && grant.part == stage;
    caller.may(Role::Worker, "") || caller.grants().iter().any(names_it)
}

pub(super) fn propose_row(stream: &ClientStreamState, hello: &WorkerHello) -> SessionRow {
    let stages = format_list(hello.stages.iter().map(|stage| quoted(stage)));
    let detail = format!(
        "stages {stages}; prefix {}",
        quoted(&hello.interface_prefix)
    );
    SessionRow::propose(stream, "work-session", &hello.name, &detail)
}
