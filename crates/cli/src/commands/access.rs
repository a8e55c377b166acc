//! `ordo access`: manages and checks role grants and denied certificates.

mod recover;

use std::process::ExitCode;

use anyhow::Result;
use ordo_client::Admin;
use ordo_client::proto::{self, CheckAccessRequest, RoleGrant};
use ordo_tls::Serial;
use serde_json::json;

use crate::args::{self, Global};
use crate::exit::Exit;
use crate::output::Output;
use crate::views::{AccessList, GrantRow};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Grant a role to an identity, on the interfaces with a prefix or on all of them.
    Grant(Grant),
    /// Remove one grant, given exactly as it was granted. The last admin cannot be removed.
    Revoke(ScopedRoleArgs),
    /// List grants and denied certificates.
    List(List),
    /// Check whether an identity may act in a role, and say why.
    ///
    /// Exits with status 6 if it may not.
    Check(Check),
    /// Deny a client certificate by its serial number, and end its streams.
    ///
    /// Make sure that an admin has other credentials: the cluster cannot tell whose certificate it is.
    DenyCertificate(BySerial),
    /// Allow a denied client certificate again.
    AllowCertificate(BySerial),
    /// Get an admin token for one hour, after all admin credentials were lost.
    ///
    /// Run this on the machine of any running node, as a user who can write to its data directory. The cluster needs a
    /// quorum, and records the recovery in the audit trail. The command waits up to --timeout. Only the secret goes to
    /// standard output.
    Recover(recover::Args),
}

#[derive(Debug, clap::Args)]
pub struct Grant {
    #[command(flatten)]
    scoped: ScopedRoleArgs,
    /// Accept a prefix, stage or destination that matches nothing yet. Otherwise that is refused as a likely typo.
    #[arg(long)]
    allow_unmatched: bool,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("scope").required(true).args(["prefix", "all"]))]
pub struct ScopedRoleArgs {
    #[command(flatten)]
    in_role: IdentityRoleArgs,
    /// On the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank)]
    prefix: Option<String>,
    /// On all interfaces, and on the cluster itself.
    #[arg(long)]
    all: bool,
}

#[derive(Debug, clap::Args)]
pub struct Check {
    #[command(flatten)]
    in_role: IdentityRoleArgs,
    /// On this interface. Default: on all interfaces, and on the cluster itself.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    interface: Option<String>,
}

