//! The layout of the help pages: commands by task, global options only at the top level, and examples.

use std::fmt::Write;

use clap::{Arg, Command, CommandFactory};

use crate::cli::Cli;

/// The headings of `ordo --help`, with their commands.
const GROUPS: [(&str, &str); 8] = [
    ("Getting started", "demo dev"),
    ("Messaging", "interface apply produce order work consume"),
    ("Monitoring", "status why held message watch clients audit"),
    ("Repair", "resolve dlq resend repair cancel delivery"),
    ("Server", "serve gateway web config"),
    ("Cluster", "cluster backup restore bench"),
    ("Security", "cert token access"),
    ("Shell", "context completions manpages"),
];

/// One command on each line. The test `cli::help` runs them in this order.
const EXAMPLES: &str = include_str!("help/examples.txt");

const GLOBAL_OPTIONS: &str =
    "`ordo --help` has the global options, such as --cluster, --output and --why.";

/// The examples of a built command and of its subcommands. They must not be wrapped: pasted without its end, a dry run
/// would be a real one.
pub fn examples(command: &Command) -> Vec<&'static str> {
    // Arguments can stand between a command and its subcommand.
    let is_example = |line: &&str| {
        let mut words = line.split(' ').skip_while(|word| *word != "ordo");
        let mut names = command.get_bin_name().unwrap_or_default().split(' ');
        words.nth(1) == names.nth(1) && names.all(|name| words.any(|word| word == name))
    };
    EXAMPLES.lines().filter(is_example).collect()
}

/// [`Cli`] with its pages laid out. The top-level one groups the commands, and has the global options with `--help`.
pub fn for_terminal() -> Command {
    let mut ordo = change_globals(Cli::command(), |arg| arg.hide(true));
    // This copies the global options into the subcommands, where they stay hidden.
    ordo.build();
    let header = ordo.get_styles().get_header();
    let literal = ordo.get_styles().get_literal();
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading} commands:{header:#}");
        for command in names
            .split(' ')
            .filter_map(|name| ordo.find_subcommand(name))
        {
            let name = command.get_name();
            let about = command.get_about().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:12}{literal:#} {about}");
        }
    }
    change_globals(ordo, |arg| arg.hide(false).hide_short_help(true))
        .help_template(template + "\n{all-args}{after-help}")
        .override_usage("ordo [OPTIONS] <COMMAND>")
        .after_help(GLOBAL_OPTIONS)
        .mut_subcommands(|command| with_footer(command).hide(true))
}

fn change_globals(command: Command, change: fn(Arg) -> Arg) -> Command {
    command.mut_args(|arg| {
        if arg.is_global_set() {
            change(arg)
        } else {
            arg
        }
    })
}

/// Ends the pages of a command and its subcommands with their examples, and with a pointer to the global options.
fn with_footer(command: Command) -> Command {
    // clap does not wrap the text of a template.
    let mut template =
        "{about-with-newline}\n{usage-heading} {usage}\n\n{all-args}{after-help}".to_owned();
    let examples = examples(&command).join("\n  ");
    if !examples.is_empty() {
        let _ = write!(template, "\n\nExamples:\n  {examples}");
    }
    command
        .mut_subcommands(with_footer)
        .help_template(format!("{template}\n\n{GLOBAL_OPTIONS}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(line: &str) -> String {
        let parsed = for_terminal().try_get_matches_from(line.split(' '));
        parsed.expect_err("a help page").to_string()
    }

    #[test]
    fn the_top_level_lists_every_command_once_and_fits_on_a_screen() {
        let page = page("ordo -h");
        for command in Cli::command().get_subcommands() {
            let entry = format!("\n  {} ", command.get_name());
            assert_eq!(page.matches(&entry).count(), 1, "{entry}");
        }
        assert!(
            page.lines().count() <= 60 && page.lines().all(|line| line.len() <= 80),
            "{page}"
        );
    }

    #[test]
    fn only_the_top_level_describes_the_global_options() {
        assert!(page("ordo --help").contains("--token-file"));
        for line in [
            "ordo why --help",
            "ordo help why",
            "ordo -o json dlq show -h",
            "ordo dlq",
        ] {
            let page = page(line);
            assert!(
                !page.contains("--token-file") && page.contains("`ordo --help`"),
                "{page}"
            );
        }
    }
}
