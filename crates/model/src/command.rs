//! Command lines that are shown to people, quoted for a POSIX shell.

use ordo_format::values::shell_word;

/// Formats a command about an interface, whose name may look like an option. `arguments` are the positional ones after
/// the name. They and `options` are each empty or begin with a space.
pub fn about(command: &str, interface: &str, arguments: &str, options: &str) -> String {
    let name = shell_word(interface);
    if interface.starts_with('-') {
        format!("ordo {command}{options} -- {name}{arguments}")
    } else {
        format!("ordo {command} {name}{arguments}{options}")
    }
}

/// Formats an option after a space; empty for an empty value.
pub fn option(name: &str, value: &str) -> String {
    match value.chars().next() {
        None => String::new(),
        Some('-') => format!(" --{name}={}", shell_word(value)),
        Some(_) => format!(" --{name} {}", shell_word(value)),
    }
}

/// The options of `ordo delivery resume` that end only the operator holds with a reason, which may be empty.
pub fn hold_with(reason: &str) -> String {
    match reason {
        "" => " --operator-holds --reason=".to_owned(),
        reason => format!(" --operator-holds{}", option("reason", reason)),
    }
}

/// The option that selects the interfaces with a prefix.
pub(crate) fn scope(prefix: &str) -> String {
    match prefix {
        "" => " --all".to_owned(),
        prefix => option("prefix", prefix),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_look_like_options_stay_names() {
        let cancel = |name| about("cancel", name, " 7", &option("destination", name));
        assert_eq!(cancel("rad"), "ordo cancel rad 7 --destination rad");
        assert_eq!(
            cancel("--all"),
            "ordo cancel --destination=--all -- --all 7"
        );
    }
}
