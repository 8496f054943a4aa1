//! Lists the public API of a crate from its sources.
//!
//! Types are compared by their last name, so the list does not depend on imports or on private
//! modules. It lacks what only the compiler knows, such as whether a type or a future is `Send`.

use std::collections::BTreeSet;
use std::path::Path;

use quote::{ToTokens, quote};
use syn::{Attribute, Fields, FnArg, Generics, Ident, ImplItem, Item, ItemImpl, ItemTrait};
use syn::{Signature, TraitItem, UseTree, Visibility};

use super::{Items, read};

/// Returns the public items of the crate whose `lib.rs` is in `folder`.
pub fn api(folder: &Path) -> Items {
    let mut sources = Sources::default();
    sources.load(parse(&folder.join("lib.rs")), folder, "crate", true);
    let (mut public, mut private) = (BTreeSet::new(), BTreeSet::new());
    for placed in &sources.items {
        let names = if sources.is_public(placed) { &mut public } else { &mut private };
        names.extend(definition(&placed.item).map(|(name, ..)| name.to_string()));
    }
    let private = &private - &public;
    let mut items = sources.re_exports.clone();
    for placed in &sources.items {
        let lines = match &placed.item {
            Item::Impl(block) => of_impl(block, &private),
            // The arguments stand for the implementations that the macro writes.
            Item::Macro(call) if call.ident.is_none() && !is_omitted(&call.attrs) => {
                let arguments = call.mac.tokens.clone().into_iter();
                arguments.map(|argument| format!("{}!({argument})", text(&call.mac.path))).collect()
            }
            item if sources.is_public(placed) => of_definition(item),
            _ => continue,
        };
        items.extend(lines.iter().map(|line| format!("{}: {line}", placed.module)));
    }
    items
}

/// The items of all modules, except those of tests and those that are `#[doc(hidden)]`.
#[derive(Default)]
struct Sources {
    items: Vec<Placed>,
    /// A line for each name in a `pub use` of a public module.
    re_exports: Items,
}

struct Placed {
    item: Item,
    /// The path of the nearest public module.
    module: String,
    /// Whether the item is directly in that module.
    is_exposed: bool,
}

impl Sources {
    /// Adds the items of a module, whose submodules have their files in `folder`.
    fn load(&mut self, items: Vec<Item>, folder: &Path, module: &str, is_exposed: bool) {
        for item in items {
            match item {
                Item::Mod(inner) if is_omitted(&inner.attrs) => {}
                Item::Mod(inner) => {
                    let folder = folder.join(inner.ident.to_string());
                    let file = || parse(&folder.with_extension("rs"));
                    let items = inner.content.map_or_else(file, |(_, items)| items);
                    if is_exposed && is_visible(&inner.vis, &inner.attrs) {
                        self.load(items, &folder, &format!("{module}::{}", inner.ident), true);
                    } else {
                        self.load(items, &folder, module, false);
                    }
                }
                // `proto` declares its modules as `package!(NAME, "FILE")`, after a doc comment.
                Item::Macro(call) if call.mac.path.is_ident("package") => {
                    let words: Vec<_> = call.mac.tokens.into_iter().map(text).collect();
                    let [.., name, _, file] = &words[..] else { panic!("a package: {words:?}") };
                    let items = parse(&folder.join(format!("{}.rs", file.trim_matches('"'))));
                    self.load(items, folder, &format!("{module}::{name}"), true);
                }
                Item::Use(names) if is_exposed && is_visible(&names.vis, &names.attrs) => {
                    let names = leaves(&names.tree).into_iter();
                    self.re_exports.extend(names.map(|name| format!("{module}: use {name}")));
                }
                item => self.items.push(Placed { item, module: module.into(), is_exposed }),
            }
        }
    }

    fn is_public(&self, Placed { item, module, is_exposed }: &Placed) -> bool {
        definition(item).is_some_and(|(name, visibility, attributes)| {
            is_visible(visibility, attributes)
                && (*is_exposed || self.re_exports.contains(&format!("{module}: use {name}")))
        })
    }
}

fn parse(file: &Path) -> Vec<Item> {
    syn::parse_file(&read(file)).unwrap_or_else(|error| panic!("{}: {error}", file.display())).items
}

