//! Imports go one way: between the library's top-level modules, and between the files of every crate.
//!
//! An import is a path to an item, in a `use` or inline, followed through re-exports to the item's file.
//! A `mod` declaration, a re-export and code under `#[cfg(test)]` import nothing.
#![cfg(test)]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
};

use syn::{Item, UseTree, Visibility, buffer::Cursor, visit::Visit};

/// The imports that are allowed between the library's modules. Every row that matches applies.
/// A backend is a module of its own here: it may not import another backend. Every module may import `system`.
const MAY_IMPORT: &[(&str, &[&str])] = &[
    ("system", &[]),
    ("runtime", &[]),
    ("values", &["runtime"]),
    ("spi", &["values", "runtime"]),
    ("keeper", &["spi", "values", "runtime"]),
    ("locks", &["keeper", "spi", "values", "runtime"]),
    ("locks::connect", &["backend", "objects", "net"]),
    ("net", &["spi", "values", "runtime"]),
    ("sessions", &["net", "spi", "values", "runtime"]),
    ("cas", &["net", "spi", "values", "runtime"]),
    ("objects", &["net", "spi", "values", "runtime"]),
    ("cluster", &["net", "spi", "values", "runtime"]),
    ("backend", &["cas", "sessions", "objects", "cluster", "net", "spi", "values", "runtime"]),
    ("backend::redlock", &["backend::redis"]),
    (
        "fence",
        &[
            "objects",
            "net::mysql",
            "net::request",
            "net::script",
            "net::variables",
            "net::write_id",
            "values",
            "runtime",
        ],
    ),
    ("record", &["locks", "keeper::status", "spi", "values", "runtime"]),
    // Only by public paths, as a suite in another crate would.
    ("conformance", &["fence", "locks", "keeper", "spi", "values", "runtime"]),
];

const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

type Path = Vec<String>;

#[derive(Default)]
struct Module {
    /// The module of the file: another one than this for an inline `mod`.
    file: Path,
    /// The names that are declared here, and whether they are `pub`.
    names: BTreeMap<String, bool>,
    /// The name (or `*`) and the path of each `use`.
    aliases: Vec<(String, Path)>,
    mentions: BTreeSet<Path>,
}

impl Module {
    fn add_use(&mut self, tree: &UseTree, prefix: &[String], vis: &Visibility) {
        let (name, path) = match tree {
            UseTree::Path(p) => return self.add_use(&p.tree, &join(prefix, &p.ident), vis),
            UseTree::Group(g) => return g.items.iter().for_each(|t| self.add_use(t, prefix, vis)),
            UseTree::Name(n) if n.ident == "self" => {
                (prefix[prefix.len() - 1].clone(), prefix.into())
            }
            UseTree::Name(n) => (n.ident.to_string(), join(prefix, &n.ident)),
            UseTree::Rename(r) => (r.rename.to_string(), join(prefix, &r.ident)),
            UseTree::Glob(_) => ("*".into(), prefix.into()),
        };
        if matches!(vis, Visibility::Inherited) {
            self.mentions.insert(path.clone());
        }
        self.declare(&name, vis);
        self.aliases.push((name, path));
    }

    fn declare(&mut self, name: &impl ToString, vis: &Visibility) {
        *self.names.entry(name.to_string()).or_default() |= matches!(vis, Visibility::Public(_));
    }

    /// Finds the paths in the arguments of a macro, which `syn` does not parse.
    fn add_tokens(&mut self, mut cursor: Cursor<'_>) {
        let (mut path, mut before) = (Path::new(), String::new());
        while let Some((token, next)) = cursor.token_tree() {
            if let Some((inside, ..)) = cursor.any_group() {
                self.add_tokens(inside);
            }
            if cursor.ident().is_some() && !before.ends_with('.') {
                path = join(if before.ends_with("::") { &path } else { &[] }, &token);
                self.mentions.insert(path.clone());
            }
            before += &token.to_string();
            cursor = next;
        }
    }
}

