//! The RPCs `RepairMessages` and `EndRepair`, and the repairs behind the other RPCs that append copies. The crate
//! `ordo-repair` plans and runs them.

use super::OperatorActions;
use crate::calls::change::unexpected;
use crate::repairs::RunningCall;
use ordo_core::access::Role;
use ordo_core::{Command, RepairStep, Reply};
use ordo_repair::{CALL_ID_PREFIX, CompletedRepair, RepairProposer, manage};
use ordo_wire::status::Failure;
use ordo_wire::v1::end_repair_request::Decision;
use ordo_wire::v1::{self, Reason};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a call waits for another repair of its interface to end. `TURN_POLL` is the interval of its attempts.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);
const TURN_POLL: Duration = Duration::from_millis(50);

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
        if request.id.starts_with(CALL_ID_PREFIX) {
            let text =
                format!("id starts with {CALL_ID_PREFIX:?}, which only the leader's own ids may");
            return Err(Failure::field("id", text));
        }
        self.check_repair(&request)?;
        ordo_repair::run(&self.reader, self, request).await
    }

    fn check_repair(&self, request: &v1::RepairMessagesRequest) -> Result<(), Failure> {
        ordo_repair::request::check(request)?;
        if ordo_repair::request::has_contents(request) && !request.finish {
            self.caller.require(Role::Reader, &request.interface, "")?;
        }
        Ok(())
    }

    /// Runs a whole repair under a new id. Such calls take turns on an interface, since it has one repair at a time.
    pub(super) async fn repair_in_one_call(
        &self,
        mut request: v1::RepairMessagesRequest,
    ) -> Result<CompletedRepair, Failure> {
        let deadline = Instant::now() + TURN_TIMEOUT;
        loop {
            let call = RunningCall::begin(&self.reader.context);
            request.id.clone_from(&call.id);
            self.check_repair(&request)?;
            match ordo_repair::run_to_end(&self.reader, self, request.clone()).await {
                Err(failure) if failure.reason == Reason::Held && Instant::now() < deadline => {}
                result => return result,
            }
            drop(call);
            sleep(TURN_POLL).await;
        }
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
