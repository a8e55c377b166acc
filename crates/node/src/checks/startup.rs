//! Checks that a running node could restart, by repeating the startup steps that have no side effects.

use crate::config::{Config, ConfigErrors, InvalidSetting};
use crate::identity;
use ordo_storage::Member;
use ordo_tls::Mode;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::PathBuf;
use uuid::Uuid;

/// Maximum number of reasons that are listed in the problem that says why the node could not restart.
const REASONS_MAX: usize = 5;
/// Maximum length of a value that is quoted from the configuration. The limit keeps out tokens and keys that were
/// pasted by mistake, which are longer.
const QUOTED_BYTES_MAX: usize = 16;
/// Maximum length of one reason why the node could not restart, in characters.
const REASON_CHARS_MAX: usize = 500;

/// The facts about a running node against which its configuration on disk is checked.
pub(crate) struct RestartCheck<'a> {
    pub(crate) config: &'a Config,
    pub(crate) storage_id: Uuid,
    /// This node's entry in the cluster membership; `None` if it is not a member.
    pub(crate) member: Option<&'a Member>,
    /// True if the cluster has other members.
    pub(crate) has_peers: bool,
}

/// The result of checking whether a running node could restart.
#[derive(Debug, Default)]
pub(crate) struct RestartCheckResult {
    /// Why the node could not restart; `None` if a restart would work. Viewers see this text, which therefore quotes
    /// nothing that may be a secret.
    pub(crate) problem: Option<String>,
    /// The files that the configuration on disk names.
    pub(crate) files: Vec<PathBuf>,
    /// The configuration on disk, which the next start would use; `None` if it cannot be loaded.
    pub(crate) next: Option<Config>,
}

impl RestartCheck<'_> {
    /// Reloads the configuration with the same environment and flags, and checks that the node could restart with the
    /// result. Does blocking file I/O.
    pub(crate) fn check(&self) -> RestartCheckResult {
        let Some(source) = &self.config.source else {
            return RestartCheckResult::default();
        };
        let next = match source.file.as_deref() {
            // A pipe can be read only once, so assume that the configuration is unchanged.
            _ if source.is_pipe => Ok(self.config.clone()),
            Some(path) if path.exists() && !path.is_file() => {
                Err(ConfigErrors(vec![InvalidSetting::new(
                    "the configuration file",
                    "not a file",
                    "a TOML file",
                )]))
            }
            file => Config::load(file, &source.overrides),
        };
        let (reasons, next) = match next {
            Ok(next) => (self.reasons(&next), Some(next)),
            Err(errors) => (
                errors.0.iter().map(describe_without_secrets).collect(),
                None,
            ),
        };
        RestartCheckResult {
            problem: (!reasons.is_empty()).then(|| Self::problem_text(self.config, reasons)),
            files: next.as_ref().map(Config::files).unwrap_or_default(),
            next,
        }
    }

    /// Builds the problem text that says why the node could not restart, from at most `REASONS_MAX` of the `reasons`.
    pub(crate) fn problem_text(config: &Config, mut reasons: Vec<String>) -> String {
        let file = config
            .source
            .as_ref()
            .and_then(|source| source.file.as_deref());
        let more = reasons.len().saturating_sub(REASONS_MAX);
        reasons.truncate(REASONS_MAX);
        for reason in &mut reasons {
            *reason = reason.chars().take(REASON_CHARS_MAX).collect();
        }
        reasons.extend((more > 0).then(|| format!("{more} more")));
        let with = file.map_or_else(
            || "its configuration".to_owned(),
            |path| format!("{path:?}"),
        );
        let node_id = config.node_id;
        let reasons = reasons.join("; ");
        format!("node {node_id} would not come back after a restart with {with}: {reasons}")
    }

    fn reasons(&self, next: &Config) -> Vec<String> {
        let mut reasons: Vec<_> = self.data_directory(next).into_iter().collect();
        if let Err(errors) = next.check_files() {
            // Quote values only if all paths were already in use, because a new "path" may be a secret that was pasted
            // by mistake.
            let known = self.config.files();
            let is_known = next.files().iter().all(|path| known.contains(path));
            reasons.extend(errors.0.iter().map(|problem| {
                if is_known {
                    format!("{} is {}", problem.key, problem.value)
                } else {
                    describe_without_secrets(problem)
                }
            }));
        }
        reasons.extend(self.addresses(next));
        let modes = (self.config.tls.peer.mode, next.tls.peer.mode);
        if let (Mode::Off, Mode::Required) | (Mode::Required, Mode::Off) = modes
            && self.has_peers
        {
            reasons.push(format!(
                "tls.peer.mode changes from \"{}\" to \"{}\", which cuts it off from the running nodes; set \"optional\" \
                 on all nodes first",
                modes.0, modes.1
            ));
        }
        reasons
    }

    fn data_directory(&self, next: &Config) -> Option<String> {
        let directory = &next.data_dir;
        let node_id = next.node_id;
        match identity::read(directory) {
            Err(error) => Some(format!("data_dir is unusable: {error}")),
            Ok(Some((owner, ..))) if owner != node_id => Some(format!(
                "node_id is {node_id}, but data_dir {directory:?} belongs to node {owner}"
            )),
            Ok(Some((_, storage_id, _))) if storage_id == self.storage_id => None,
            Ok(Some(_)) => Some(format!("data_dir {directory:?} has other data")),
            Ok(None) => Some(format!(
                "data_dir {directory:?} does not have this node's file IDENTITY"
            )),
        }
    }

    fn addresses(&self, next: &Config) -> impl Iterator<Item = String> {
        let now = self.config;
        let member = self.member;
        let own_ports = [now.public.port(), now.peer.port(), now.http.port()];
        let ports = [
            (
                "public",
                now.public,
                next.public,
                member.map(|member| &member.public),
            ),
            (
                "peer",
                now.peer,
                next.peer,
                member.map(|member| &member.peer),
            ),
            ("http", now.http, next.http, None),
        ];
        ports.into_iter().filter_map(move |(key, now, next, known)| {
            if next == now {
                return None;
            }
            // A restart frees the ports that this node holds now, so for such a port test only the IP address.
            let is_own = own_ports.contains(&next.port());
            let tried = (next.ip(), if is_own { 0 } else { next.port() });
            if let Err(error) = TcpListener::bind(tried) {
                return Some(format!("{key} is {next}, where it cannot listen: {error}"));
            }
            let known = known.filter(|address| serves(now, address) && !serves(next, address))?;
            Some(format!(
                "{key} is {next}, but the cluster knows the node at {known}; to move it, also run `ordo cluster move`"
            ))
        })
    }
}