impl Visit<'_> for Module {
    fn visit_item(&mut self, item: &Item) {
        macro_rules! declare {
            ($($kind:ident)*) => {
                match item {
                    $(Item::$kind(i) if is_test(&i.attrs) => return,
                    Item::$kind(i) => self.declare(&i.ident, &i.vis),)*
                    Item::Fn(i) if !is_test(&i.attrs) => self.declare(&i.sig.ident, &i.vis),
                    Item::Use(i) if i.leading_colon.is_some() => return,
                    Item::Use(i) if !is_test(&i.attrs) => self.add_use(&i.tree, &[], &i.vis),
                    Item::Impl(i) if !is_test(&i.attrs) => {}
                    Item::Macro(i) if !is_test(&i.attrs) => {}
                    _ => return,
                }
            };
        }
        declare!(Const Enum Mod Static Struct Trait Type);
        if !matches!(item, Item::Mod(_)) {
            syn::visit::visit_item(self, item);
        }
    }

    fn visit_impl_item_fn(&mut self, function: &syn::ImplItemFn) {
        if !is_test(&function.attrs) {
            syn::visit::visit_impl_item_fn(self, function);
        }
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        self.add_tokens(syn::buffer::TokenBuffer::new2(call.tokens.clone()).begin());
    }

    fn visit_path(&mut self, path: &syn::Path) {
        if path.leading_colon.is_none() {
            self.mentions.insert(path.segments.iter().map(|s| s.ident.to_string()).collect());
        }
        syn::visit::visit_path(self, path);
    }
}

fn is_test(attributes: &[syn::Attribute]) -> bool {
    let lists = attributes.iter().filter_map(|a| a.meta.require_list().ok());
    let mut conditions = lists.filter(|l| l.path.is_ident("cfg")).map(|l| l.tokens.to_string());
    conditions.any(|condition| condition == "test" || condition.starts_with("all (test ,"))
}

fn join(path: &[String], name: &impl ToString) -> Path {
    [path, &[name.to_string()]].concat()
}

fn read(file: &str) -> Option<String> {
    fs::read_to_string(format!("{WORKSPACE}/{file}")).ok()
}

struct Crate(BTreeMap<Path, Module>);

/// Gives the text of a file by its path below `src`, without `.rs`.
type Sources<'a> = &'a dyn Fn(&str) -> Option<String>;

impl Crate {
    fn parse(root: &str, sources: Sources<'_>) -> Option<Self> {
        let mut parsed = Self(BTreeMap::new());
        parsed.add(&[], &[], &syn::parse_file(&sources(root)?).expect(root).items, sources);
        Some(parsed)
    }

    fn add(&mut self, path: &[String], file: &[String], items: &[Item], sources: Sources<'_>) {
        self.0.entry(path.into()).or_default().file = file.into();
        for item in items {
            self.0.get_mut(path).unwrap().visit_item(item);
            let Item::Mod(child) = item else { continue };
            let path = join(path, &child.ident);
            match &child.content {
                _ if is_test(&child.attrs) => {}
                Some((_, items)) => self.add(&path, file, items, sources),
                None => {
                    let name = path.join("/");
                    let text = sources(&name).or_else(|| sources(&format!("{name}/mod")));
                    let items = syn::parse_file(&text.expect(&name)).expect(&name).items;
                    self.add(&path, &path, &items, sources);
                }
            }
        }
    }

