//! The public API of `ordo-client`: exported names with their fields, variants, signatures and traits.
//!
//! cargo-semver-checks and cargo-public-api read rustdoc's JSON, which needs a matching nightly compiler and another
//! build of all dependencies. The crate exports everything from its root, so its syntax is enough.

use quote::quote;
use syn::visit_mut::VisitMut;
use syn::{
    Attribute, Fields, FnArg, ImplItem, Item, ReceiverKind, Signature, TraitItem, Type, UseTree,
    Visibility,
};

use crate::Items;
use crate::source::{Crate, derived, is_for_tests, last_name, text};

pub fn list(client: &Crate) -> Items {
    let mut items = Items::new();
    for (exported, defined) in exports(client) {
        items.insert(format!("client {exported}"));
        // An alias has the members of the type that it stands for.
        let aliased = client.items().find_map(|item| match item {
            Item::Type(alias) if alias.ident == defined && is_public(&alias.vis) => {
                type_name(&alias.ty)
            }
            _ => None,
        });
        let defined = aliased.unwrap_or(defined);
        let members = client.items().flat_map(|item| members(item, &defined));
        items.extend(members.map(|member| format!("client {exported}: {member}")));
    }
    items
}

/// Names at the crate's root, each with the name under which it is defined.
fn exports(client: &Crate) -> Vec<(String, String)> {
    fn add(tree: &UseTree, names: &mut Vec<(String, String)>) {
        match tree {
            UseTree::Path(path) => add(&path.tree, names),
            UseTree::Group(group) => group.items.iter().for_each(|tree| add(tree, names)),
            UseTree::Name(it) => names.push((it.ident.to_string(), it.ident.to_string())),
            UseTree::Rename(it) => names.push((it.rename.to_string(), it.ident.to_string())),
            UseTree::Glob(_) => {}
        }
    }
    let mut names = Vec::new();
    let root = client.files.iter().filter(|file| file.module == "lib");
    for item in root.flat_map(|file| &file.syntax.items) {
        let name = match item {
            Item::Use(item) if is_public(&item.vis) => {
                add(&item.tree, &mut names);
                continue;
            }
            Item::Type(item) if is_public(&item.vis) => &item.ident,
            Item::Const(item) if is_public(&item.vis) => &item.ident,
            Item::Struct(item) if is_public(&item.vis) => &item.ident,
            Item::Enum(item) if is_public(&item.vis) => &item.ident,
            Item::Fn(item) if is_public(&item.vis) => &item.sig.ident,
            _ => continue,
        };
        names.push((name.to_string(), name.to_string()));
    }
    names
}

/// What `item` contributes to the API of `name`.
fn members(item: &Item, name: &str) -> Vec<String> {
    let mut members = Vec::new();
    match item {
        Item::Fn(item) if item.sig.ident == name && is_public(&item.vis) => {
            members.push(signature(&item.sig));
        }
        Item::Struct(item) if item.ident == name && is_public(&item.vis) => {
            members.extend(traits(&item.attrs));
            let public = item.fields.iter().filter(|field| is_public(&field.vis));
            if public.clone().count() == item.fields.len() && is_exhaustive(&item.attrs) {
                // Users may build it, so that another field breaks their code.
                members.push(format!("exactly {}", fields(&item.fields)));
            }
            members.extend(public.map(|it| format!("{}: {}", text(&it.ident), text(&it.ty))));
        }
        Item::Enum(item) if item.ident == name && is_public(&item.vis) => {
            members.extend(traits(&item.attrs));
            let variants = item.variants.iter();
            members.extend(variants.map(|it| format!("{}{}", it.ident, fields(&it.fields))));
            if is_exhaustive(&item.attrs) {
                let names: Vec<_> = item.variants.iter().map(|it| text(&it.ident)).collect();
                members.push(format!("exactly {}", names.join(" | ")));
            }
        }
        Item::Trait(item) if item.ident == name && is_public(&item.vis) => {
            let mut required = Vec::new();
            for member in &item.items {
                if let TraitItem::Fn(method) = member {
                    members.push(signature(&method.sig));
                    required.extend(method.default.is_none().then(|| text(&method.sig.ident)));
                }
            }
            let bounds = text(&item.supertraits);
            let required = required.join(", ");
            members.push(format!("requires {bounds} {{ {required} }}"));
        }
        Item::Impl(item) if type_name(&item.self_ty).is_some_and(|it| it == name) => {
            match item.trait_.as_ref().and_then(|it| it.0.segments.last()) {
                Some(implemented) => members.push(format!("impl {}", text(implemented))),
                None => members.extend(item.items.iter().filter_map(associated)),
            }
        }
        _ => {}
    }
    members
}

