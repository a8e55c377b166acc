//! The certificates and tokens of a local cluster, and the configuration tables that turn on TLS and access control.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use ordo_client::proto::RoleGrant;
use ordo_client::{Admin, CallError, Credentials, Reason, Secret};
use ordo_tls::issue::{Authority, CertificateSubject, IssuedCertificate, valid_for};

/// Common name in the certificate of the cluster's initial admin.
const ADMIN: &str = "admin";
const VALID_FOR: Duration = Duration::from_secs(365 * 86_400);
/// Maximum number of tries to create a token while the outcome of each try is unknown.
const ATTEMPTS: u32 = 5;

/// The CA of a local cluster, and the initial admin's certificate. The files are in the cluster's directory, under the
/// names that `ordo cert` uses.
pub struct LocalClusterSecurity {
    authority: Authority,
    directory: PathBuf,
    admin: CertificateFiles,
}

/// The paths of a certificate, its private key, and the certificate of the CA that signed it.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    /// PEM file of the CA.
    pub ca: PathBuf,
    /// PEM file of the certificate.
    pub certificate: PathBuf,
    /// PEM file of the certificate's private key.
    pub key: PathBuf,
}

impl CertificateFiles {
    /// Returns client credentials that present this certificate.
    pub fn credentials(&self) -> Credentials {
        Credentials::new()
            .ca(&self.ca)
            .certificate(&self.certificate, &self.key)
    }
}

impl LocalClusterSecurity {
    pub(super) fn create(directory: &Path) -> Result<Self> {
        let (authority, own) = Authority::create("Ordo local CA", valid_for(VALID_FOR))?;
        write(&own, directory, "ca")?;
        let admin = authority.issue(&CertificateSubject::client(ADMIN), valid_for(VALID_FOR))?;
        Ok(Self {
            authority,
            admin: write(&admin, directory, ADMIN)?,
            directory: directory.to_owned(),
        })
    }

    /// Returns the path of the CA's PEM file.
    pub fn ca(&self) -> &Path {
        &self.admin.ca
    }

    /// Returns the certificate files of the initial admin, `cert:admin`.
    pub fn admin(&self) -> &CertificateFiles {
        &self.admin
    }

    /// Issues a certificate for the identity `cert:NAME`, which has no roles yet.
    pub fn issue_client(&self, name: &str) -> Result<CertificateFiles> {
        self.issue(&CertificateSubject::client(name), name)
    }

    /// Issues a server certificate for `hosts`, which also works as a client certificate.
    pub fn issue_server(&self, name: &str, hosts: &[&str]) -> Result<CertificateFiles> {
        let subject = CertificateSubject {
            name: name.to_owned(),
            hosts: hosts.iter().map(|&host| host.to_owned()).collect(),
        };
        self.issue(&subject, name)
    }

    /// Creates a token for the identity in `grant`, gives it that role grant, and returns credentials that use the
    /// token. Retries if a leader change leaves the outcome of the creation unknown.
    pub async fn token_with(
        &self,
        admin: &Admin,
        grant: RoleGrant,
    ) -> Result<Credentials, CallError> {
        let secret = self.secret_with(admin, grant).await?;
        Ok(Credentials::new().ca(self.ca()).token(secret))
    }

    pub(super) async fn secret_with(
        &self,
        admin: &Admin,
        grant: RoleGrant,
    ) -> Result<Secret, CallError> {
        let name = grant.identity.trim_start_matches("token:");
        let mut attempt = 1;
        let secret = loop {
            match admin.create_token(name, VALID_FOR).await {
                Err(CallError::OutcomeUnknown(_)) if attempt < ATTEMPTS => attempt += 1,
                created => break created?.secret,
            }
            // The token may have been created although the response with its secret was lost, so revoke it before
            // retrying.
            if let Err(error) = admin.revoke_token(name).await
                && error.refusal().reason != Reason::UnknownIdentity
            {
                return Err(error);
            }
        };
        admin.grant_role(grant, false).await?;
        Ok(secret)
    }

    /// Issues a node's certificate, and returns the TOML tables that turn on TLS and access control for that node.
    pub(super) fn configure(&self, node_id: u64) -> Result<String> {
        let subject = CertificateSubject::node(node_id, &["127.0.0.1", "localhost"]);
        let files = self.issue(&subject, &format!("node-{node_id}"))?;
        let [certificate, key, ca] = [files.certificate, files.key, files.ca]
            .map(|path| toml::Value::from(path.display().to_string()));
        Ok(format!(
            "\n[tls]\nmode = \"required\"\ncertificate = {certificate}\nkey = {key}\nca = {ca}\n\
             \n[tls.http]\nmode = \"off\"\n\
             \n[access]\nmode = \"required\"\nadmin_certificate_name = \"{ADMIN}\"\n"
        ))
    }

    fn issue(&self, subject: &CertificateSubject, stem: &str) -> Result<CertificateFiles> {
        write(
            &self.authority.issue(subject, valid_for(VALID_FOR))?,
            &self.directory,
            stem,
        )
    }
}

fn write(issued: &IssuedCertificate, directory: &Path, stem: &str) -> Result<CertificateFiles> {
    issued
        .write(directory, stem)
        .with_context(|| format!("writing the certificate {stem:?}"))?;
    Ok(CertificateFiles {
        ca: directory.join("ca.crt"),
        certificate: directory.join(format!("{stem}.crt")),
        key: directory.join(format!("{stem}.key")),
    })
}
