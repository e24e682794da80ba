//! The import graph of a crate: which files name which others, outside comments, literals and `#[cfg(test)]` items.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::Source;

/// A file's module path from the crate root, such as `["runtime", "process"]`; empty for `lib.rs` and `main.rs`.
pub type Module = Vec<String>;

/// Every file of a crate that is compiled without `cfg(test)`, and the files that it imports.
pub struct Graph(BTreeMap<Module, BTreeSet<Module>>);

impl Graph {
    /// Follows the `mod` declarations from the crate root. `files` maps paths below `src/` to their text.
    pub fn new(files: &BTreeMap<String, String>) -> Graph {
        let mut paths = BTreeMap::<Module, Vec<Path>>::new();
        let mut next = vec![Module::new()];
        while let Some(module) = next.pop() {
            let stem = module.join("/");
            let names = match stem.as_str() {
                "" => ["lib.rs".to_owned(), "main.rs".to_owned()],
                stem => [format!("{stem}.rs"), format!("{stem}/mod.rs")],
            };
            let text = names.iter().find_map(|name| files.get(name));
            let source = Source::new(text.unwrap_or_else(|| panic!("found neither of {names:?}")));
            let file = File::parse(&module, &without_tests(&tokens(source.code())));
            next.extend(file.children);
            paths.insert(module, file.paths);
        }
        let files: BTreeSet<&Module> = paths.keys().collect();
        let imports = |(from, paths): (&Module, &Vec<Path>)| {
            (from.clone(), paths.iter().filter_map(|path| path.resolve(&files)).filter(|to| to != from).collect())
        };
        Graph(paths.iter().map(imports).collect())
    }

    pub fn modules(&self) -> impl Iterator<Item = &Module> {
        self.0.keys()
    }

    /// Pairs of the importing and the imported file.
    pub fn imports(&self) -> impl Iterator<Item = (&Module, &Module)> {
        self.0.iter().flat_map(|(from, imported)| imported.iter().map(move |to| (from, to)))
    }

    /// The imports that are part of a cycle.
    pub fn cyclic(&self) -> Vec<String> {
        self.imports().filter(|(from, to)| self.reaches(to, from)).map(|(from, to)| shown(from, to)).collect()
    }

    fn reaches(&self, from: &Module, to: &Module) -> bool {
        let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
        while let Some(module) = next.pop() {
            next.extend(self.0[module].iter().filter(|imported| seen.insert(*imported)));
        }
        seen.contains(to)
    }
}

pub fn shown(from: &Module, to: &Module) -> String {
    let name = |module: &Module| if module.is_empty() { "lib".to_owned() } else { module.join("::") };
    format!("{} -> {}", name(from), name(to))
}

/// A path in the code, and the module, inline or not, in which it is written.
struct Path {
    scope: Module,
    segments: Vec<String>,
}

impl Path {
    /// The file of this crate that the path leads into.
    fn resolve(&self, files: &BTreeSet<&Module>) -> Option<Module> {
        let mut target = self.scope.clone();
        for segment in &self.segments {
            match segment.as_str() {
                "crate" => target.clear(),
                "super" => drop(target.pop()),
                "self" => {}
                _ => target.push(segment.clone()),
            }
        }
        while !files.contains(&target) {
            target.pop()?;
        }
        Some(target)
    }
}

#[derive(Default)]
struct File {
    /// The modules that it declares with `mod name;`.
    children: Vec<Module>,
    /// With the braces of `use` declarations expanded.
    paths: Vec<Path>,
}

/// What an open brace began.
enum Brace {
    /// The group in `use prefix::{..}`.
    Group(Vec<String>),
    InlineModule,
    Other,
}

impl File {
    fn parse(module: &Module, tokens: &[&str]) -> File {
        let (mut file, mut scope) = (File::default(), module.clone());
        let (mut braces, mut path) = (Vec::new(), Vec::<String>::new());
        for (at, &token) in tokens.iter().enumerate() {
            let before = &tokens[..at];
            if token == "::" {
                continue;
            } else if before.ends_with(&["::"]) {
                match token {
                    "{" => braces.push(Brace::Group(std::mem::take(&mut path))),
                    _ => path.push(token.to_owned()),
                }
                continue;
            }
            let segments = std::mem::take(&mut path);
            if segments.len() > 1 {
                file.paths.push(Path { scope: scope.clone(), segments });
            }
            match (before, token) {
                ([.., "mod", name], ";") => file.children.push([&scope[..], &[(*name).to_owned()]].concat()),
                ([.., "mod", name], "{") => {
                    scope.push((*name).to_owned());
                    braces.push(Brace::InlineModule);
                }
                (_, "{") => braces.push(Brace::Other),
                (_, "}") => {
                    if let Some(Brace::InlineModule) = braces.pop() {
                        scope.pop();
                    }
                }
                // A visibility is not an import.
                ([.., "pub", "(", "in"], _) => path.push(String::new()),
                _ => match (braces.last(), before) {
                    (Some(Brace::Group(prefix)), [.., "{" | ","]) => path = [&prefix[..], &[token.to_owned()]].concat(),
                    _ => path.push(token.to_owned()),
                },
            }
        }
        file
    }
}

