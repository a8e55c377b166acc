//! What running programs offer: metrics (`metric ordo_ingested_total`), HTTP routes (`route node get /readyz`) and the
//! environment variables that they read or give to commands (`env ORDO_CLUSTER`).

use std::collections::BTreeSet;

use syn::visit::{self, Visit};
use syn::{Expr, ExprMethodCall};

use crate::Items;
use crate::source::{Crate, last_name, string, text};

pub fn list(program: &Crate) -> Items {
    let mut items = Items::new();
    let mut prefix = String::new();
    let mut metrics = Vec::new();
    for file in &program.files {
        let mut found = Found::default();
        found.visit_file(&file.syntax);
        for (name, field) in found.metrics {
            let is_counter = found.counters.contains(&field);
            metrics.push(format!("{name}{}", if is_counter { "_total" } else { "" }));
        }
        prefix = found.prefix.unwrap_or(prefix);
        let routes = found.routes.iter();
        items.extend(routes.map(|route| format!("route {} {route}", program.name)));
        items.extend(found.variables.iter().map(|name| format!("env {name}")));
    }
    items.extend(metrics.iter().map(|name| format!("metric {prefix}_{name}")));
    items
}

/// What one file has.
#[derive(Default)]
struct Found {
    prefix: Option<String>,
    /// Names with their units, and the fields that are registered under them.
    metrics: Vec<(String, String)>,
    /// Fields that are counters.
    counters: BTreeSet<String>,
    routes: Vec<String>,
    variables: Vec<String>,
}

impl Visit<'_> for Found {
    fn visit_field(&mut self, field: &syn::Field) {
        if text(&field.ty).contains("Counter") {
            self.counters.insert(text(&field.ident));
        }
        visit::visit_field(self, field);
    }

    fn visit_expr_call(&mut self, call: &syn::ExprCall) {
        if text(&call.func).ends_with("Registry::with_prefix") {
            self.prefix = call.args.first().and_then(string);
        }
        visit::visit_expr_call(self, call);
    }

    fn visit_expr_method_call(&mut self, call: &ExprMethodCall) {
        let arguments: Vec<&Expr> = call.args.iter().collect();
        let name = call.args.first().and_then(string);
        match (call.method.to_string().as_str(), name, &arguments[..]) {
            ("register", Some(name), [_, _, metric]) => self.metrics.push((name, field(metric))),
            ("register_with_unit", Some(name), [_, _, Expr::Path(unit), metric]) => {
                let unit = last_name(&unit.path).to_lowercase();
                self.metrics.push((format!("{name}_{unit}"), field(metric)));
            }
            ("route", Some(path), [_, handlers]) => {
                let methods = methods(handlers).into_iter();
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

/// The field in `self.field.clone()`.
fn field(metric: &Expr) -> String {
    match metric {
        Expr::MethodCall(call) => field(&call.receiver),
        Expr::Field(access) => text(&access.member),
        other => text(other),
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
            struct Metrics { frames: Family<Labels, Counter>, wait: Histogram }
            struct Args { #[arg(long, env = "ORDO_CLUSTER")] cluster: String }
            fn f() {
                let r = Registry::with_prefix("ordo");
                r.register("frames", "Frames", self.frames.clone());
                r.register_with_unit("wait", "Wait", Unit::Seconds, self.wait.clone());
                Router::new().route("/order", put(begin).get(show));
            }"#;
        let items = Vec::from_iter(list(&Crate::of("metrics", source)));
        let expected = [
            "env ORDO_CLUSTER",
            "metric ordo_frames_total",
            "metric ordo_wait_seconds",
            "route node get /order",
            "route node put /order",
        ];
        assert_eq!(items, expected);
    }
}
