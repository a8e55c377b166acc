//! What running programs offer: metrics (`metric ordo_ingested_total`), HTTP routes (`route node get /readyz`) and the
//! environment variables that they read or give to commands (`env ORDO_CLUSTER`).

use std::collections::BTreeMap;

use syn::punctuated::Punctuated;
use syn::token::Comma;
use syn::visit::{self, Visit};
use syn::{Expr, ExprMethodCall};

use crate::Items;
use crate::source::{Crate, File, string, text};

/// A metric, as a program exposes it.
pub struct Metric {
    pub name: String,
    /// `counter`, `histogram` or `gauge`.
    pub kind: &'static str,
    pub help: String,
}

pub fn list(program: &Crate) -> Items {
    let metrics = metrics(program).into_iter();
    let mut items: Items = metrics.map(|it| format!("metric {}", it.name)).collect();
    for found in program.files.iter().map(Found::of) {
        let routes = found.routes.iter();
        items.extend(routes.map(|route| format!("route {} {route}", program.name)));
        items.extend(found.variables.iter().map(|name| format!("env {name}")));
    }
    items
}

/// The metrics that a program registers, sorted by name.
pub fn metrics(program: &Crate) -> Vec<Metric> {
    let files: Vec<Found> = program.files.iter().map(Found::of).collect();
    let prefix = files.iter().find_map(|found| found.prefix.clone());
    let prefix = prefix.unwrap_or_default();
    let mut metrics: Vec<Metric> = files.into_iter().flat_map(|found| found.metrics).collect();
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

/// What one file has.
#[derive(Default)]
struct Found {
    prefix: Option<String>,
    metrics: Vec<Metric>,
    /// The constants that are strings.
    constants: BTreeMap<String, String>,
    routes: Vec<String>,
    variables: Vec<String>,
}

impl Found {
    fn of(file: &File) -> Self {
        let mut found = Self::default();
        for item in &file.syntax.items {
            if let syn::Item::Const(item) = item
                && let Some(value) = string(&item.expr)
            {
                found.constants.insert(item.ident.to_string(), value);
            }
        }
        found.visit_file(&file.syntax);
        found
    }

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
        if text(&call.func).ends_with("Registry::with_prefix") {
            self.prefix = call.args.first().and_then(string);
        }
        visit::visit_expr_call(self, call);
    }

    fn visit_expr_method_call(&mut self, call: &ExprMethodCall) {
        let arguments: Vec<&Expr> = call.args.iter().collect();
        let name = call
            .args
            .first()
            .and_then(|first| string(first).or_else(|| self.constants.get(&text(first)).cloned()));
        match (call.method.to_string().as_str(), name, &arguments[..]) {
            ("register", Some(name), [_, help, metric]) => self.register(name, help, &text(metric)),
            ("route", Some(path), [_, handlers]) => {
                // `any` is for the errors of unknown paths.
                let methods = methods(handlers).into_iter().filter(|it| it != "any");
                self.routes
                    .extend(methods.map(|method| format!("{method} {path}")));
            }
            _ => {}
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_attribute(&mut self, attribute: &syn::Attribute) {
        for argument in crate::source::arguments(std::slice::from_ref(attribute), "arg") {
            self.visit_meta(&argument);
        }
    }

    fn visit_lit_str(&mut self, literal: &syn::LitStr) {
        let name = literal.value();
        if name.starts_with("ORDO_") && name.chars().all(|c| c.is_ascii_uppercase() || c == '_') {
            self.variables.push(name);
        }
    }
}

/// The methods in `put(a).get(b)`.
fn methods(handlers: &Expr) -> Vec<String> {
    match handlers {
        Expr::MethodCall(call) => [methods(&call.receiver), vec![call.method.to_string()]].concat(),
        Expr::Call(call) => vec![text(&call.func)],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_their_exposed_names_and_routes_their_methods() {
        let source = r#"
            metrics! { struct Metrics {
                #[metric("frames", "Frames")] frames: Family<Labels, Counter>,
                #[metric("wait", "Wait", Seconds)] wait: Histogram,
            } }
            struct Args { #[arg(long, env = "ORDO_CLUSTER")] cluster: String }
            const LOGIN: &str = "/login";
            fn f() {
                let r = Registry::with_prefix("ordo");
                Router::new().route("/order", put(begin).get(show));
                Router::new().route(LOGIN, post(log_in)).route("/{*rest}", any(unknown));
            }"#;
        let items: Vec<_> = list(&Crate::of("metrics", source)).into_iter().collect();
        let expected = [
            "env ORDO_CLUSTER",
            "metric ordo_frames_total",
            "metric ordo_wait_seconds",
            "route node get /order",
            "route node post /login",
            "route node put /order",
        ];
        assert_eq!(items, expected);
    }
}
