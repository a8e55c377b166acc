//! Builds the command lines that are suggested to operators, quoted for a POSIX shell.

use ordo_format::values::shell_word;

/// Formats an `ordo` command for one interface. A name that starts with `-` is placed after `--`. `arguments` holds the
/// positional arguments that follow the name. `arguments` and `options` must each be empty or begin with a space.
pub fn about(command: &str, interface: &str, arguments: &str, options: &str) -> String {
    let name = shell_word(interface);
    if interface.starts_with('-') {
        format!("ordo {command}{options} -- {name}{arguments}")
    } else {
        format!("ordo {command} {name}{arguments}{options}")
    }
}

/// Formats ` --name value`, with a leading space, or returns an empty string if `value` is empty.
pub fn option(name: &str, value: &str) -> String {
    match value.chars().next() {
        None => String::new(),
        Some('-') => format!(" --{name}={}", shell_word(value)),
        Some(_) => format!(" --{name} {}", shell_word(value)),
    }
}

/// Returns the options that make `ordo delivery resume` end only the operator holds with exactly this reason, which may
/// be empty.
pub fn hold_with(reason: &str) -> String {
    match reason {
        "" => " --operator-holds --reason=".to_owned(),
        reason => format!(" --operator-holds{}", option("reason", reason)),
    }
}

/// Returns the option that selects the interfaces under `prefix`: `--prefix`, or `--all` if the prefix is empty.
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
