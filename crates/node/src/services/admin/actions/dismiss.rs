//! Dismisses rejections and overdue replies.

use super::OperatorActions;
use crate::calls::arguments::sequences_of;
use crate::calls::change::unexpected;
use ordo_core::{Command, DismissFinalRejections, DismissRejections, Reply};
use ordo_wire::status::Failure;
use ordo_wire::v1;

impl OperatorActions {
    pub(crate) async fn dismiss(
        &self,
        request: v1::DismissRejectionsRequest,
    ) -> Result<v1::DismissRejectionsResponse, Failure> {
        let command = if request.final_rejections {
            self.dismissal_of_final_rejections(&request).await?
        } else {
            self.dismissal_of_replies(&request).await?
        };
        match self.change(command).await? {
            Reply::Dismissed { dismissed, left } => {
                Ok(v1::DismissRejectionsResponse { dismissed, left })
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn dismissal_of_final_rejections(
        &self,
        request: &v1::DismissRejectionsRequest,
    ) -> Result<Command, Failure> {
        if request.overdue || request.unmatched > 0 {
            let text = "with final_rejections, give neither overdue nor unmatched";
            return Err(Failure::field("final_rejections", text));
        }
        let sequences = sequences_of(&request.sequences, 1)?;
        let (interface, destination) = self
            .reader
            .resolve_names(&request.interface, &request.destination)
            .await?;
        Ok(Command::DismissFinalRejections(DismissFinalRejections {
            interface,
            destination,
            sequences,
        }))
    }

    async fn dismissal_of_replies(
        &self,
        request: &v1::DismissRejectionsRequest,
    ) -> Result<Command, Failure> {
        let sequences = sequences_of(&request.sequences, 0)?;
        let (interface, destination) = self
            .reader
            .resolve_destination(&request.interface, &request.destination)
            .await?;
        let command = if request.overdue {
            if request.unmatched > 0 || !sequences.is_empty() {
                return Err(Failure::field(
                    "overdue",
                    "with overdue, give neither unmatched nor sequences",
                ));
            }
            Command::DismissOverdue(ordo_core::DismissOverdue {
                interface,
                destination,
            })
        } else if request.unmatched == 0 {
            Command::DismissRejections(DismissRejections {
                interface,
                destination,
                sequences,
            })
        } else if sequences.is_empty() {
            Command::DismissUnmatched(ordo_core::DismissUnmatched {
                interface,
                destination,
                count: request.unmatched,
            })
        } else {
            return Err(Failure::field(
                "unmatched",
                "give either unmatched or sequences",
            ));
        };
        Ok(command)
    }
}
