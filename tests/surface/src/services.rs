//! The metrics that running programs expose.

use syn::punctuated::Punctuated;
use syn::token::Comma;
use syn::visit::{self, Visit};
use syn::{Expr, ExprMethodCall};

use crate::source::{Crate, string, text};

/// A metric, as a program exposes it.
pub struct Metric {
    pub name: String,
    /// `counter`, `histogram` or `gauge`.
    pub kind: &'static str,
    pub help: String,
}

/// The metrics that a program registers, sorted by name.
pub fn metrics(program: &Crate) -> Vec<Metric> {
    let mut found = Found::default();
    for file in &program.files {
        found.visit_file(file);
    }
    let prefix = found.prefix.unwrap_or_default();
    let mut metrics = found.metrics;
    for metric in &mut metrics {
        let suffix = if metric.kind == "counter" {
            "_total"
        } else {
            ""
        };
        metric.name = format!("{prefix}_{}{suffix}", metric.name);
    }
    metrics.sort_by(|a, b| a.name.cmp(&b.name));
    metrics
}

/// What the visited files have.
#[derive(Default)]
struct Found {
    prefix: Option<String>,
    metrics: Vec<Metric>,
}

impl Found {
    fn register(&mut self, name: String, help: &Expr, type_name: &str) {
        let mut kinds = ["counter", "histogram"].into_iter();
        let kind = kinds.find(|kind| type_name.to_lowercase().contains(kind));
        self.metrics.push(Metric {
            name,
            kind: kind.unwrap_or("gauge"),
            help: string(help).unwrap_or_default(),
        });
    }
}

impl Visit<'_> for Found {
    /// Reads the struct in `ordo_server::metrics!`.
    fn visit_macro(&mut self, call: &syn::Macro) {
        let declared = call.parse_body::<syn::ItemStruct>();
        for field in declared.iter().flat_map(|it| &it.fields) {
            if let Some(attribute) = field.attrs.iter().find(|it| it.path().is_ident("metric"))
                && let Ok(arguments) =
                    attribute.parse_args_with(Punctuated::<Expr, Comma>::parse_terminated)
                && let Some(mut name) = string(&arguments[0])
            {
                name.extend(arguments.get(2).map(|unit| format!("_{}", text(unit))));
                self.register(name.to_lowercase(), &arguments[1], &text(&field.ty));
            }
        }
    }

    fn visit_expr_call(&mut self, call: &syn::ExprCall) {
        if self.prefix.is_none() && text(&call.func).ends_with("Registry::with_prefix") {
            self.prefix = call.args.first().and_then(string);
        }
        visit::visit_expr_call(self, call);
    }

    fn visit_expr_method_call(&mut self, call: &ExprMethodCall) {
        let arguments: Vec<&Expr> = call.args.iter().collect();
        if call.method == "register"
            && let [name, help, metric] = arguments[..]
            && let Some(name) = string(name)
        {
            self.register(name, help, &text(metric));
        }
        visit::visit_expr_method_call(self, call);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_their_exposed_names() {
        let source = r#"
            metrics! { struct Metrics {
                #[metric("frames", "Frames")] frames: Family<Labels, Counter>,
                #[metric("wait", "Wait", Seconds)] wait: Histogram,
            } }
            fn f() {
                let r = Registry::with_prefix("ordo");
                r.register("lag", "Lag", Gauge::default());
            }"#;
        let found = metrics(&Crate::of(source));
        let names: Vec<&str> = found.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(
            names,
            ["ordo_frames_total", "ordo_lag", "ordo_wait_seconds"]
        );
    }
}
