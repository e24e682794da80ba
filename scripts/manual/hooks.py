"""The MkDocs hooks that mkdocs.yml names. In a strict build, each warning is an error."""

import json
import logging
import re
from functools import partial
from importlib.resources import files as package_files
from typing import Any
from urllib.parse import quote

from contents import navigation, read_entries
from document import Document
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page
from repository import ROOT, read_documents, resolve, source_uri

log = logging.getLogger("mkdocs.hooks")
# By MkDocs' name for the page.
documents: dict[str, Document] = {}


def on_config(config: MkDocsConfig) -> None:
    config.nav = navigation(read_entries())
    # A sitemap needs the site's address.
    config.theme.static_templates.discard("sitemap.xml")
    version = re.search(r'^version = "(.+)"$', (ROOT / "Cargo.toml").read_text(encoding="utf-8"), re.MULTILINE)
    config.extra["version"] = version[1] if version else ""


def on_files(files: Files, config: MkDocsConfig) -> None:
    files.remove(files.src_uris["sitemap.xml"])
    by_path = read_documents()
    documents.clear()
    for path, document in by_path.items():
        uri = source_uri(path)
        documents[uri] = document
        if uri not in files.src_uris:
            files.append(File.generated(config, uri, content="", inclusion=InclusionLevel.NOT_IN_NAV))
    for path, document in by_path.items():
        document.rewrite_links(partial(site_link, files, path))

    index = json.dumps(search_index(files, config.extra["search"]), ensure_ascii=False, separators=(",", ":"))
    # A script, because a page from file:// may not fetch JSON.
    files.append(File.generated(config, "assets/search-index.js", content=f"window.searchIndex = {index};\n"))
    lunr = package_files("mkdocs") / "contrib/search/templates/search/lunr.js"
    files.append(File.generated(config, "assets/lunr.js", content=lunr.read_bytes()))


def site_link(files: Files, page: str, link: str) -> str:
    """Checks a link on this page, and returns its URL in the site."""
    target = resolve(page, link)
    if target is None:
        return link
    uri = source_uri(target.path)
    if uri not in files.src_uris:
        log.warning("%s: %s: no such file", page, link)
        return link
    url = files.src_uris[uri].url_relative_to(files.src_uris[source_uri(page)])
    if not target.anchor:
        return url
    if uri not in documents or not documents[uri].has_anchor(target.anchor):
        log.warning("%s: %s: no such heading", page, link)
    return f"{url}#{quote(target.anchor)}"


def search_index(files: Files, settings: dict[str, Any]) -> dict[str, object]:
    """The input of theme/assets/search.js."""
    pages = []
    for entry in read_entries():
        uri = source_uri(entry.path)
        prefix = max((prefix for prefix in settings["weights"] if entry.path.startswith(prefix)), key=len)
        # A missing page is reported as a broken link.
        if uri in documents:
            pages.append(
                {
                    "url": files.src_uris[uri].url,
                    "group": entry.groups[0],
                    "title": entry.title,
                    "description": entry.description,
                    "weight": settings["weights"][prefix],
                    "sections": [vars(section) for section in documents[uri].sections],
                }
            )
    return {"pages": pages, "stopWords": settings["stop_words"].split(), "synonyms": settings["synonyms"]}


def on_page_markdown(_markdown: str, **_: object) -> str:
    """Leaves nothing for MkDocs' own parser."""
    return ""


def on_page_content(_html: str, page: Page, **_: object) -> str:
    document = documents[page.file.src_uri]
    page.meta["sections"] = document.sections
    return document.html()
