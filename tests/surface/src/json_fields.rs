//! Fields and enumerated values of JSON output, each with its place: the type that is serialized
//! (`json Interface watermark`), or the module of a `json!` (`json commands/dlq in_place`).

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Fields, Ident, Meta};

use crate::Items;
use crate::source::{Crate, arguments, derived, last_name, string, text};

pub fn list(program: &Crate) -> Items {
    let mut items = Items::new();
    for file in &program.files {
        let module = file.module.as_str();
        let items = &mut items;
        Output { module, items }.visit_file(&file.syntax);
    }
    items
}

struct Output<'a> {
    module: &'a str,
    items: &'a mut Items,
}

impl Output<'_> {
    fn add_fields(&mut self, place: &str, fields: &Fields) {
        for field in fields {
            let has = |word| arguments(&field.attrs, "serde").any(|it| it.path().is_ident(word));
            let name = match &field.ident {
                _ if has("skip") || has("skip_serializing") => continue,
                _ if has("flatten") => format!("..{}", text(&field.ty)),
                Some(name) => serialized_name(name, &field.attrs),
                None => continue,
            };
            self.items.insert(format!("json {place} {name}"));
        }
    }

    /// Adds the keys of objects, at any depth.
    fn add_keys(&mut self, tokens: TokenStream) {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        for (at, token) in tokens.iter().enumerate() {
            match (token, tokens.get(at + 1)) {
                (TokenTree::Group(group), _) => self.add_keys(group.stream()),
                (TokenTree::Literal(key), Some(TokenTree::Punct(next)))
                    if next.as_char() == ':' =>
                {
                    let key = key.to_string();
                    let item = format!("json {} {}", self.module, key.trim_matches('"'));
                    self.items.insert(item);
                }
                _ => {}
            }
        }
    }

    /// Adds the attributes that change every name of a type.
    fn add_renaming(&mut self, place: &Ident, attributes: &[Attribute]) {
        for argument in arguments(attributes, "serde") {
            if ["rename_all", "tag", "transparent"].contains(&last_name(argument.path()).as_str()) {
                self.items
                    .insert(format!("json {place} #[{}]", text(&argument)));
            }
        }
    }
}

impl Visit<'_> for Output<'_> {
    fn visit_item_struct(&mut self, item: &syn::ItemStruct) {
        if is_serialized(&item.attrs) {
            self.add_renaming(&item.ident, &item.attrs);
            self.add_fields(&item.ident.to_string(), &item.fields);
        }
    }

    fn visit_item_enum(&mut self, item: &syn::ItemEnum) {
        if is_serialized(&item.attrs) {
            self.add_renaming(&item.ident, &item.attrs);
            for variant in &item.variants {
                let name = serialized_name(&variant.ident, &variant.attrs);
                self.items.insert(format!("json {} {name}", item.ident));
                self.add_fields(&format!("{}::{name}", item.ident), &variant.fields);
            }
        }
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        if last_name(&call.path) == "json" {
            self.add_keys(call.tokens.clone());
        }
        visit::visit_macro(self, call);
    }
}

fn is_serialized(attributes: &[Attribute]) -> bool {
    derived(attributes).any(|name| name == "Serialize")
}

fn serialized_name(name: &Ident, attributes: &[Attribute]) -> String {
    let renamed = arguments(attributes, "serde").find_map(|argument| match argument {
        Meta::NameValue(pair) if pair.path.is_ident("rename") => string(&pair.value),
        _ => None,
    });
    renamed.unwrap_or_else(|| name.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_serialized_is_listed_under_its_serialized_name() {
        let source = r#"
            #[derive(Serialize)]
            struct Row { kept: u64, #[serde(skip)] hidden: u64, #[serde(rename = "new")] old: u64 }
            struct Plain { field: u64 }
            fn done() { print(&json!({ "outer": { "inner": "value" } })) }
            #[cfg(test)]
            mod tests { fn f() { json!({ "expected": 1 }); } }"#;
        let items: Vec<_> = list(&Crate::of("dlq", source)).into_iter().collect();
        let expected = [
            "json Row kept",
            "json Row new",
            "json dlq inner",
            "json dlq outer",
        ];
        assert_eq!(items, expected);
    }
}
