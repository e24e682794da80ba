//! A Markdown file of the repository, reduced to what the checks need.

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};
use tests::process::top;
use walkdir::{DirEntry, WalkDir};

#[derive(Default)]
pub struct Page {
    /// Relative to the repository.
    pub path: String,
    pub blocks: Vec<Block>,
    /// Inline code, with its line.
    pub spans: Vec<(usize, String)>,
    /// Targets of links and images, with their line.
    pub links: Vec<(usize, String)>,
    pub anchors: Vec<String>,
}

/// A code block.
pub struct Block {
    pub line: usize,
    /// Empty if the block names none.
    pub language: String,
    /// The anchor of the heading above it.
    pub section: String,
    pub text: String,
}

impl Page {
    /// Every Markdown file. Walks the directories, because a source archive has no git metadata.
    pub fn all() -> Vec<Page> {
        let is_source = |entry: &DirEntry| {
            let name = entry.file_name().to_string_lossy();
            let is_hidden = name.starts_with('.') && name != ".github";
            entry.depth() == 0 || !(is_hidden || name == "target" || name == "node_modules")
        };
        let files = WalkDir::new(top()).sort_by_file_name().into_iter().filter_entry(is_source).map(Result::unwrap);
        let paths = files.map(|entry| entry.path().strip_prefix(top()).unwrap().display().to_string());
        let pages: Vec<Page> = paths.filter(|path| path.ends_with(".md")).map(|path| Page::read(&path)).collect();
        assert!(pages.len() > 10, "found only {} Markdown files", pages.len());
        pages
    }

    pub fn read(path: &str) -> Page {
        Page::parse(path, &std::fs::read_to_string(top().join(path)).unwrap_or_else(|error| panic!("{path}: {error}")))
    }

    pub fn parse(path: &str, markdown: &str) -> Page {
        let mut page = Page { path: path.to_owned(), ..Page::default() };
        // The text of the current heading or code block.
        let mut text = String::new();
        for (event, range) in Parser::new_ext(markdown, Options::ENABLE_TABLES).into_offset_iter() {
            let line = || markdown[..range.start].matches('\n').count() + 1;
            match event {
                Event::Start(Tag::Heading { .. }) => text.clear(),
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&text),
                Event::Start(Tag::CodeBlock(kind)) => {
                    let language = match kind {
                        CodeBlockKind::Fenced(language) => language.to_string(),
                        CodeBlockKind::Indented => String::new(),
                    };
                    let section = page.anchors.last().cloned().unwrap_or_default();
                    page.blocks.push(Block { line: line(), language, section, text: String::new() });
                    text.clear();
                }
                Event::End(TagEnd::CodeBlock) => page.blocks.last_mut().unwrap().text = std::mem::take(&mut text),
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push((line(), dest_url.to_string()));
                }
                Event::Code(code) => {
                    text.push_str(&code);
                    page.spans.push((line(), code.to_string()));
                }
                Event::Text(part) => text.push_str(&part),
                _ => {}
            }
        }
        page
    }

    /// The `sh` blocks.
    pub fn scripts(&self) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(|block| block.language == "sh")
    }

    /// Whether a line of an `sh` block starts with this text.
    pub fn runs(&self, command: &str) -> bool {
        self.scripts().flat_map(|block| block.text.lines()).any(|line| line.starts_with(command))
    }

    /// Whether the page starts a cluster before it runs a Job. Otherwise it begins on the reader's own cluster.
    pub fn starts_cluster(&self) -> bool {
        let lines = self.scripts().flat_map(|block| block.text.lines());
        lines.take_while(|line| !line.starts_with("raftsman job run")).any(|line| line.starts_with("raftsman dev"))
    }

    /// Names a heading as GitHub does.
    fn add_anchor(&mut self, heading: &str) {
        let mut slug = heading.to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while self.anchors.contains(&anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
        self.anchors.push(anchor);
    }
}

#[test]
fn headings_get_the_anchors_of_github() {
    let page = Page::parse("a.md", "# `job run`: CPU & memory\n\n## Limits\n\n```sh\n# comment\n```\n\n## Limits\n");
    assert_eq!(page.anchors, ["job-run-cpu--memory", "limits", "limits-1"]);
    assert_eq!((page.blocks[0].line, page.blocks[0].section.as_str()), (5, "limits"));
}
