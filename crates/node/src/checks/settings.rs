//! The settings that must be equal on all nodes, normalized so that they can be compared.
//!
//! A file is compared by its contents, and a list as a set. A node omits a setting that has no effect there, or whose
//! file is unreadable. Such a setting is compared among the remaining nodes.

use crate::config::{BackupConfig, Config, OidcConfig, Port};
use ordo_backup::Location;
use ordo_core::access::TokenHash;
use ordo_tls::{Certificate, Mode};
use ordo_wire::internal::v1::SharedSetting;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};

/// Maximum number of characters of a setting's value that are sent to other nodes and displayed.
const SHOWN_CHARS_MAX: usize = 200;
const NONE: &str = "none";

/// The runtime facts that, together with the configuration, determine a node's effective settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SettingsContext {
    /// The node ids of the cluster's members.
    pub(crate) members: Vec<u64>,
    /// The bootstrap admins from the configuration, as (identity, token hash). `None` once they no longer have any
    /// effect.
    pub(crate) first_admins: Option<Vec<(String, Option<TokenHash>)>>,
    /// The backup [`recipients`] at the time the node started. The node may still encrypt for these keys after their
    /// file has changed.
    pub(crate) first_recipients: Option<String>,
}

/// Collects a running node's settings for comparison with other nodes. Does blocking file I/O.
pub(crate) fn shared_settings(
    config: &Config,
    circumstances: &SettingsContext,
) -> Vec<SharedSetting> {
    let limits = &config.limits;
    let raft = &config.raft;
    let access = &config.access;
    let mut all = vec![
        setting("limits.connections", limits.connections),
        setting(
            "limits.streams_per_connection",
            limits.streams_per_connection,
        ),
        if limits.has_default_dead_letters() {
            setting("limits.dead_letters", "the default")
        } else {
            setting("limits.dead_letters", limits.dead_letters)
        },
        setting("raft.heartbeat_ms", raft.heartbeat_ms),
        setting("raft.election_ms_min", raft.election_ms_min),
        setting("raft.election_ms_max", raft.election_ms_max),
        setting("raft.compare_interval_ms", raft.compare_interval_ms),
        setting(
            "storage.erase_within_ms",
            optional(config.storage.erase_within_ms),
        ),
        setting("access.mode", access.mode.as_str()),
        // Under its bare name, the previous release's default would differ during an upgrade.
        setting("access.hide_reasons or its default", access.hide_reasons),
        setting(
            "access.connections_per_identity",
            access.connections_per_identity,
        ),
        setting("access.streams_per_identity", access.streams_per_identity),
    ];
    if let Some(admins) = &circumstances.first_admins {
        let name = optional(access.admin_certificate_name.as_ref());
        all.push(setting("access.admin_certificate_name", name));
        all.push(match admins.iter().find_map(|(_, hash)| *hash) {
            Some(hash) => hashed_setting("access.admin_token_file", "a token", &hash.0),
            None => setting("access.admin_token_file", NONE),
        });
    }
    add_oidc(access.oidc.as_ref(), &mut all);
    add_tls(config, &circumstances.members, &mut all);
    match &config.backup {
        Some(backup) => add_backup(backup, circumstances, &mut all),
        None => all.push(setting("backup.to", NONE)),
    }
    all
}

/// The fingerprints of the keys for which backups are encrypted; `None` if their file cannot be used.
pub(crate) fn recipients(backup: &BackupConfig) -> Option<String> {
    Some(set(backup.load_recipients().ok()?.fingerprints()))
}

/// Returns a sentence for each key whose value differs between `nodes`, such as `backup.keep differs between the nodes:
/// 7 on nodes 1, 2; none on node 3`. The same input gives the same sentences on every node.
pub(super) fn differences(nodes: BTreeMap<u64, &[SharedSetting]>) -> Vec<String> {
    let mut keys: BTreeMap<&str, Vec<(&SharedSetting, Vec<String>)>> = BTreeMap::new();
    for (node_id, settings) in nodes {
        for setting in settings {
            let values = keys.entry(&setting.key).or_default();
            match values
                .iter_mut()
                .find(|known| known.0.digest == setting.digest)
            {
                Some((_, nodes)) => nodes.push(node_id.to_string()),
                None => values.push((setting, vec![node_id.to_string()])),
            }
        }
    }
    keys.retain(|_, values| values.len() > 1);
    let sentences = keys.iter().map(|(key, values)| {
        let parts = values.iter().enumerate().map(|(place, (value, nodes))| {
            let shown = if values[..place]
                .iter()
                .any(|earlier| earlier.0.shown == value.shown)
            {
                "a different one"
            } else {
                &value.shown
            };
            let plural = if nodes.len() > 1 { "s" } else { "" };
            format!("{shown} on node{plural} {}", nodes.join(", "))
        });
        let parts = parts.collect::<Vec<_>>().join("; ");
        format!("{key} differs between the nodes: {parts}")
    });
    sentences.collect()
}

pub(super) fn setting(key: &str, value: impl Display) -> SharedSetting {
    let text = value.to_string();
    hashed_setting(key, &text, text.as_bytes())
}

