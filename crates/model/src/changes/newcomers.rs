//! Extends an edit to the interfaces that were created while it was made.
//!
//! A gateway's new interface copies its template. One that is created after the plan and before the template's change would
//! keep the old settings, and might never deliver to a new destination.

use std::collections::BTreeSet;

use ordo_client::proto::InterfaceConfig;
use ordo_client::{Admin, CallError, Reason};

use super::{Action, ChangePlan, Options, Report};

impl ChangePlan {
    /// Edits what has appeared under `options.prefix` since this plan was made, and adds that to its report.
    pub async fn edit_newcomers(
        &self,
        admin: &Admin,
        options: &Options,
        edit: impl Fn(&mut InterfaceConfig) -> Result<(), String>,
        report: &mut Report,
    ) {
        if report.dry_run || report.updated == 0 {
            return;
        }
        let mut edited = self.edited.clone();
        let mut rest = edit_others(admin, options, &edit, &mut edited, report).await;
        // The gateway passes the template's change on too, once, and may have come first.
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

/// Edits the interfaces that are not in `edited`. Those that it changes are added to that and to `report`, and the result has the
/// failures.
async fn edit_others(
    admin: &Admin,
    options: &Options,
    edit: impl Fn(&mut InterfaceConfig) -> Result<(), String>,
    edited: &mut BTreeSet<String>,
    report: &mut Report,
) -> Result<Report, CallError> {
    let mut newcomers = admin.all_interfaces(&options.prefix).await?;
    newcomers.retain(|interface| !edited.contains(&interface.name));
    let mut plan = ChangePlan::edited(newcomers, options, edit);
    // An edit does not apply to a copy of the changed template, which is no failure.
    plan.settled = Report::default();
    let mut rest = plan.run(admin, false, &|_| {}).await?;
    for group in rest.groups.drain(..) {
        edited.extend(group.interfaces.iter().cloned());
        report.add(group);
    }
    report.warnings.append(&mut rest.warnings);
    Ok(rest)
}