fn leaves(tree: &UseTree) -> Vec<String> {
    match tree {
        UseTree::Path(path) => leaves(&path.tree),
        UseTree::Group(group) => group.items.iter().flat_map(leaves).collect(),
        leaf => vec![text(leaf)],
    }
}

fn definition(item: &Item) -> Option<(&Ident, &Visibility, &[Attribute])> {
    match item {
        Item::Const(it) => Some((&it.ident, &it.vis, &it.attrs)),
        Item::Enum(it) => Some((&it.ident, &it.vis, &it.attrs)),
        Item::Fn(it) => Some((&it.sig.ident, &it.vis, &it.attrs)),
        Item::Static(it) => Some((&it.ident, &it.vis, &it.attrs)),
        Item::Struct(it) => Some((&it.ident, &it.vis, &it.attrs)),
        Item::Trait(it) => Some((&it.ident, &it.vis, &it.attrs)),
        Item::Type(it) => Some((&it.ident, &it.vis, &it.attrs)),
        _ => None,
    }
}

fn of_definition(item: &Item) -> Vec<String> {
    match item {
        Item::Const(it) => vec![format!("const {}: {}", it.ident, text(&it.ty))],
        Item::Static(it) => vec![format!("static {}: {}", it.ident, text(&it.ty))],
        Item::Type(it) => {
            vec![format!("type {} = {}", named(&it.ident, &it.generics), text(&it.ty))]
        }
        Item::Fn(it) => vec![signature(&it.sig)],
        Item::Trait(it) => of_trait(it),
        Item::Struct(it) => {
            let name = named(&it.ident, &it.generics);
            let fields = of_fields(&format!("struct {name}"), &it.attrs, &it.fields, false);
            [derived(&name, &it.attrs), fields].concat()
        }
        Item::Enum(it) => {
            let name = named(&it.ident, &it.generics);
            let mut lines = derived(&name, &it.attrs);
            for variant in &it.variants {
                let number =
                    variant.discriminant.as_ref().map(|(_, it)| format!(" = {}", text(it)));
                let path = format!("enum {name}::{}{}", variant.ident, number.unwrap_or_default());
                lines.extend(of_fields(&path, &variant.attrs, &variant.fields, true));
            }
            if !has(&it.attrs, "non_exhaustive") {
                let variants = it.variants.iter().map(|variant| variant.ident.to_string());
                lines.push(only(&format!("enum {name} has"), variants));
            }
            lines
        }
        _ => Vec::new(),
    }
}

fn derived(name: &str, attributes: &[Attribute]) -> Vec<String> {
    let lists = attributes.iter().filter(|attribute| attribute.path().is_ident("derive"));
    let lists = lists.map(|it| text(&it.meta.require_list().expect("a list of traits").tokens));
    let traits = lists.collect::<Vec<_>>().join(", ");
    traits.split_terminator(", ").map(|derived| format!("impl {derived} for {name}")).collect()
}

fn of_fields(
    owner: &str,
    attributes: &[Attribute],
    fields: &Fields,
    is_variant: bool,
) -> Vec<String> {
    let all = fields.members().map(text).zip(fields);
    let public: Vec<_> =
        all.filter(|(_, it)| is_variant || is_visible(&it.vis, &it.attrs)).collect();
    let typed =
        public.iter().map(|(name, field)| format!("{owner} has {name}: {}", text(&field.ty)));
    let mut lines: Vec<String> = typed.chain([owner.to_owned()]).collect();
    if public.len() == fields.len() && !has(attributes, "non_exhaustive") {
        lines.push(only(&format!("{owner} has"), public.into_iter().map(|(name, _)| name)));
    }
    lines
}

fn of_trait(definition: &ItemTrait) -> Vec<String> {
    let name = format!("trait {}", named(&definition.ident, &definition.generics));
    let (mut lines, mut required) = (Vec::new(), Vec::new());
    for item in &definition.items {
        match item {
            TraitItem::Fn(method) => {
                lines.push(format!("{name}: {}", signature(&method.sig)));
                required.extend(method.default.is_none().then(|| method.sig.ident.to_string()));
            }
            TraitItem::Type(it) => required.push(format!("{}: {}", it.ident, text(&it.bounds))),
            TraitItem::Const(it) => required.push(format!("{}: {}", it.ident, text(&it.ty))),
            _ => {}
        }
    }
    required.extend(definition.supertraits.iter().map(text));
    lines.push(only(&format!("{name} requires"), required.into_iter()));
    lines
}