/// Builds a setting that is displayed as `shown` and compared by `meaning`. Only a hash of `meaning` is sent to other
/// nodes.
fn hashed_setting(key: &str, shown: &str, meaning: &[u8]) -> SharedSetting {
    let mut shown = shown.escape_debug().to_string();
    if let Some((end, _)) = shown.char_indices().nth(SHOWN_CHARS_MAX) {
        shown.replace_range(end.., "…");
    }
    SharedSetting {
        key: key.to_owned(),
        shown,
        digest: Sha256::digest(meaning)[..16].to_vec().into(),
    }
}

fn optional(value: Option<impl Display>) -> String {
    value.map_or_else(|| NONE.to_owned(), |value| value.to_string())
}

fn set(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: BTreeSet<_> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() {
        NONE.to_owned()
    } else {
        format!("[{}]", items.into_iter().collect::<Vec<_>>().join(", "))
    }
}

/// Builds the setting for a file of CA certificates, which is compared by their fingerprints. `None` if the file cannot
/// be read.
fn authorities(key: &str, path: &Path) -> Option<SharedSetting> {
    let all = Certificate::read(path).ok()?;
    let name = |certificate: &Certificate| {
        format!(
            "{} {:.8}",
            certificate.common_name,
            certificate.fingerprint.to_string()
        )
    };
    let meaning = set(all.iter().map(|certificate| &certificate.fingerprint));
    let shown = set(all.iter().map(name));
    Some(hashed_setting(key, &shown, meaning.as_bytes()))
}

fn add_oidc(oidc: Option<&OidcConfig>, all: &mut Vec<SharedSetting>) {
    let issuer = optional(oidc.map(|oidc| &oidc.issuer));
    all.push(setting("access.oidc.issuer", issuer));
    let Some(oidc) = oidc else {
        return;
    };
    let algorithms = oidc
        .algorithms
        .iter()
        .map(|algorithm| format!("{algorithm:?}"));
    all.extend([
        setting("access.oidc.audience", set(&oidc.audience)),
        setting("access.oidc.algorithms", set(algorithms)),
        setting("access.oidc.groups_claim", &oidc.groups_claim),
    ]);
    let ca = oidc.ca.as_deref();
    all.extend(ca.and_then(|path| authorities("access.oidc.ca", path)));
    if let Some(Ok(keys)) = oidc.jwks_file.as_deref().map(OidcConfig::read_keys) {
        let json = keys
            .jwks()
            .filter_map(|key| serde_json::to_string(key).ok());
        let ids = keys.jwks().map(|key| optional(key.common.key_id.as_ref()));
        let key = "access.oidc.jwks_file";
        all.push(hashed_setting(key, &set(ids), set(json).as_bytes()));
    }
}

fn add_tls(config: &Config, members: &[u64], all: &mut Vec<SharedSetting>) {
    for port in Port::ALL {
        let tls = config.tls.of(port);
        let key = |name| format!("tls.{}.{name}", port.name());
        all.push(setting(&key("mode"), tls.mode));
        if tls.mode == Mode::Off {
            continue;
        }
        if port == Port::Peer {
            all.extend(members.iter().map(|id| {
                let key = format!("tls.peer.name or peers.certificate_name of node {id}");
                setting(&key, config.tls.name_of(*id).to_ascii_lowercase())
            }));
        } else {
            all.push(setting(&key("client_certificate"), tls.client_certificate));
        }
        if port == Port::Peer || tls.client_certificate != Mode::Off {
            all.push(setting(&key("denied_serials"), set(&tls.denied_serials)));
            let ca = tls.ca.as_deref();
            all.extend(ca.and_then(|path| authorities(&key("ca"), path)));
        }
    }
}

/// Builds the setting `backup.to`, with a directory's path normalized so that different spellings compare equal.
pub(crate) fn repository(backup: &BackupConfig) -> SharedSetting {
    let Location::Directory(path) = &backup.to else {
        return setting("backup.to", &backup.to);
    };
    // Symbolic links are not resolved, because the directory may be on a network share that hangs.
    let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
    setting(
        "backup.to",
        path.components().collect::<PathBuf>().display(),
    )
}

fn add_backup(
    backup: &BackupConfig,
    circumstances: &SettingsContext,
    all: &mut Vec<SharedSetting>,
) {
    all.push(repository(backup));
    if matches!(backup.to, Location::S3 { .. }) {
        let endpoint = backup.s3.endpoint.as_deref();
        let endpoint = endpoint.map(|url| url.trim_end_matches('/').to_ascii_lowercase());
        let region = backup.s3.region.as_deref().unwrap_or("us-east-1");
        all.extend([
            setting("backup.s3.endpoint", optional(endpoint)),
            setting("backup.s3.region", region),
        ]);
    }
    all.extend([
        setting("backup.interval_ms", backup.interval_ms),
        setting("backup.archive_interval_ms", backup.archive_interval_ms),
        setting("backup.unarchived_bytes", backup.unarchived_bytes),
        setting("backup.keep", optional(backup.retention.keep)),
        setting("backup.keep_for_ms", optional(backup.retention.keep_for_ms)),
    ]);
    let keys = match (recipients(backup), circumstances.first_recipients.clone()) {
        (Some(now), Some(first)) if now != first => {
            Some(format!("{first} at the start and now {now}"))
        }
        (now, first) => now.or(first),
    };
    all.extend(keys.map(|keys| setting("backup.recipients or backup.recipients_file", keys)));
}

#[cfg(test)]
mod tests;
