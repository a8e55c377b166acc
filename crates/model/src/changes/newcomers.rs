//! Extends an edit to the interfaces that were created while it was made.
//!
//! A gateway's new interface copies its template. One that is created after the plan and before the template's change would
//! keep the old settings, and might never deliver to a new destination.

use ordo_client::Admin;
use ordo_client::proto::InterfaceConfig;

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
        let rest = async {
            let mut newcomers = admin.all_interfaces(&options.prefix).await?;
            newcomers.retain(|interface| !self.edited.contains(&interface.name));
            let mut plan = Self::edited(newcomers, options, edit);
            // An edit does not apply to a copy of the changed template, which is no failure.
            plan.settled = Report::default();
            plan.run(admin, false, &|_| {}).await
        };
        let rest = match rest.await {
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
        rest.groups.into_iter().for_each(|group| report.add(group));
        report.failed += rest.failed;
        report.failures.extend(rest.failures);
        report.warnings.extend(rest.warnings);
    }
}
