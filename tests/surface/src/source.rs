//! The parsed source of a crate, without its tests.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use quote::ToTokens;
use syn::punctuated::Punctuated;
use syn::{Attribute, Expr, ExprLit, Item, Lit, Meta, Token};
use walkdir::WalkDir;

/// One of `crates/`.
pub struct Crate {
    /// Name of its directory.
    pub name: String,
    pub files: Vec<File>,
}

pub struct File {
    /// Path below `src`, without the extension: `commands/dlq`.
    pub module: String,
    pub syntax: syn::File,
}

impl Crate {
    pub fn read(checkout: &Path, name: &str) -> Result<Self> {
        let root = checkout.join("crates").join(name).join("src");
        let mut files = Vec::new();
        for entry in WalkDir::new(&root).sort_by_file_name() {
            let path = entry?.into_path();
            let relative = path.strip_prefix(&root)?.to_string_lossy();
            let Some(module) = relative.strip_suffix(".rs") else {
                continue;
            };
            if !module.split('/').any(|part| part.ends_with("tests")) {
                let file = File::parse(module, &fs::read_to_string(&path)?);
                files.push(file.with_context(|| format!("parsing {}", path.display()))?);
            }
        }
        let name = name.to_owned();
        Ok(Self { name, files })
    }

    /// Adds the files of a crate that is part of the same program, as modules below that crate's name: `demo/hl7`.
    pub fn include(&mut self, part: Self) {
        for mut file in part.files {
            file.module = format!("{}/{}", part.name, file.module);
            self.files.push(file);
        }
    }

    /// A crate of one file.
    #[cfg(test)]
    pub fn of(module: &str, text: &str) -> Self {
        Self {
            name: "node".to_owned(),
            files: vec![File::parse(module, text).expect("the test's source is Rust")],
        }
    }

    pub fn items(&self) -> impl Iterator<Item = &Item> {
        self.files.iter().flat_map(|file| &file.syntax.items)
    }
}

impl File {
    fn parse(module: &str, text: &str) -> Result<Self> {
        let mut syntax = syn::parse_file(text)?;
        syntax.items.retain(|item| match item {
            Item::Mod(item) => !is_for_tests(&item.attrs),
            Item::Impl(item) => !is_for_tests(&item.attrs),
            _ => true,
        });
        let module = module.trim_end_matches("/mod").to_owned();
        Ok(Self { module, syntax })
    }
}

pub fn is_for_tests(attributes: &[Attribute]) -> bool {
    arguments(attributes, "cfg").any(|condition| condition.path().is_ident("test"))
}

/// Arguments of all attributes of that name: `a` and `b = 1` of `#[name(a, b = 1)]`.
pub fn arguments<'a>(attributes: &'a [Attribute], name: &'a str) -> impl Iterator<Item = Meta> {
    let named = attributes.iter().filter(move |it| it.path().is_ident(name));
    named.flat_map(|attribute| {
        let parsed = attribute.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated);
        parsed.unwrap_or_default()
    })
}

/// Names of the derived traits, without their paths.
pub fn derived(attributes: &[Attribute]) -> impl Iterator<Item = String> {
    arguments(attributes, "derive").map(|meta| last_name(meta.path()))
}

pub fn last_name(path: &syn::Path) -> String {
    let last = path.segments.last();
    last.map(|last| last.ident.to_string()).unwrap_or_default()
}

/// Value of a string literal.
pub fn string(expression: &Expr) -> Option<String> {
    match expression {
        Expr::Lit(ExprLit {
            lit: Lit::Str(literal),
            ..
        }) => Some(literal.value()),
        _ => None,
    }
}

/// Formats syntax on one line, independently of how the source was laid out.
pub fn text(syntax: &impl ToTokens) -> String {
    let mut text = syntax.to_token_stream().to_string();
    for (spaced, plain) in [
        (" :: ", "::"),
        (" <", "<"),
        ("< ", "<"),
        (" >", ">"),
        ("& ", "&"),
        (" ,", ","),
        (" :", ":"),
        (",)", ")"),
        (",>", ">"),
    ] {
        text = text.replace(spaced, plain);
    }
    text.trim_end_matches(',').to_owned()
}
