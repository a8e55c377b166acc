//! Recovery from a lock-out. Whoever can write to a running node's data directory asks it for a temporary admin token.

use ordo_core::access::{TOKEN_PREFIX, TokenHash};
use ordo_wire::token::Secret;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time for which a recovery token is valid.
pub const VALID_FOR: Duration = Duration::from_secs(3_600);
/// The request, in the data directory. The node removes it once the cluster has the token.
const FILE: &str = "RECOVER";

/// A request for an admin token. It has only the hash of the secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The token's identity.
    pub identity: String,
    /// When it expires, in milliseconds since 1970.
    pub expires_at_ms: u64,
    pub(crate) hash: TokenHash,
}

impl Request {
    /// A request for `secret`, made at `now_ms`.
    #[must_use]
    pub fn new(secret: &Secret, now_ms: u64) -> Self {
        Self {
            identity: format!("{TOKEN_PREFIX}recovery-{now_ms}"),
            expires_at_ms: now_ms + VALID_FOR.as_secs() * 1_000,
            hash: secret.hash(),
        }
    }

    /// Puts the request into a data directory, in place of any earlier one. Returns the file's path: it disappears when
    /// the token is valid, and removing it withdraws the request.
    ///
    /// # Errors
    /// The directory is not that of a node, or cannot be written.
    pub fn submit(&self, data_dir: &Path) -> io::Result<PathBuf> {
        if !data_dir.join(crate::identity::IDENTITY).try_exists()? {
            let text = "it is not the data directory of a node";
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        let new = path(data_dir).with_extension("new");
        let path = path(data_dir);
        std::fs::write(&new, serde_json::to_vec(self)?)?;
        // The node may run as another user.
        std::fs::set_permissions(&new, std::fs::Permissions::from_mode(0o644))?;
        std::fs::rename(new, &path)?;
        Ok(path)
    }

    /// The request that waits in a data directory, if any.
    pub(crate) async fn read(data_dir: &Path) -> io::Result<Option<Self>> {
        match tokio::fs::read(path(data_dir)).await {
            Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Removes the request, unless another has replaced it.
    pub(crate) async fn remove(&self, data_dir: &Path) -> io::Result<()> {
        if Self::read(data_dir).await?.as_ref() == Some(self) {
            tokio::fs::remove_file(path(data_dir)).await
        } else {
            Ok(())
        }
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(FILE)
}