fn associated(item: &ImplItem) -> Option<String> {
    match item {
        ImplItem::Fn(it) if is_public(&it.vis) && !is_for_tests(&it.attrs) => {
            Some(signature(&it.sig))
        }
        ImplItem::Const(it) if is_public(&it.vis) => {
            Some(format!("const {}: {}", it.ident, text(&it.ty)))
        }
        _ => None,
    }
}

/// Formats a signature without what callers do not depend on: parameters' names, `mut` bindings and modules of types.
fn signature(signature: &Signature) -> String {
    struct WithoutModules;
    impl VisitMut for WithoutModules {
        fn visit_path_mut(&mut self, path: &mut syn::Path) {
            syn::visit_mut::visit_path_mut(self, path);
            let is_module = |part: &syn::PathSegment| {
                part.ident.to_string().starts_with(char::is_lowercase) && part.ident != "proto"
            };
            while path.segments.len() > 1 && is_module(&path.segments[0]) {
                path.segments = path.segments.iter().skip(1).cloned().collect();
            }
        }
    }
    let mut signature = signature.clone();
    WithoutModules.visit_signature_mut(&mut signature);
    let inputs = signature.inputs.iter().map(|input| match input {
        FnArg::Receiver(receiver) => match &receiver.kind {
            ReceiverKind::Reference(and, lifetime, mutability) => {
                text(&quote!(#and #lifetime #mutability Self))
            }
            ReceiverKind::Typed(_, written) => text(written),
            _ => "Self".to_owned(),
        },
        FnArg::Typed(parameter) => text(&parameter.ty),
    });
    let inputs = inputs.collect::<Vec<_>>().join(", ");
    let name = &signature.ident;
    let generics = &signature.generics;
    let parts = [
        text(&signature.asyncness),
        format!("fn {name}{}({inputs})", text(generics)),
        text(&signature.output),
        text(&generics.where_clause),
    ];
    parts.join(" ").trim().to_owned()
}

fn fields(fields: &Fields) -> String {
    let each = fields.iter().map(|field| match &field.ident {
        Some(name) => format!("{name}: {}", text(&field.ty)),
        None => text(&field.ty),
    });
    match fields {
        Fields::Unit => String::new(),
        _ => format!("({})", each.collect::<Vec<_>>().join(", ")),
    }
}

fn traits(attributes: &[Attribute]) -> impl Iterator<Item = String> {
    derived(attributes).map(|name| format!("impl {name}"))
}

fn type_name(of: &Type) -> Option<String> {
    match of {
        Type::Path(path) => Some(last_name(&path.path)),
        _ => None,
    }
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn is_exhaustive(attributes: &[Attribute]) -> bool {
    let mut paths = attributes.iter().map(Attribute::path);
    !paths.any(|path| path.is_ident("non_exhaustive"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASED: &str = "
        pub use a::{Admin, Key};
        #[derive(Clone)] pub struct Admin { inner: u8 }
        impl Admin { pub async fn get(&self, name: &str) -> u64 { 0 } fn private(&self) {} }
        pub enum Key { Sequence(u64) }";

    fn lost(from: &str, to: &str) -> Vec<String> {
        let now = list(&Crate::of("lib", &RELEASED.replace(from, to)));
        let released = list(&Crate::of("lib", RELEASED));
        released.difference(&now).cloned().collect()
    }

    #[test]
    fn changes_that_break_users_lose_an_item() {
        let get = ["client Admin: async fn get(&Self, &str) -> u64"];
        assert_eq!(lost("pub async", "pub(crate) async"), get);
        assert_eq!(lost("name: &str", "name: String"), get);
        assert_eq!(lost("#[derive(Clone)]", ""), ["client Admin: impl Clone"]);
        assert_eq!(
            lost("(u64) }", "(u64), Id }"),
            ["client Key: exactly Sequence"]
        );
        assert!(lost("Key", "Selector").contains(&"client Key".to_owned()));
    }

    #[test]
    fn private_changes_and_aliases_lose_nothing() {
        assert!(lost("name:", "interface:").is_empty());
        assert!(lost("fn private(&self) {}", "pub fn new() {}").is_empty());
        assert!(lost("pub enum Key", "pub type Key = Selector; pub enum Selector").is_empty());
    }
}
