//! Validation of the names and hosts in certificates.

use ordo_tls::issue::CertificateSubject;
use ordo_tls::{NODE_NAME_DEFAULT, node_name};

use crate::escape;

/// File name stem of the CA's certificate and key.
pub const CA: &str = "ca";
/// Pattern for the file name stem of a node's certificate and key.
const NODE_STEM: &str = "node-{id}";

/// A leaf certificate that is yet to be signed.
#[derive(Clone, Debug)]
pub struct Leaf {
    /// File name of the certificate and its key, without the extension.
    pub stem: String,
    pub subject: CertificateSubject,
}

impl Leaf {
    pub fn node(node_id: u64, hosts: &[impl AsRef<str>]) -> Result<Self, String> {
        // `CertificateSubject::node` always adds the node's own name, so drop that name from the given hosts.
        let own = node_name(NODE_NAME_DEFAULT, node_id);
        let others = hosts.iter().map(AsRef::as_ref);
        let others: Vec<&str> = others
            .filter(|host| !host.eq_ignore_ascii_case(&own))
            .collect();
        others.iter().copied().try_for_each(refuse_node_name)?;
        Ok(Self {
            stem: node_name(NODE_STEM, node_id),
            subject: CertificateSubject::node(node_id, &others),
        })
    }

    pub fn client(name: &str) -> Self {
        Self {
            stem: name.to_owned(),
            subject: CertificateSubject::client(name),
        }
    }

    pub fn server(name: &str, hosts: Vec<String>) -> Result<Self, String> {
        hosts.iter().try_for_each(|host| refuse_node_name(host))?;
        let mut leaf = Self::client(name);
        leaf.subject.hosts = hosts;
        Ok(leaf)
    }
}

/// Parses `ID=HOST[,HOST]`.
pub fn node_with_hosts(text: &str) -> Result<Leaf, String> {
    let expected =
        "expected ID=HOST[,HOST] with an id from 1 and at least one host, such as 1=10.0.0.1";
    let (id, hosts) = text.split_once('=').ok_or(expected)?;
    let hosts: Vec<&str> = hosts.split(',').map(str::trim).collect();
    match id.parse() {
        Ok(id @ 1..) if !hosts.contains(&"") => Leaf::node(id, &hosts),
        _ => Err(expected.to_owned()),
    }
}

/// Validates the name of a client or server certificate, which is also used for its file names.
pub fn name(text: &str) -> Result<String, String> {
    let problem = if text.is_empty() || text.trim() != text || text.starts_with('.') {
        "it is empty, begins with a dot, or begins or ends with white space"
    } else if text.contains(['/', '\\']) || text.contains(escape::is_special) {
        "it names files, so it cannot contain a path separator or a control character"
    } else if text.eq_ignore_ascii_case(CA) || is_numbered(NODE_STEM, text) {
        "the names ca and node-ID are reserved for the files of the CA and the nodes"
    } else if text.starts_with("cert:") {
        "give the name without cert:, which is added to form the identity"
    } else {
        return Ok(text.to_owned());
    };
    Err(problem.to_owned())
}

/// Refuses a host that has the form of a node's name, because the certificate could then impersonate that node.
fn refuse_node_name(host: &str) -> Result<(), String> {
    if is_numbered(NODE_NAME_DEFAULT, host.trim_end_matches('.')) {
        Err(format!(
            "the host {host:?} is a node's name, and would let this certificate act as that node; choose another host"
        ))
    } else {
        Ok(())
    }
}

/// Returns true if `text` matches `pattern`, ignoring case, with digits in place of the trailing `{id}`. For example,
/// `Node-3` matches `node-{id}`.
fn is_numbered(pattern: &str, text: &str) -> bool {
    let stem = text.trim_end_matches(|c: char| c.is_ascii_digit());
    stem.len() < text.len() && stem.eq_ignore_ascii_case(pattern.trim_end_matches("{id}"))
}