/// Returns true if connections to `address`, which may have a host name, can arrive at `listener`.
fn serves(listener: SocketAddr, address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else {
        return false;
    };
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    port.parse() == Ok(listener.port())
        && (listener.ip().is_unspecified() || ip.is_none_or(|ip| ip == listener.ip()))
}

/// Describes a configuration problem without quoting any long value, which might be a secret.
fn describe_without_secrets(problem: &InvalidSetting) -> String {
    let InvalidSetting { key, value, .. } = problem;
    // The first line of a syntax error has the position. The other lines quote the file, and are dropped.
    let first_line = value.lines().next().unwrap_or_default();
    if key == "the configuration file" || value == "not a key of the configuration" {
        return format!("{key} is {first_line}");
    }
    let shown = if value.len() <= QUOTED_BYTES_MAX {
        first_line
    } else {
        "not usable"
    };
    format!("{key} is {shown} (allowed: {})", problem.allowed)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::config::Overrides;
    use crate::identity::NodeIdentity;
    use std::fs;

    const SECRET: &str = "s3cr3t-0123456789-0123456789-0123456789";

    #[test]
    fn whatever_would_keep_the_node_from_coming_back_is_named_without_secrets() {
        let directory = tempfile::tempdir().unwrap();
        let [file, token, data] =
            ["node.toml", "token", "data"].map(|it| directory.path().join(it));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = listener.local_addr().unwrap();
        let good = format!(
            "node_id = 1\ndata_dir = {data:?}\npeer = '127.0.0.1:7401'\n[access]\nadmin_token_file = {token:?}\n"
        );
        fs::write(&token, SECRET).unwrap();
        fs::write(&file, &good).unwrap();
        let config = Config::load(Some(&file), &Overrides::default()).unwrap();
        let identity = NodeIdentity::open(&config, || Uuid::from_u128(1)).unwrap();
        let member = Member {
            storage_id: identity.storage_id(),
            peer: "node-1:7401".to_owned(),
            public: "node-1:7400".to_owned(),
        };
        let running = RestartCheck {
            config: &config,
            storage_id: member.storage_id,
            member: Some(&member),
            has_peers: true,
        };
        let says = |part: &str| {
            let problem = running.check().problem.unwrap_or_default();
            assert!(problem.contains(part), "{part}: {problem}");
            assert!(!problem.contains("s3cr3t"), "{problem}");
        };
        let recipients = format!("[backup]\nto = '/b'\nrecipients_file = '{SECRET}'");
        for (text, part) in [
            (String::new(), "node_id is missing"),
            (format!("{good}token = {SECRET}"), "at line 6"),
            (
                format!("{good}token = '{SECRET}'"),
                "access.token is not a key",
            ),
            (
                format!("{good}mode = '{SECRET}'"),
                "access.mode is not usable",
            ),
            (
                format!("{good}[raft]\nheartbeat_ms = 1"),
                "raft.heartbeat_ms is 1",
            ),
            (
                format!("{good}{recipients}"),
                "backup.recipients_file is not usable",
            ),
            (
                good.replace("node_id = 1", "node_id = 2"),
                "belongs to node 1",
            ),
            (good.replace("/data", "/empty"), "IDENTITY"),
            (format!("http = '{taken}'\n{good}"), "cannot listen"),
            (good.replace(":7401", ":0"), "knows the node at node-1:7401"),
        ] {
            fs::write(&file, text).unwrap();
            says(part);
        }
        fs::remove_file(&file).unwrap();
        says("the configuration file is unreadable");

        std::os::unix::fs::symlink(&data, directory.path().join("link")).unwrap();
        let changed = good.replace("/data", "/link") + "[raft]\nheartbeat_ms = 50";
        fs::write(&file, changed).unwrap();
        assert_eq!(running.check().problem, None);
        fs::remove_file(&token).unwrap();
        says(token.to_str().unwrap());
    }
}
