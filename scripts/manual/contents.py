"""Reads docs/README.md: its headings are the groups of the navigation, and the rows of its tables the pages."""

import posixpath
import re
from dataclasses import dataclass

from repository import INDEX, ROOT, source_uri

HEADING = re.compile(r"(#{2,3}) (.+)")
ROW = re.compile(r"\| \[(.+?)\]\((.+?)\) \| (.+) \|")

Navigation = list[dict[str, "str | Navigation"]]


@dataclass(frozen=True)
class Entry:
    groups: tuple[str, ...]
    title: str
    path: str
    description: str


def read_entries() -> list[Entry]:
    entries = []
    groups: tuple[str, ...] = ()
    for line in (ROOT / INDEX).read_text(encoding="utf-8").splitlines():
        if heading := HEADING.fullmatch(line):
            depth = len(heading[1]) - 2
            groups = (*groups[:depth], heading[2])
        elif row := ROW.fullmatch(line):
            title, link, description = row.groups()
            entries.append(Entry(groups, title, posixpath.normpath(f"docs/{link}"), description.replace("`", "")))
    return entries


def navigation(entries: list[Entry]) -> Navigation:
    """The value of `nav` in MkDocs' configuration."""
    top: Navigation = [{"Contents": source_uri(INDEX)}]
    children: dict[tuple[str, ...], Navigation] = {(): top}
    for entry in entries:
        for depth, name in enumerate(entry.groups):
            group = entry.groups[: depth + 1]
            if group not in children:
                children[group] = []
                children[group[:-1]].append({name: children[group]})
        children[entry.groups].append({entry.title: source_uri(entry.path)})
    return top