    /// Where the item that `from` calls `path` is defined, and whether the path is public outside the
    /// top-level module of `from`. `None` for a local variable and for an item of another crate.
    fn resolve(&self, from: &[String], path: &[String], hops: u8) -> Option<(Path, bool)> {
        let (mut at, mut public, hops) = (from.to_vec(), true, hops.checked_sub(1)?);
        for (index, name) in path.iter().enumerate() {
            let Some(module) = self.0.get(&at) else { break };
            public &= at.first() == from.first() || module.names.get(name) != Some(&false);
            let by_glob = |(_, glob): &(String, Path)| {
                let source = self.resolve(&at, glob, hops / 2)?.0;
                self.0.get(&source).and(self.resolve(&source, &join(&[], name), hops / 2))
            };
            let child = join(&at, name);
            at = match (name.as_str(), module.aliases.iter().find(|(alias, _)| alias == name)) {
                ("crate", _) => Path::new(),
                ("self", _) => at,
                ("super", _) => at.split_last()?.1.into(),
                _ if index + 1 < path.len() && self.0.contains_key(&child) => child,
                (_, Some((_, target))) => self.resolve(&at, target, hops)?.0,
                _ if module.names.contains_key(name) => child,
                _ => match module.aliases.iter().filter(|a| a.0 == "*").find_map(by_glob) {
                    Some((found, _)) => found,
                    // A macro has declared the item.
                    None => (index > 0).then_some(child)?,
                },
            };
        }
        Some((at, public))
    }

    /// Each import: the importing file, the item, and whether its path is public.
    fn imports(&self) -> impl Iterator<Item = (&Path, Path, bool)> {
        self.0.iter().flat_map(move |(from, module)| {
            let found = module.mentions.iter().filter_map(|path| self.resolve(from, path, 16));
            let items = found.filter(|(item, _)| !self.0.contains_key(item));
            items.map(|(item, public)| (&module.file, item, public))
        })
    }

    fn forbidden_imports(&self) -> BTreeSet<String> {
        let is_in =
            |path: &Path, module| (path.join("::") + "::").starts_with(&format!("{module}::"));
        let rows = |path| MAY_IMPORT.iter().filter(move |row| is_in(path, row.0));
        let unknown = self.0.keys().filter(|path| path.len() == 1 && rows(path).count() == 0);
        let mut found: BTreeSet<_> =
            unknown.map(|path| format!("{} has no row", path[0])).collect();
        for (from, item, public) in self.imports() {
            let depth = if is_in(from, "backend") { 2 } else { 1 };
            let own = item.starts_with(&from[..depth.min(from.len())]) || is_in(&item, "system");
            let listed = rows(from).flat_map(|row| row.1).any(|module| is_in(&item, module));
            if !(own || listed && (public || !is_in(from, "conformance"))) {
                found.insert(format!("{} may not import {}", from.join("::"), item.join("::")));
            }
        }
        found
    }

    /// The circles between files and between sibling folders, each as the imports that make it.
    fn circles(&self) -> BTreeSet<String> {
        let (mut files, mut folders) = (Graph::new(), Graph::new());
        for (from, item, _) in self.imports() {
            let (name, module) = item.split_last().unwrap();
            let to = &self.0[module].file;
            let import = format!("\n  crate::{} -> {}::{name}", from.join("::"), to.join("::"));
            if let Some(fork) = from.iter().zip(to).position(|(a, b)| a != b) {
                folders.insert((&from[..=fork], &to[..=fork], import.clone()));
            }
            if from != to {
                files.insert((from, to, import));
            }
        }
        circles(&files).chain(circles(&folders)).collect()
    }
}

/// Edges: from, to, and the import as it is printed.
type Graph<'a> = BTreeSet<(&'a [String], &'a [String], String)>;

fn circles(graph: &Graph<'_>) -> impl Iterator<Item = String> {
    let mut targets = BTreeMap::<_, BTreeSet<&&[String]>>::new();
    graph.iter().for_each(|(from, to, _)| targets.entry(from).or_default().extend([to]));
    // The members of one circle all reach the same modules.
    let mut found = BTreeMap::new();
    for (from, to, import) in graph {
        let (mut reached, mut open) = (BTreeSet::new(), vec![to]);
        while let Some(next) = open.pop() {
            open.extend(targets.get(next).into_iter().flatten().filter(|to| reached.insert(**to)));
        }
        if reached.contains(from) {
            found.entry(reached).or_insert_with(|| "circle:".to_owned()).push_str(import);
        }
    }
    found.into_values()
}

