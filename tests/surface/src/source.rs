//! The parsed source of a crate, without its tests.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use quote::ToTokens;
use syn::{Attribute, Expr, ExprLit, File, Item, Lit, Meta};
use walkdir::WalkDir;

/// One of `crates/`.
pub struct Crate {
    pub files: Vec<File>,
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
                let file = parse(&fs::read_to_string(&path)?);
                files.push(file.with_context(|| format!("parsing {}", path.display()))?);
            }
        }
        Ok(Self { files })
    }

    /// A crate of one file.
    #[cfg(test)]
    pub fn of(text: &str) -> Self {
        Self {
            files: vec![parse(text).expect("the test's source is Rust")],
        }
    }
}

fn parse(text: &str) -> Result<File> {
    let mut file = syn::parse_file(text)?;
    file.items.retain(|item| match item {
        Item::Mod(item) => !is_for_tests(&item.attrs),
        Item::Impl(item) => !is_for_tests(&item.attrs),
        _ => true,
    });
    Ok(file)
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    let conditions = attributes.iter().filter(|it| it.path().is_ident("cfg"));
    conditions
        .filter_map(|attribute| attribute.parse_args::<Meta>().ok())
        .any(|condition| condition.path().is_ident("test"))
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

/// Formats syntax without spaces, independently of how the source was laid out.
pub fn text(syntax: &impl ToTokens) -> String {
    syntax.to_token_stream().to_string().replace(' ', "")
}
