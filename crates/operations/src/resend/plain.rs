//! Warnings for a plain resend (`ResendMessages`), which takes no repair id and sends only messages that the
//! destination has accepted.

use std::collections::BTreeSet;

use ordo_client::Admin;
use ordo_client::proto::{RepairKind, RepairReason};
use ordo_wire::units::counted;

use super::sentences::example_messages;
use super::{RepairOptions, RepairPlan, SelectedSequences};

/// A preview of a plain resend, from which warnings are derived.
#[derive(Debug)]
pub struct PlainResend {
    /// The plan for the sequences that did not get a final rejection. Use it only for warnings; do not execute it.
    pub plan: RepairPlan,
    /// A sentence that names the sequences that got a final rejection, which the resend omits; `None` if there are
    /// none.
    pub left_out: Option<String>,
}

impl PlainResend {
    /// Previews a plain resend. Removes the sequences that got a final rejection and plans again until none remain,
    /// because each response lists only the first 1,000 of them.
    pub async fn of(
        admin: &Admin,
        interface: &str,
        mut sequences: Vec<u64>,
        destination: &str,
    ) -> Self {
        let mut rejected = BTreeSet::new();
        loop {
            let selected = SelectedSequences {
                interface: interface.to_owned(),
                sequences: sequences.clone(),
                ..SelectedSequences::default()
            };
            let repair = RepairOptions {
                destinations: vec![destination.to_owned()],
                ..RepairKind::Resend.into()
            };
            let plan = RepairPlan::for_warnings(admin, vec![selected], repair).await;
            rejected.extend(final_rejections(&plan));
            let before = sequences.len();
            sequences.retain(|sequence| !rejected.contains(sequence));
            if sequences.len() == before {
                let count = rejected.len() as u64;
                let left_out = (count > 0).then(|| {
                    format!(
                        "Left out, because they were finally rejected: {}{}. To send them, use `ordo resend` with \
                         --repeat-later, and with --reprocess if a stage has rejected them.",
                        counted(count, "message"),
                        example_messages(rejected.iter().map(|sequence| (interface, *sequence)), count)
                    )
                });
                return Self { plan, left_out };
            }
        }
    }
}

fn final_rejections(plan: &RepairPlan) -> impl Iterator<Item = u64> {
    let responses = plan.parts.iter().map(|part| &part.response);
    responses
        .flat_map(|response| response.outdated.iter().chain(&response.left_out))
        .filter(|finding| {
            matches!(
                finding.reason(),
                RepairReason::FinallyRejected | RepairReason::RejectedInStage
            )
        })
        .flat_map(|finding| finding.sequences.iter().copied())
}
