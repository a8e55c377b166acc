//! The RPCs `RepairMessages` and `EndRepair`. The crate `ordo-repair` plans and runs the repairs.

use super::OperatorActions;
use crate::calls::change::unexpected;
use ordo_core::access::Role;
use ordo_core::{Command, RepairStep, Reply};
use ordo_repair::{RepairProposer, manage};
use ordo_wire::status::Failure;
use ordo_wire::v1;
use ordo_wire::v1::end_repair_request::Decision;

impl RepairProposer for OperatorActions {
    fn change(&self, command: Command) -> impl Future<Output = Result<Reply, Failure>> + Send {
        Self::change(self, command)
    }
}

impl OperatorActions {
    pub(crate) async fn repair_messages(
        &self,
        request: v1::RepairMessagesRequest,
    ) -> Result<v1::RepairMessagesResponse, Failure> {
        ordo_repair::request::check(&request)?;
        if ordo_repair::request::has_contents(&request) && !request.finish {
            self.caller.require(Role::Reader, &request.interface, "")?;
        }
        ordo_repair::run(&self.reader, self, request).await
    }

    pub(crate) async fn end_repair(
        &self,
        request: v1::EndRepairRequest,
    ) -> Result<v1::EndRepairResponse, Failure> {
        let step = match request.decision {
            Some(Decision::AbandonId(id)) => RepairStep::Abandon(id),
            Some(Decision::AcceptRevision(revision)) => RepairStep::Accept(revision),
            None => {
                return Err(Failure::field(
                    "decision",
                    "decision is empty; allowed: abandon_id or accept_revision",
                ));
            }
        };
        let (id, _) = self.reader.resolve_names(&request.interface, "").await?;
        match self.change(manage(id, step)).await? {
            Reply::Changed { changed } => Ok(v1::EndRepairResponse { changed }),
            other => Err(unexpected(&other)),
        }
    }
}
