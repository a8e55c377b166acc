//! Determines which interfaces an audit row concerns.
//!
//! A list or a search across interfaces is audited as one row with an empty interface name. That row's detail begins
//! with the scope, which is a prefix of interface names or "all interfaces".

use crate::request::quoted;

/// The audit action for reading the contents of one message or multipart order.
pub const READ: &str = "read";
/// The audit action for a listing that includes message contents.
pub const LIST: &str = "list";
/// The audit action for a listing with message contents that was fetched to be exported to a file.
pub const EXPORT: &str = "export";
/// The audit action for a search. The row's detail may quote keys and header values.
pub const SEARCH: &str = "search";
/// The audit actions for the streams of workers and consumers. These rows name no interface.
pub const SESSIONS: [&str; 2] = ["work-session", "consume-session"];

/// Builds the detail of an audit row about all interfaces whose names start with `prefix`, by prepending that scope to
/// `detail`.
#[must_use]
pub fn with_scope(prefix: &str, detail: &str) -> String {
    match prefix {
        "" => format!("all interfaces: {detail}"),
        prefix => format!("prefix {}: {detail}", quoted(prefix)),
    }
}

/// Returns the interface name prefix that an audit row covers, if the row is for a list, an export or a search across
/// interfaces. The empty prefix means all interfaces.
#[must_use]
pub fn scope_of<'a>(interface: &str, action: &str, detail: &'a str) -> Option<&'a str> {
    let is_across = interface.is_empty() && [LIST, EXPORT, SEARCH].contains(&action);
    // Cut the prefix at the first escape sequence instead of unescaping it. A shorter prefix only widens the scope.
    let prefix = detail.strip_prefix("prefix \"");
    let prefix = prefix.and_then(|rest| rest.split(['"', '\\']).next());
    is_across.then(|| prefix.unwrap_or_default())
}

/// Returns true if an audit row is, or may be, about an interface whose name starts with `prefix`.
#[must_use]
pub fn concerns(interface: &str, action: &str, detail: &str, prefix: &str) -> bool {
    match scope_of(interface, action, detail) {
        Some(scope) => prefix.starts_with(scope) || scope.starts_with(prefix),
        None => interface.starts_with(prefix),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_across_interfaces_concerns_all_that_it_may_have_shown() {
        let is_of_ward_3 = |action, scope| concerns("", action, &with_scope(scope, "x"), "ward/3");
        assert!(["", "ward/", "ward/3", "ward/31"].map(|it| is_of_ward_3(LIST, it)) == [true; 4]);
        assert!(!is_of_ward_3(EXPORT, "ward/4") && !is_of_ward_3("init", ""));
        assert!(concerns("", LIST, "held keys: 2 in 2 interfaces", "ward/3"));
        assert!(!concerns("lab", READ, "", "ward/3"));
    }
}
