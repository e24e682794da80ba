"""Parses and renders Markdown as GitHub does. MkDocs' own dialect differs in lists, indented code, tables and anchors."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import pygments
from markdown_it import MarkdownIt
from markdown_it.token import Token
from pygments.formatters import HtmlFormatter
from pygments.lexers import get_lexer_by_name
from pygments.util import ClassNotFound

# The generated CLI reference uses `shell` for tables as well as for commands.
UNHIGHLIGHTED = {"", "text", "shell"}
LINK_ATTRIBUTES = {"link_open": "href", "image": "src"}


def highlight(code: str, language: str, _attributes: str) -> str:
    """Returns HTML, or nothing if the code should stay plain."""
    if language in UNHIGHLIGHTED:
        return ""
    try:
        return str(pygments.highlight(code, get_lexer_by_name(language), HtmlFormatter(nowrap=True)))
    except ClassNotFound:
        return ""


MARKDOWN = MarkdownIt("commonmark", {"highlight": highlight}).enable(["table", "strikethrough"])


def plain_text(inline: Token) -> str:
    parts = []
    for child in inline.children or []:
        if child.type in ("text", "code_inline"):
            parts.append(child.content)
        elif child.type in ("softbreak", "hardbreak"):
            parts.append(" ")
    return "".join(parts)


@dataclass
class Section:
    """A heading, and the text up to the next one. A block is a paragraph, a list item or a table row."""

    level: int
    heading: str
    anchor: str
    blocks: list[str] = field(default_factory=list)
    code: list[str] = field(default_factory=list)
    # The first cells of its tables.
    keys: list[str] = field(default_factory=list)


class Document:
    def __init__(self, markdown: str) -> None:
        self._tokens = MARKDOWN.parse(markdown)
        self.sections: list[Section] = []
        # Text above the first heading is not searched.
        section = Section(0, "", "")
        cells: list[str] = []
        for previous, token in zip([Token("", "", 0), *self._tokens], self._tokens):
            if previous.type == "heading_open":
                section = Section(int(previous.tag[1]), plain_text(token), self._new_anchor(plain_text(token)))
                previous.attrSet("id", section.anchor)
                self.sections.append(section)
            elif previous.type in ("td_open", "th_open"):
                cells.append(plain_text(token))
            elif token.type == "tr_close":
                section.keys.append(cells[0])
                section.blocks.append(" · ".join(filter(None, cells)))
                cells = []
            elif token.type == "inline":
                section.blocks.append(plain_text(token))
            elif token.type in ("fence", "code_block"):
                section.code.append(" ".join(token.content.split()))

    def _new_anchor(self, heading: str) -> str:
        slug = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
        anchor = slug
        repeats = 0
        while self.has_anchor(anchor):
            repeats += 1
            anchor = f"{slug}-{repeats}"
        return anchor

    def _link_attributes(self) -> Iterator[tuple[Token, str]]:
        for token in self._tokens:
            for child in token.children or []:
                if attribute := LINK_ATTRIBUTES.get(child.type):
                    yield child, attribute

    def has_anchor(self, anchor: str) -> bool:
        return any(section.anchor == anchor for section in self.sections)

    def links(self) -> list[str]:
        return [str(token.attrs[attribute]) for token, attribute in self._link_attributes()]

    def rewrite_links(self, rewrite: Callable[[str], str]) -> None:
        for token, attribute in self._link_attributes():
            token.attrSet(attribute, rewrite(str(token.attrs[attribute])))

    def html(self) -> str:
        return str(MARKDOWN.renderer.render(self._tokens, MARKDOWN.options, {}))
