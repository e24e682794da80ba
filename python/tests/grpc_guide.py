"""The code blocks of the gRPC guide."""

import os
import re
import subprocess
import sys
from pathlib import Path

TOP = Path(__file__).parents[2]
TEXT = (TOP / "docs/guides/grpc.md").read_text(encoding="utf-8")


def blocks(language: str, after: str = "# gRPC") -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", TEXT[TEXT.index(f"{after}\n") :], re.DOTALL | re.MULTILINE)


def commands(after: str) -> list[str]:
    """The commands of the first `console` block after a heading."""
    return [line.removeprefix("$ ") for line in blocks("console", after)[0].splitlines() if line.startswith("$ ")]


def bash(lines: list[str], directory: Path) -> str:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    command = ["bash", "-euo", "pipefail", "-c", "\n".join(lines)]
    return subprocess.check_output(command, cwd=directory, env={**os.environ, "PATH": path}, text=True)


def generate_stubs(directory: Path) -> None:
    (directory / "proto").symlink_to(TOP / "proto")
    bash([command for command in commands("### Python") if "grpc_tools.protoc" in command], directory)
