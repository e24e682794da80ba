#!/usr/bin/env python3
"""Prints the crates in the client, for Linux and macOS, and the license files that they ship."""

import json
import subprocess
import sys
from pathlib import Path

TARGETS = [f"{cpu}-{system}" for cpu in ("x86_64", "aarch64") for system in ("unknown-linux-gnu", "apple-darwin")]
PREFIXES = ("LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE")


def cargo(words: str, target_flag: str) -> str:
    targets = [f"{target_flag}={target}" for target in TARGETS]
    return subprocess.check_output(["cargo", *words.split(), "--locked", *targets], encoding="utf-8")


def main() -> None:
    tree = cargo("tree -p raftsman --no-default-features --edges normal,no-proc-macro --prefix none", "--target")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    lines = ["The Raftsman client contains these crates, and Rust's standard library (MIT OR Apache-2.0).", ""]
    texts: dict[str, list[str]] = {}
    for crate in json.loads(cargo("metadata --format-version 1", "--filter-platform"))["packages"]:
        name, root = f"{crate['name']} v{crate['version']}", Path(crate["manifest_path"]).parent
        if name not in linked or not crate["source"]:
            continue
        lines.append(f"{name}: {crate['license']}; {crate['repository'] or ', '.join(crate['authors'])}")
        # Bundled C libraries have their licenses in subdirectories.
        for file in sorted(root.rglob("*")):
            if file.name.upper().startswith(PREFIXES) and file.is_file():
                text = file.read_text("utf-8", "replace").strip()
                texts.setdefault(text, []).append(f"{name}, {file.relative_to(root)}")
    for text, owners in texts.items():
        lines += ["", "=" * 80, *owners, "", text]
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    main()