fn tokens(code: &str) -> Vec<&str> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let (mut rest, mut found) = (code.trim_start(), Vec::new());
    while let Some(first) = rest.chars().next() {
        let length = match rest.find(|c| !is_word(c)).unwrap_or(rest.len()) {
            0 if rest.starts_with("::") => 2,
            0 => first.len_utf8(),
            word => word,
        };
        found.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    found
}

fn without_tests<'a>(mut tokens: &[&'a str]) -> Vec<&'a str> {
    let mut kept = Vec::new();
    while let [first, rest @ ..] = tokens {
        tokens = match tokens.strip_prefix(&["#", "[", "cfg", "(", "test", ")", "]"]) {
            Some(item) => &item[item_length(item)..],
            None => {
                kept.push(*first);
                rest
            }
        };
    }
    kept
}

/// How many tokens belong to the first item, statement or field.
fn item_length(tokens: &[&str]) -> usize {
    // A comma ends a field, but not the generics of an item.
    let (mut depth, mut is_item) = (0_u32, false);
    for (at, &token) in tokens.iter().enumerate() {
        match (token, depth) {
            ("fn" | "impl" | "struct" | "enum" | "trait" | "type" | "const" | "static" | "let", 0) => is_item = true,
            ("(" | "[" | "{", _) => depth += 1,
            (")" | "]" | "}", 0) => return at,
            (";", 0) | ("}", 1) => return at + 1,
            (",", 0) if !is_item => return at + 1,
            (")" | "]" | "}", _) => depth -= 1,
            _ => {}
        }
    }
    tokens.len()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub fn graph(files: &[(&str, &str)]) -> Graph {
        Graph::new(&files.iter().map(|(file, text)| ((*file).to_owned(), (*text).to_owned())).collect())
    }

    /// What `a/b.rs` imports if it contains `code`.
    fn imported(code: &str) -> String {
        let graph = graph(&[
            ("lib.rs", "mod a; pub mod c; mod d; pub use c::C; #[cfg(test)] mod fixtures;"),
            ("a/mod.rs", "mod b; mod sibling;"),
            ("a/b.rs", &format!("mod child; {code}")),
            ("a/b/child.rs", ""),
            ("a/sibling.rs", ""),
            ("c.rs", ""),
            ("d.rs", ""),
        ]);
        let own = graph.imports().filter(|(from, _)| from.join("::") == "a::b");
        own.map(|(from, to)| shown(from, to).replace("a::b -> ", "")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn every_form_of_import_is_found() {
        for (code, expected) in [
            ("use crate::c::C;", "c"),
            ("use crate::{c::{self, C as D}, d as e,};", "c d"),
            ("use {std::io, crate::{c, d::*}};", "c d"),
            ("use crate::C;", "lib"),
            ("use crate::{C, d};", "lib d"),
            ("use super::*;", "a"),
            ("use super::{sibling::S, super::c};", "a::sibling c"),
            ("pub use self::child::X;", "a::b::child"),
            ("fn f() { child::g() }", "a::b::child"),
            ("fn f() -> Vec::<crate::c::C> { <crate::d::D as T>::g() }", "c d"),
            ("fn f() { assert!(matches!(x, crate::c::C { .. })); }", "c"),
            ("macro_rules! m { () => { $crate::d::g() }; }", "d"),
            ("mod inline { use super::X; fn f() { super::super::sibling::g() } } use super::Y;", "a a::sibling"),
        ] {
            assert_eq!(imported(code), expected, "{code}");
        }
    }

    #[test]
    fn comments_literals_visibilities_and_test_code_are_not_imports() {
        for code in [
            "// crate::c\n/// [`crate::c::C`]\n/* crate::c */ const S: &str = \"crate::c\";",
            "use std::{c, io::d}; pub(in crate::a) fn f() {} pub(super) fn g() {}",
            "#[cfg(test)] mod tests { use crate::c::C; }",
            "#[cfg(test)] #[path = \"b_tests.rs\"] mod tests;",
            "#[cfg(test)] use crate::{c, fixtures};",
            "#[cfg(test)] impl<A, B> X<A, B> { fn f() { crate::c::g() } }",
            "struct S { #[cfg(test)] c: crate::c::C, #[cfg(test)] e: crate::c::C }",
        ] {
            assert_eq!(imported(&format!("{code} use crate::d;")), "d", "{code}");
        }
    }

    #[test]
    fn a_cycle_is_found() {
        let cycle = |last| {
            let a = [("a/mod.rs", "mod b; pub use b::B;"), ("a/b.rs", "use crate::c;")];
            graph(&[("lib.rs", "mod a; mod c;"), a[0], a[1], ("c.rs", last)]).cyclic()
        };
        assert_eq!(cycle("fn f() { super::a::B::new() }"), ["a -> a::b", "a::b -> c", "c -> a"]);
        assert!(cycle("").is_empty());
    }
}
