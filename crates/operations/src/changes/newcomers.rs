//! Extends a bulk edit to the interfaces that were created while the edit was in progress.
//!
//! A gateway creates an interface by copying a template interface. A copy made after the edit was planned, but before
//! the template was changed, would keep the old settings, and might never deliver to a new destination.

use std::collections::BTreeSet;

use ordo_client::proto::InterfaceConfig;
use ordo_client::{Admin, CallError, Reason};

use super::{Action, ChangePlan, ChangePlanOptions, Report};

impl ChangePlan {
    /// Applies the edit to the interfaces that were created under `options.prefix` since this plan was made, and adds
    /// the results to `report`.
    pub async fn edit_newcomers(
        &self,
        admin: &Admin,
        options: &ChangePlanOptions,
        edit: impl Fn(&mut InterfaceConfig) -> Result<(), String>,
        report: &mut Report,
    ) {
        if report.dry_run || report.updated == 0 {
            return;
        }
        let mut edited = self.edited.clone();
        let mut rest = edit_others(admin, options, &edit, &mut edited, report).await;
        // Retry after a version conflict: a gateway also copies a template interface's change, once, to the interfaces
        // created from it, and may have won the race.
        if rest
            .as_ref()
            .is_ok_and(|rest| rest.has_failure(Reason::ConfigVersion))
        {
            rest = edit_others(admin, options, &edit, &mut edited, report).await;
        }
        let rest = match rest {
            Ok(rest) => rest,
            Err(error) => {
                let text =
                    format!("interfaces that were created meanwhile may lack the change: {error}");
                let reason = error.refusal().reason.as_str_name();
                return report.fail(
                    &format!("{}*", options.prefix),
                    None,
                    Action::Update,
                    reason,
                    text,
                );
            }
        };
        report.failed += rest.failed;
        report.failures.extend(rest.failures);
    }
}

/// Edits the interfaces under the prefix that are not in `edited`, and adds the changed ones to `edited` and `report`.
/// Returns a separate report with the failures.
async fn edit_others(
    admin: &Admin,
    options: &ChangePlanOptions,
    edit: impl Fn(&mut InterfaceConfig) -> Result<(), String>,
    edited: &mut BTreeSet<String>,
    report: &mut Report,
) -> Result<Report, CallError> {
    let mut newcomers = admin.all_interfaces(&options.prefix).await?;
    newcomers.retain(|interface| !edited.contains(&interface.name));
    let mut plan = ChangePlan::from_edit(newcomers, options, edit);
    // Discard planning failures: the edit may be invalid for a copy of the already changed template, which is harmless.
    plan.settled = Report::default();
    let mut rest = plan.run(admin, false, &|_| {}).await?;
    for group in rest.groups.drain(..) {
        edited.extend(group.interfaces.iter().cloned());
        report.add(group);
    }
    report.warnings.append(&mut rest.warnings);
    Ok(rest)
}