#[derive(Debug, clap::Args)]
struct IdentityRoleArgs {
    /// token:NAME, or cert:NAME with the common name of a client certificate. For OpenID Connect: group:NAME, or
    /// oidc:ISSUER#SUBJECT for one person.
    #[arg(value_parser = args::not_blank)]
    identity: String,
    /// The role.
    #[arg(value_enum)]
    role: Role,
    /// For a worker: in this stage. Default: in all stages.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank, conflicts_with = "destination")]
    stage: Option<String>,
    /// For a consumer: at this destination. Default: at all destinations.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    destination: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct List {
    /// List only the grants of this identity: token:NAME, cert:NAME, group:NAME or oidc:ISSUER#SUBJECT.
    #[arg(value_parser = args::not_blank)]
    identity: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct BySerial {
    /// The serial number in hexadecimal, as shown by `ordo cert show`. It applies to the certificates of every CA.
    #[arg(value_parser = serial)]
    serial: Serial,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Role {
    /// Sends messages and multipart orders, and watches their outcomes.
    Producer,
    /// Processes messages in stages.
    Worker,
    /// Receives deliveries.
    Consumer,
    /// Sees status and history, but no payload, key, header or defer state.
    Viewer,
    /// A viewer that also sees and searches contents. Each such call is audited.
    Reader,
    /// A viewer that also configures interfaces and resolves messages. Editing a message also needs reader.
    Operator,
    /// Has every other role and deletes interfaces. With --all it also manages nodes, tokens and grants.
    Admin,
}

pub async fn run(global: &Global, command: Command) -> Result<ExitCode> {
    let output = Output::new(global.output);
    match command {
        Command::Grant(args) => grant(&global.admin()?, output, args).await?,
        Command::Revoke(ScopedRoleArgs {
            in_role, prefix, ..
        }) => {
            let grant = in_role.into_grant(prefix);
            global.admin()?.revoke_role(grant.clone()).await?;
            let row = GrantRow::from(grant);
            let sentence = format!("revoked: {}", row.sentence());
            output.done(&sentence, &json!({ "grant": row, "changed": true }))?;
        }
        Command::List(List { identity }) => {
            let admin = global.admin()?;
            let grants = admin.all_grants(&identity.unwrap_or_default()).await?;
            let list = AccessList::new(grants, admin.denied_certificates().await?);
            output.done(&list.text(), &list)?;
        }
        Command::Check(args) => return check(&global.admin()?, output, args).await,
        Command::DenyCertificate(args) => set_denied(&global.admin()?, output, args, true).await?,
        Command::AllowCertificate(args) => {
            set_denied(&global.admin()?, output, args, false).await?
        }
        Command::Recover(args) => recover::run(global, args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn grant(admin: &Admin, output: Output, args: Grant) -> Result<()> {
    let grant = args.scoped.in_role.into_grant(args.scoped.prefix);
    let answer = admin
        .grant_role(grant.clone(), args.allow_unmatched)
        .await?;
    let row = GrantRow::from(grant);
    let changed = answer.changed;
    let interfaces = answer.interfaces;
    let done = if changed {
        "granted"
    } else {
        "already granted"
    };
    output.done(
        &format!(
            "{done}: {}; matching interfaces: {interfaces}",
            row.sentence()
        ),
        &json!({ "grant": row, "changed": changed, "interfaces": interfaces }),
    )
}

async fn check(admin: &Admin, output: Output, args: Check) -> Result<ExitCode> {
    let wanted = args.in_role.into_grant(args.interface);
    let request = CheckAccessRequest {
        identity: wanted.identity,
        role: wanted.role,
        interface: wanted.interface_prefix,
        stage: wanted.stage,
        destination: wanted.destination,
    };
    let answer = admin.check_access(request).await?;
    let grant = answer.grant.map(GrantRow::from);
    let printed = output.done(
        &answer.text,
        &json!({ "allowed": answer.allowed, "text": answer.text, "grant": grant }),
    );
    // On a denial, ignore any print error: a closed pipe counts as success and would hide the denial.
    if answer.allowed {
        printed.map(|()| ExitCode::SUCCESS)
    } else {
        Ok(ExitCode::from(Exit::Denied as u8))
    }
}

async fn set_denied(admin: &Admin, output: Output, args: BySerial, denied: bool) -> Result<()> {
    let serial = args.serial.as_str();
    let changed = admin.set_certificate_denied(serial, denied).await?;
    let state = match (denied, changed) {
        (true, true) => "is denied",
        (true, false) => "was already denied",
        (false, true) => "is allowed again",
        (false, false) => "was not denied",
    };
    output.done(
        &format!("the certificate with serial number {serial} {state}"),
        &json!({ "serial": serial, "denied": denied, "changed": changed }),
    )
}

fn serial(text: &str) -> Result<Serial, String> {
    text.parse()
        .map_err(|allowed| format!("allowed: {allowed}"))
}

impl IdentityRoleArgs {
    /// Builds the grant of this role for an interface name or prefix. `None` means all interfaces.
    fn into_grant(self, interfaces: Option<String>) -> RoleGrant {
        let role = match self.role {
            Role::Producer => proto::Role::Producer,
            Role::Worker => proto::Role::Worker,
            Role::Consumer => proto::Role::Consumer,
            Role::Viewer => proto::Role::Viewer,
            Role::Reader => proto::Role::Reader,
            Role::Operator => proto::Role::Operator,
            Role::Admin => proto::Role::Admin,
        };
        RoleGrant {
            identity: self.identity,
            role: role.into(),
            interface_prefix: interfaces.unwrap_or_default(),
            stage: self.stage.unwrap_or_default(),
            destination: self.destination.unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {

    use clap::Parser;

    use super::*;
    use crate::cli::{self, Cli};

    fn parse(line: &str) -> Result<Command, clap::Error> {
        let words = ["ordo", "access"].into_iter().chain(line.split(' '));
        match Cli::try_parse_from(words)?.command {
            cli::Command::Access(command) => Ok(command),
            _ => panic!("not access"),
        }
    }

    #[test]
    fn a_scope_is_never_widened_by_a_missing_or_empty_value() {
        for command in ["grant", "revoke"] {
            let parse = |rest| parse(&format!("{command} token:a worker {rest}"));
            assert!(parse("--all").is_ok() && parse("--prefix lab --stage s").is_ok());
            for wrong in [
                "--stage s",
                "--prefix=",
                "--prefix lab --all",
                "--all --stage=",
                "--all --destination=",
                "--all --stage s --destination d",
            ] {
                assert!(parse(wrong).is_err(), "{command} {wrong}");
            }
        }
    }

    #[test]
    fn every_role_is_sent_under_its_own_name() {
        for role in [
            "producer", "worker", "consumer", "viewer", "reader", "operator", "admin",
        ] {
            let Command::Revoke(args) = parse(&format!("revoke cert:a {role} --all")).unwrap()
            else {
                panic!("not revoke")
            };
            let row = GrantRow::from(args.in_role.into_grant(args.prefix));
            assert_eq!(
                row.sentence(),
                format!("cert:a as {role} on all interfaces")
            );
        }
    }

    #[test]
    fn a_recovery_names_exactly_one_of_configuration_and_directory() {
        assert!(parse("recover --config a").is_ok() && parse("recover --data-dir a").is_ok());
        assert!(parse("recover").is_err() && parse("recover --config a --data-dir b").is_err());
    }
}
