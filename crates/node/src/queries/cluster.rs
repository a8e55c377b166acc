//! The cluster's status as this node knows it.

use super::StateReader;
use crate::access::Caller;
use crate::context::Context;
use ordo_core::access::Role;
use ordo_wire::status::Failure;
use ordo_wire::v1;

impl StateReader {
    pub(crate) async fn cluster_status(
        &self,
        caller: &Caller,
        with_state_hash: bool,
    ) -> Result<v1::GetClusterStatusResponse, Failure> {
        if with_state_hash {
            caller.require(Role::Viewer, "", "")?;
        }
        let context = &self.context;
        let mut status = context.cluster.status(with_state_hash).await;
        status.caller = caller
            .identity()
            .map_or_else(String::new, ToString::to_string);
        status.not_ready = context.ready().err().unwrap_or_default();
        add_restores(context, &mut status);
        status.typed_problems.extend(context.gate.token_problems());
        if !caller.may(Role::Viewer, "") {
            status.held_interfaces = 0;
            status.security = None;
            status.typed_problems.clear();
        } else if let Some(backups) = &context.backups {
            let (backup, problems) = backups.show();
            status.backup = Some(backup);
            status.typed_problems.extend(problems);
        }
        // Show the superseded problem regardless of role, since every caller gets the same text as a refusal anyway.
        if let Some(failure) = context.gate.restores.superseded() {
            status
                .typed_problems
                .push(v1::ClusterProblemKind::Superseded.problem(failure.text));
        }
        let texts = status
            .typed_problems
            .iter()
            .map(|problem| problem.text.clone());
        status.problems = texts.collect();
        Ok(status)
    }
}

/// Adds the incarnation and the number of interfaces with a restore hold to `status`, and a problem if there are any.
fn add_restores(context: &Context, status: &mut v1::GetClusterStatusResponse) {
    let restores = &context.gate.restores;
    status.incarnation = restores.incarnation().0;
    status.held_interfaces = restores.held_interfaces();
    if status.held_interfaces > 0 {
        // The text omits the count, so that it is identical on all nodes.
        let text = "interfaces are held since a restore: see `ordo held`, then run `ordo interface release`";
        let problem = v1::ClusterProblemKind::RestoreHold.problem(text);
        status.typed_problems.push(problem);
    }
}
