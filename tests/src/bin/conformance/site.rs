//! The cluster that cases run against.

use crate::protocol::CredentialFiles;
use anyhow::Result;
use ordo_client::Cluster;
use ordo_client::proto::{Role, RoleGrant};
use ordo_tests::{Nodes, PATIENCE};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::Mutex;

/// Number of members. The node with this index is a spare, which a restore can start.
pub const MEMBERS: usize = 3;

/// Three nodes that require TLS and roles. Clients also know the address of the spare, which does not run.
pub struct Site {
    pub nodes: Mutex<Nodes>,
    /// The suite's own client, which is an admin.
    pub cluster: Cluster,
    pub addresses: Vec<String>,
    pub directory: PathBuf,
}

impl Site {
    /// Starts a cluster whose nodes have `settings` in their configuration.
    pub async fn start(settings: &str) -> Result<Self> {
        let mut nodes = Nodes::configure_some(MEMBERS + 1, MEMBERS, settings)?;
        nodes.create_certificates()?;
        nodes.configure_security()?;
        nodes.use_admin_certificate();
        for node in &mut nodes.nodes[..MEMBERS] {
            node.start()?;
        }
        nodes.init().await?;
        Ok(Self {
            cluster: nodes.cluster()?,
            addresses: nodes.nodes.iter().map(|it| it.public.to_string()).collect(),
            directory: nodes.directory().to_owned(),
            nodes: Mutex::new(nodes),
        })
    }

    /// Creates a token that may produce, work and consume under `prefix`, and replaces `file` with it.
    pub async fn create_token(
        &self,
        name: &str,
        prefix: &str,
        file: &Path,
        lifetime: Duration,
    ) -> Result<()> {
        let admin = self.cluster.admin().timeout(PATIENCE);
        let created = admin.create_token(name, lifetime).await?;
        for role in [Role::Producer, Role::Worker, Role::Consumer] {
            let grant = RoleGrant {
                identity: format!("token:{name}"),
                role: role.into(),
                interface_prefix: prefix.to_owned(),
                ..RoleGrant::default()
            };
            admin.grant_role(grant, true).await?;
        }
        let new = tempfile::NamedTempFile::new_in(&self.directory)?;
        std::fs::write(&new, format!("{}\n", created.secret.expose()))?;
        new.persist(file)?;
        Ok(())
    }

    pub fn admin_files(&self) -> CredentialFiles {
        admin_files(&self.directory)
    }

    /// Sends a signal, such as `STOP`, to the nodes with these indexes.
    pub async fn signal(&self, places: impl IntoIterator<Item = usize>, name: &str) -> Result<()> {
        let nodes = self.nodes.lock().await;
        let mut places = places.into_iter();
        places.try_for_each(|place| nodes.nodes[place].signal(name))
    }
}

/// The admin's certificate in the directory of a secure cluster.
pub fn admin_files(directory: &Path) -> CredentialFiles {
    CredentialFiles {
        ca: Some(directory.join("ca.crt")),
        cert: Some(directory.join("admin.crt")),
        key_file: Some(directory.join("admin.key")),
        token_file: None,
    }
}