fn assert_none(found: impl IntoIterator<Item = String>) {
    let text: String = found.into_iter().map(|line| line + "\n").collect();
    assert!(text.is_empty(), "\n{text}");
}

#[test]
fn the_library_imports_only_what_the_table_allows() {
    let library = Crate::parse("lib", &|file| read(&format!("crates/cerrojo/src/{file}.rs")));
    assert_none(library.unwrap().forbidden_imports());
}

#[test]
fn no_crate_has_an_import_circle() {
    let crates = fs::read_dir(format!("{WORKSPACE}/crates")).unwrap();
    let crates = crates.map(|entry| format!("crates/{}", entry.unwrap().file_name().display()));
    assert_none(crates.chain(["xtask".into()]).flat_map(|folder| {
        let sources = |file: &str| read(&format!("{folder}/src/{file}.rs"));
        let roots = ["lib", "main"].map(|root| Crate::parse(root, &sources)).into_iter().flatten();
        roots.flat_map(|root| root.circles()).map(move |circle| format!("{folder}: {circle}"))
    }));
}

#[test]
fn dependencies_stay_in_their_crates() {
    let dependencies = |folder: &str, heading: &str| -> BTreeSet<String> {
        let manifest = read(&format!("{folder}/Cargo.toml")).unwrap();
        let tables = manifest.split("\n[").filter(|table| table.starts_with(heading));
        let tables = tables.filter_map(|table| table.split_once("dependencies]\n"));
        let lines =
            tables.flat_map(|table| table.1.lines()).filter(|l| l.starts_with(char::is_alphabetic));
        lines.filter_map(|line| Some(line.split_once([' ', '.'])?.0.into())).collect()
    };
    let is_ours = |name: &String| name.starts_with("cerrojo");
    assert_none(dependencies("crates/cerrojo-testbed", "").into_iter().filter(is_ours));
    let drivers = ["redis", "rusqlite", "sqlx", "tokio-postgres", "tonic", "zookeeper-client"];
    // Its tests may use a driver: the pinned program of a release passes clients to the library.
    assert_none(
        &dependencies("crates/cerrojo-cli", "dependencies") & &drivers.map(String::from).into(),
    );
}

/// Unit tests may name a system, since some of them apply only to one.
#[test]
fn only_the_module_system_knows_the_system_and_has_unsafe_code() {
    let marks = [
        "unsafe_code",
        "target_os",
        "target_family",
        "cerrojo_posix",
        "(unix",
        "unix)",
        "(windows",
        "windows)",
    ];
    let interfaces =
        ["os::unix", "os::fd", "os::windows", "libc::", "nix::", "rustix::", "windows_sys::"];
    let mut paths =
        vec![PathBuf::from(WORKSPACE).join("crates"), PathBuf::from(WORKSPACE).join("xtask/src")];
    let (mut found, mut checked) = (Vec::new(), 0);
    while let Some(path) = paths.pop() {
        let name = path.strip_prefix(WORKSPACE).unwrap().display().to_string();
        if path.file_stem().is_some_and(|name| name == "system" || name == "target") {
            continue;
        }
        if let Ok(folder) = fs::read_dir(&path) {
            paths.extend(folder.map(|entry| entry.unwrap().path()));
        } else if name.ends_with(".rs") {
            let text = fs::read_to_string(&path).unwrap();
            let portable = ["cerrojo", "cerrojo-cli", "cerrojo-server"];
            let is_portable =
                portable.iter().any(|of| name.starts_with(&format!("crates/{of}/src/")));
            let code = text.split("mod tests {").next().unwrap().replace("all(test, unix)", "test");
            let is_there = |mark: &&&str| {
                if is_portable {
                    code.contains(**mark)
                } else {
                    **mark == marks[0] && text.contains(**mark)
                }
            };
            found.extend(
                marks
                    .iter()
                    .chain(&interfaces)
                    .filter(is_there)
                    .map(|mark| format!("{name} has `{mark}`")),
            );
            checked += usize::from(is_portable);
        }
    }
    assert!(checked > 100, "only {checked} files were read");
    assert_none(found);
}