/// Returns the lines of an `impl` block, unless its header has one of the `private` names.
fn of_impl(block: &ItemImpl, private: &BTreeSet<String>) -> Vec<String> {
    let ItemImpl { generics, self_ty, .. } = block;
    let (bounds, implemented) =
        (&generics.where_clause, block.trait_.as_ref().map(|(path, _)| path));
    let implemented = implemented.map(|path| format!("{} for ", text(path))).unwrap_or_default();
    let header = format!("impl{} {implemented}{}", text(generics), text(quote!(#self_ty #bounds)));
    if is_omitted(&block.attrs) || header.split(|c| !is_in_name(c)).any(|it| private.contains(it)) {
        return Vec::new();
    }
    let members = block.items.iter().filter_map(|item| match item {
        ImplItem::Fn(it) if is_visible(&it.vis, &it.attrs) => Some(signature(&it.sig)),
        ImplItem::Const(it) if is_visible(&it.vis, &it.attrs) => {
            Some(format!("const {}: {}", it.ident, text(&it.ty)))
        }
        ImplItem::Type(it) => Some(format!("type {} = {}", it.ident, text(&it.ty))),
        _ => None,
    });
    let members = members.map(|member| format!("{header}: {member}"));
    members.chain(block.trait_.is_some().then(|| header.clone())).collect()
}

/// Returns a line that any addition changes, for a list that programs may match or implement in full.
fn only(subject: &str, names: impl Iterator<Item = String>) -> String {
    format!("{subject} only [{}]", Vec::from_iter(BTreeSet::from_iter(names)).join(", "))
}

/// Formats a signature without the names of its parameters, which callers do not see.
fn signature(signature: &Signature) -> String {
    let Signature { constness, asyncness, ident, generics, output, .. } = signature;
    let inputs = signature.inputs.iter().map(|input| match input {
        FnArg::Receiver(receiver) => text(receiver).trim_start_matches("mut ").to_owned(),
        FnArg::Typed(parameter) => text(&parameter.ty),
    });
    let (inputs, bounds) = (inputs.collect::<Vec<_>>().join(", "), &generics.where_clause);
    let name = text(quote!(#constness #asyncness fn #ident #generics));
    format!("{name}({inputs}) {}", text(quote!(#output #bounds))).trim_end().to_owned()
}

fn named(name: &Ident, generics: &Generics) -> String {
    let bounds = &generics.where_clause;
    text(quote!(#name #generics #bounds))
}

/// Formats code on one line, with only the last name of each path.
fn text(code: impl ToTokens) -> String {
    let code = code.to_token_stream().to_string();
    let mut pieces: Vec<&str> = code.split("::").map(str::trim).collect();
    let last = pieces.pop().unwrap_or_default();
    let text: String =
        pieces.iter().map(|it| it.trim_end_matches(is_in_name)).chain([last]).collect();
    let spaces = [(" <", "<"), ("< ", "<"), (" >", ">"), (" ,", ","), (" :", ":"), ("& ", "&")];
    let text = spaces.iter().fold(text, |text, (from, to)| text.replace(from, to));
    let text = text.replace(",>", ">").replace(", ", ",").replace(',', ", ");
    text.trim_end_matches([',', ' ']).to_owned()
}

fn is_in_name(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

fn is_visible(visibility: &Visibility, attributes: &[Attribute]) -> bool {
    matches!(visibility, Visibility::Public(_)) && !is_omitted(attributes)
}

fn is_omitted(attributes: &[Attribute]) -> bool {
    has(attributes, "doc(hidden)") || has(attributes, "cfg(test)")
}

fn has(attributes: &[Attribute], wanted: &str) -> bool {
    attributes.iter().any(|it| it.meta.to_token_stream().to_string().replace(' ', "") == wanted)
}
