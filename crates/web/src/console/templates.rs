//! The console's HTML templates, which are embedded in the binary.

use std::sync::LazyLock;

use minijinja::syntax::SyntaxConfig;
use minijinja::{AutoEscape, Environment, Error, UndefinedBehavior, Value, escape_formatter};
use ordo_format::escape;

use super::filters;

macro_rules! templates {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../templates/", $name))),)*]
    };
}

const TEMPLATES: &[(&str, &str)] = templates![
    "audit.html",
    "base.html",
    "chart.html",
    "clients.html",
    "cluster.html",
    "counts.html",
    "decisions/base.html",
    "decisions/browse.html",
    "decisions/contents.html",
    "decisions/dead_letters.html",
    "decisions/edit.html",
    "decisions/holds.html",
    "decisions/repairs.html",
    "decisions/message.html",
    "decisions/parts.html",
    "decisions/preview.html",
    "decisions/result.html",
    "decisions/search.html",
    "error.html",
    "health.html",
    "interface.html",
    "interfaces.html",
    "login.html",
    "nodes.html",
    "overview.html",
    "pipeline.html",
    "problems.html",
    "ui.html",
];

static ENVIRONMENT: LazyLock<Environment<'static>> = LazyLock::new(|| {
    let mut environment = Environment::new();
    let mut syntax = SyntaxConfig::builder();
    let syntax = syntax.trim_blocks(true).lstrip_blocks(true).build();
    environment.set_syntax(syntax.expect("the delimiters are the default ones"));
    environment.set_auto_escape_callback(|_| AutoEscape::Html);
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    // With debug information, a template error would write the page's values, which may be patient data, to the log.
    environment.set_debug(false);
    environment.set_formatter(|out, state, value| {
        if value.is_none() {
            Ok(())
        } else {
            escape_formatter(out, state, value)
        }
    });
    environment.add_global("version", env!("CARGO_PKG_VERSION"));
    filters::add_to(&mut environment);
    for (name, source) in TEMPLATES {
        let added = environment.add_template(name, source);
        added.expect("the tests render every template");
    }
    environment
});

/// Renders a template. Control and bidirectional characters are replaced with visible escapes in the finished HTML, so
/// that no value can bypass the replacement.
pub(super) fn render(name: &str, context: Value) -> Result<String, Error> {
    let html = ENVIRONMENT.get_template(name)?.render(context)?;
    Ok(escape::layout(&html).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_template_turns_off_escaping_or_needs_what_the_security_policy_forbids() {
        let forbidden = [
            "|safe",
            "| safe",
            "autoescape",
            " style=",
            "<style",
            "<script>",
            " onclick=",
            "src=\"http",
        ];
        for (name, source) in TEMPLATES {
            assert!(ENVIRONMENT.get_template(name).is_ok());
            for text in forbidden {
                assert!(!source.contains(text), "{name} has {text}");
            }
        }
    }
}
