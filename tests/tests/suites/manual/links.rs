//! Relative links and their anchors resolve, and the index lists every page. External links are not fetched.

use tests::process::top;

use super::assert_none;
use super::page::Page;

/// The path, relative to the repository, that `link` on the page `from` refers to. `None` if it leaves the repository.
fn resolve(from: &str, link: &str) -> Option<String> {
    let path = link.split('#').next().unwrap();
    if path.is_empty() {
        return Some(from.to_owned());
    }
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            name => parts.push(name),
        }
    }
    (!path.starts_with('/')).then(|| parts.join("/"))
}

fn check(from: &str, link: &str, pages: &[Page]) -> Result<(), &'static str> {
    let path = resolve(from, link).ok_or("leaves the repository")?;
    let page = pages.iter().find(|page| page.path == path);
    if page.is_none() && !top().join(&path).exists() {
        return Err("no such file");
    }
    match link.split_once('#') {
        Some((_, anchor)) if !page.is_some_and(|page| page.anchors.iter().any(|known| known == anchor)) => {
            Err("no such heading")
        }
        _ => Ok(()),
    }
}

fn broken(pages: &[Page]) -> Vec<String> {
    let mut problems = Vec::new();
    for page in pages {
        for (line, link) in page.links.iter().filter(|(_, link)| !link.contains("://") && !link.starts_with("mailto:"))
        {
            if let Err(problem) = check(&page.path, link, pages) {
                problems.push(format!("{}:{line}: {link}: {problem}", page.path));
            }
        }
    }
    problems
}

#[test]
fn every_link_resolves() {
    assert_none(&broken(&Page::all()));
}

#[test]
fn the_index_lists_every_page() {
    let index = Page::read("docs/README.md");
    let listed: Vec<String> = index.links.iter().filter_map(|(_, link)| resolve(&index.path, link)).collect();
    let pages = Page::all().into_iter().map(|page| page.path);
    let missing = pages.filter(|path| path.starts_with("docs/") && *path != index.path && !listed.contains(path));
    assert_none(&missing.map(|path| format!("docs/README.md does not link to {path}")).collect::<Vec<_>>());
}

#[test]
fn broken_links_are_found() {
    let good = "[a](#top) [b](../b.md#other-page) [c](../../Cargo.toml) [d](https://example.com/#x) `[e](code.md)`";
    let bad = "[f](#gone) [g](../b.md#top) [h](gone.md) [i](../../../README.md) [j](/README.md)";
    let pages =
        [Page::parse("docs/x/a.md", &format!("# Top\n{good}\n{bad}")), Page::parse("docs/b.md", "# Other page")];
    let expected = [
        "docs/x/a.md:3: #gone: no such heading",
        "docs/x/a.md:3: ../b.md#top: no such heading",
        "docs/x/a.md:3: gone.md: no such file",
        "docs/x/a.md:3: ../../../README.md: leaves the repository",
        "docs/x/a.md:3: /README.md: leaves the repository",
    ];
    assert_eq!(broken(&pages), expected);
}
