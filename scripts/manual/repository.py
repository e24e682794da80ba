"""Maps the repository's files to pages. Whatever the manual links to becomes a page, so the site needs no repository URL.

    docs/guides/logs.md    guides/logs.html
    CHANGELOG.md           repository/CHANGELOG.html
    deploy/alerts.yml      repository/deploy/alerts.yml.html, which shows the file
    deploy/examples        repository/deploy/examples.html, which lists the directory
"""

import posixpath
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

from document import Document

ROOT = Path(__file__).resolve().parents[2]
INDEX = "docs/README.md"
IMAGES = (".png", ".svg", ".jpg", ".gif")


@dataclass(frozen=True)
class Target:
    """Where a link leads. Every path here is relative to the repository."""

    path: str
    anchor: str

    def exists(self) -> bool:
        return not self.path.startswith(("..", "/")) and (ROOT / self.path).exists()


def resolve(page: str, link: str) -> Target | None:
    """Returns None for a link to another site."""
    url = urlsplit(link)
    if url.scheme or url.netloc:
        return None
    path = posixpath.normpath(posixpath.join(posixpath.dirname(page), unquote(url.path))) if url.path else page
    return Target(path, unquote(url.fragment))


def source_uri(path: str) -> str:
    """The name by which MkDocs knows the page or image."""
    if not path.endswith((".md", *IMAGES)):
        return f"repository/{path}.md"
    return path.removeprefix("docs/") if path.startswith("docs/") else f"repository/{path}"


def markdown_of(path: str) -> str:
    file = ROOT / path
    if file.is_dir():
        names = sorted(child.name for child in file.iterdir() if not child.name.startswith((".", "__pycache__")))
        return f"# `{path}/`\n\n" + "".join(f"- [`{name}`]({quote(f'{file.name}/{name}')})\n" for name in names)
    text = file.read_text(encoding="utf-8", errors="replace")
    if path.endswith(".md"):
        return text
    fence = "`" * 10
    return f"# `{path}`\n\n{fence}\n{text.rstrip()}\n{fence}\n"


def read_documents() -> dict[str, Document]:
    """Parses the pages in docs/, and everything that their links reach."""
    documents: dict[str, Document] = {}
    pending = sorted(file.relative_to(ROOT).as_posix() for file in (ROOT / "docs").rglob("*.md"))
    while pending:
        path = pending.pop()
        if path in documents or path.endswith(IMAGES):
            continue
        documents[path] = Document(markdown_of(path))
        targets = (resolve(path, link) for link in documents[path].links())
        pending += [target.path for target in targets if target and target.exists()]
    return documents