/// All literals of Rust code, including those in the arguments of macros.
fn literals(mut cursor: Cursor<'_>) -> String {
    let mut found = String::new();
    while let Some((token, next)) = cursor.token_tree() {
        if let Some((inside, ..)) = cursor.any_group() {
            found += &literals(inside);
        } else if cursor.literal().is_some() {
            found += &token.to_string();
        }
        cursor = next;
    }
    found
}

/// No lint reads SQL, so this test reads the store's SQL files and the strings of its Rust files.
#[test]
fn the_local_store_asks_sqlite_for_no_time_and_no_randomness() {
    let mut paths = vec![PathBuf::from(WORKSPACE).join("crates/cerrojo/src/backend/local")];
    let mut all = String::new();
    while let Some(path) = paths.pop() {
        if let Ok(folder) = fs::read_dir(&path) {
            paths.extend(folder.map(|entry| entry.unwrap().path()));
            continue;
        }
        let mut text = fs::read_to_string(&path).unwrap();
        if path.extension().is_some_and(|extension| extension == "rs") {
            text = literals(syn::buffer::TokenBuffer::new2(text.parse().unwrap()).begin());
        }
        let calls = ["current_time", "time(", "julianday(", "unixepoch(", "random(", "randomblob("];
        let found = calls.iter().find(|call| text.to_lowercase().contains(**call));
        assert_eq!(found, None, "{}", path.display());
        all += &text;
    }
    assert!(
        all.contains("CREATE TABLE lease") && all.contains("DELETE FROM lease"),
        "SQL was missed"
    );
}

#[test]
fn the_check_finds_forbidden_imports_and_circles() {
    let files = BTreeMap::from([
        ("lib", "mod backend; mod conformance; mod locks; mod values; pub use locks::Guard;"),
        ("backend", "mod redis; mod redlock; pub use redis::*;"),
        ("backend/redis", "pub struct Redis;"),
        ("backend/redlock", "pub struct Redlock;"),
        ("conformance", "use crate::Guard;"),
        ("locks", "mod guard; pub use guard::Guard; struct Locker(Guard);"),
        ("locks/guard", "pub struct Guard(crate::values::Name);"),
        ("values", "mod ttl; pub struct Name;"),
        ("values/ttl", ""),
    ]);
    // A file, the code that is added to it, forbidden imports, and whether there is a circle.
    for (file, code, forbidden, circle) in [
        ("values", "use crate::{Guard as G};", 1, true),
        ("values", "use crate::*; fn f() { Guard::new() }", 1, true),
        ("values", "mod inner { fn f() { vec![super::super::Guard]; } }", 1, true),
        ("values", "#[cfg(test)] mod tests { use crate::Guard; }", 0, false),
        ("values", "#[cfg(all(test, unix))] use crate::Guard;", 0, false),
        ("values/ttl", "use crate::locks::{self}; fn f(_: locks::Locker) {}", 1, true),
        ("locks/guard", "use super::Locker;", 0, true),
        ("locks", "use crate::backend::Redis;", 1, false),
        ("backend/redlock", "use super::Redis;", 0, false),
        ("backend/redis", "use super::redlock::Redlock;", 1, false),
        ("conformance", "use crate::locks::Guard as G;", 1, false),
        ("lib", "mod helpers {}", 1, false),
    ] {
        let sources =
            |name: &str| Some(files[name].to_owned() + if name == file { code } else { "" });
        let parsed = Crate::parse("lib", &sources).unwrap();
        let found = (parsed.forbidden_imports().len(), !parsed.circles().is_empty());
        assert_eq!(found, (forbidden, circle), "{file}: {code}");
    }
}
