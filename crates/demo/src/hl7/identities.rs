//! The identities and certificates of the demo's participants. With `--secure`, each participant has only the roles
//! that it needs.

use std::time::Duration;

use anyhow::{Context, Result};
use ordo_cli_support::nodes::{CertificateFiles, LocalClusterSecurity, Nodes};
use ordo_client::proto::{Role, RoleGrant};
use ordo_client::{Admin, Cluster};
use ordo_tls::issue::{CertificateSubject, IssuedCertificate, valid_for};
use ordo_tls::{Mode, Settings};

use super::routing::LABS;
use super::workers::{WORKERS_PER_STAGE, worker_name};
use super::{INTERFACES, SURGERY, WARDS};
use crate::stages::DEMO_STAGES;

/// The identity that corrects failed orders.
pub const OPERATOR: &str = "cert:on-call";
/// The identity that watches the messages' progress, and may not read their contents.
pub const VIEWER: &str = "token:dashboard";
/// The identity that may read contents and the whole audit trail.
pub const READER: &str = "token:privacy-officer";
const GATEWAY: &str = "cert:gateway";
/// The host name or address in the gateway's certificate.
pub const GATEWAY_HOST: &str = "127.0.0.1";

const VALID_FOR: Duration = Duration::from_secs(365 * 86_400);

/// A cluster client for each participant of the demo, carrying that participant's credentials.
pub struct ParticipantIdentities {
    pub gateway: Cluster,
    /// The workers' clients, indexed by stage and then by worker.
    pub workers: Vec<Vec<Cluster>>,
    pub operator: Cluster,
    pub viewer: Cluster,
    pub reader: Cluster,
    /// The TLS settings of the MLLP connections; `None` without `--secure`.
    pub mllp: Option<MllpTls>,
}

/// TLS settings for both ends of every MLLP connection.
pub struct MllpTls {
    /// The hospital's settings, with a client certificate issued by the cluster's CA.
    pub hospital: Settings,
    /// The settings of the gateway's listeners, which require a client certificate.
    pub listen: Settings,
    /// The gateway's settings for connecting to each laboratory. They pin that laboratory's certificate.
    pub send: Vec<Settings>,
    /// The settings of each laboratory's listener, which presents a self-signed certificate and requires the gateway's
    /// client certificate.
    pub labs: Vec<Settings>,
}

impl ParticipantIdentities {
    /// Creates the identities and grants their roles; the interfaces must exist. If the nodes are not secure, all
    /// participants share `cluster`.
    pub async fn create(nodes: &Nodes, cluster: &Cluster, admin: &Admin) -> Result<Self> {
        let Some(security) = nodes.security() else {
            return Ok(Self {
                gateway: cluster.clone(),
                workers: vec![vec![cluster.clone(); WORKERS_PER_STAGE]; DEMO_STAGES.len()],
                operator: cluster.clone(),
                viewer: cluster.clone(),
                reader: cluster.clone(),
                mllp: None,
            });
        };
        let with_token =
            async |grant: RoleGrant| nodes.connect_with(security.token_with(admin, grant).await?);
        let mut workers = Vec::new();
        for stage in DEMO_STAGES {
            let mut of_stage = Vec::new();
            for number in 1..=WORKERS_PER_STAGE {
                let identity = format!("token:{}", worker_name(stage, number));
                let grant = RoleGrant {
                    stage: stage.to_owned(),
                    ..grant(&identity, Role::Worker, "")
                };
                of_stage.push(with_token(grant).await?);
            }
            workers.push(of_stage);
        }
        for grant in certificate_grants() {
            admin.grant_role(grant, false).await?;
        }
        let gateway = security.issue_server(name_of(GATEWAY), &[GATEWAY_HOST])?;
        let operator = security.issue_client(name_of(OPERATOR))?;
        Ok(Self {
            gateway: nodes.connect_with(gateway.credentials())?,
            workers,
            operator: nodes.connect_with(operator.credentials())?,
            viewer: with_token(grant(VIEWER, Role::Viewer, "")).await?,
            reader: with_token(grant(READER, Role::Reader, "")).await?,
            mllp: Some(MllpTls::create(security, &gateway)?),
        })
    }
}

impl MllpTls {
    fn create(security: &LocalClusterSecurity, gateway: &CertificateFiles) -> Result<Self> {
        let presenting = |files: &CertificateFiles| Settings {
            mode: Mode::Required,
            certificate: Some(files.certificate.clone()),
            key: Some(files.key.clone()),
            ca: Some(files.ca.clone()),
            ..Settings::default()
        };
        let listening = |files: &CertificateFiles| Settings {
            client_certificate: Mode::Required,
            ..presenting(files)
        };
        let directory = security.ca().parent();
        let directory = directory.expect("the CA's file is in the nodes' directory");
        let mut send = Vec::new();
        let mut labs = Vec::new();
        for lab in LABS {
            let subject = CertificateSubject {
                name: lab.to_owned(),
                hosts: vec![lab.to_owned()],
            };
            let issued = IssuedCertificate::self_signed(&subject, valid_for(VALID_FOR))?;
            let written = issued.write(directory, lab);
            written.with_context(|| format!("writing the certificate of {lab}"))?;
            labs.push(listening(&CertificateFiles {
                ca: security.ca().to_owned(),
                certificate: directory.join(format!("{lab}.crt")),
                key: directory.join(format!("{lab}.key")),
            }));
            send.push(Settings {
                ca: None,
                fingerprints: vec![issued.certificate.fingerprint],
                ..presenting(gateway)
            });
        }
        Ok(Self {
            hospital: presenting(&security.issue_client("hospital")?),
            listen: listening(gateway),
            send,
            labs,
        })
    }
}

/// Returns the role grants of the gateway and of the operator. The operator also needs the `reader` role to edit a
/// message.
fn certificate_grants() -> Vec<RoleGrant> {
    let mut grants = Vec::from(INTERFACES.map(|(name, _)| grant(GATEWAY, Role::Producer, name)));
    grants.extend(LABS.map(|lab| RoleGrant {
        destination: lab.to_owned(),
        ..grant(GATEWAY, Role::Consumer, "")
    }));
    for (name, _) in [INTERFACES[SURGERY], INTERFACES[WARDS]] {
        grants.extend([Role::Operator, Role::Reader].map(|role| grant(OPERATOR, role, name)));
    }
    grants
}

fn grant(identity: &str, role: Role, prefix: &str) -> RoleGrant {
    RoleGrant {
        identity: identity.to_owned(),
        role: role.into(),
        interface_prefix: prefix.to_owned(),
        ..RoleGrant::default()
    }
}

/// Strips the `token:` or `cert:` prefix from an identity.
fn name_of(identity: &str) -> &str {
    identity.split_once(':').map_or(identity, |(_, name)| name)
}
