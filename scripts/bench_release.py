#!/usr/bin/env python3
"""Compares the CPU time per task and the memory of this build with those of a release.

Each part runs in pairs, in alternating order, on new clusters. Each side runs its own servers and agents, and one executable
submits the Jobs for both. The exit code is 1 if a run fails, if nothing was compared, or if --fail-above is exceeded.
"""
import argparse
import json
import os
import signal
import subprocess
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

from bench_processes import positive
from comparison.figures import Pair, Row, Run, rows_of, table
from comparison.parts import PARTS, SCRIPTS, RunFailed, missing_from
from launcher import Failure


@dataclass
class Comparison:
    release_name: str
    pairs: int
    threshold: float | None
    rows: list[Row] = field(default_factory=list)
    # For each part without figures, what the release lacks, or the error.
    unsupported: dict[str, str] = field(default_factory=dict)
    failed: dict[str, str] = field(default_factory=dict)

    def worse(self) -> list[Row]:
        return [row for row in self.rows if self.threshold is not None and row.is_worse(self.threshold)]

    def as_markdown(self) -> str:
        blocks = []
        if self.rows:
            pairs = "one pair" if self.pairs == 1 else f"{self.pairs} pairs"
            blocks.append(f"Medians of {pairs}. A ratio is this build's figure divided by the release's in the same pair.")
            blocks.append(table(self.rows, self.release_name))
        blocks += [f"Not compared: {part}, because {self.release_name} lacks {what}." for part, what in self.unsupported.items()]
        blocks += [f"FAILED: {part}, with {error.splitlines()[0].rstrip(':')}" for part, error in self.failed.items()]
        blocks += [f"WORSE: {row.part}: {row.figure.name} is above {self.threshold} times the release's." for row in self.worse()]
        return "\n\n".join(blocks) + "\n"

    def as_json(self) -> dict[str, object]:
        return {
            "release": self.release_name,
            "rows": [row.as_json() for row in self.rows],
            "unsupported": self.unsupported,
            "failed": self.failed,
        }


def is_executable(path: str) -> bool:
    return os.path.isfile(path) and os.access(path, os.X_OK)


def executable(text: str) -> str:
    if not is_executable(text):
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return os.path.abspath(text)


def node_counts(text: str) -> list[int]:
    return sorted({positive(count) for count in text.split(",")})


def part_names(text: str) -> list[str]:
    names = list(dict.fromkeys(text.split(",")))
    if unknown := [name for name in names if name not in PARTS]:
        raise argparse.ArgumentTypeError(f"unknown part {unknown[0]!r}; choose from {', '.join(PARTS)}")
    return names


def threshold(text: str) -> float:
    if not float(text) >= 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return float(text)


def output_file(text: str) -> Path:
    """Checked at the start, so that a mistake does not lose the figures."""
    if os.path.isdir(text) or not os.access(text if os.path.exists(text) else Path(text).parent, os.W_OK):
        raise argparse.ArgumentTypeError(f"cannot write {text}")
    return Path(text)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("build", type=executable, help="the executable of this build")
    parser.add_argument("release", help="a commit, which is built once in the cache, or the path of an executable")
    parser.add_argument("--generator", type=executable, metavar="FILE", help="the executable that submits the Jobs (default: this build)")
    parser.add_argument("--parts", type=part_names, default=list(PARTS), metavar="NAME,...", help=f"default: {','.join(PARTS)}")
    for flag, default, meaning in [
        ("--pairs", 3, "pairs of runs of each part"),
        ("--tasks", 80_000, "tasks in four arrays, of which the first is a warm-up"),
        ("--jobs", 8000, "one-Pod Jobs, of which the first quarter is a warm-up"),
        ("--backlog", 4000, "Jobs in the queued backlog"),
        ("--containers", 500, "real containers, 100 at once"),
        ("--idle-seconds", 10, "how long to measure idle nodes, which renew their Leases every 10 seconds"),
    ]:
        parser.add_argument(flag, type=positive, default=default, metavar="N", help=f"{meaning} (default: {default})")
    parser.add_argument("--nodes", type=node_counts, default="250,1000", metavar="N,...", help="numbers of idle nodes (default: %(default)s)")
    parser.add_argument(
        "--fail-above",
        type=threshold,
        metavar="RATIO",
        help="fail if the median ratio of a CPU time per task or a memory figure exceeds this, and this build is worse in every pair",
    )
    parser.add_argument("--json", type=output_file, metavar="FILE", help="write the figures of every pair to this file")
    parser.add_argument("--summary", type=output_file, metavar="FILE", help="also append the report, which is Markdown, to this file")
    options = parser.parse_args()
    options.generator = options.generator or options.build
    if "containers" in options.parts and os.geteuid() != 0:
        parser.error("the part `containers` needs root; select the others with --parts")
    if options.release.startswith(("/", ".")) and not is_executable(options.release):
        parser.error(f"{options.release} is not an executable file")
    return options


def build_release(commit: str) -> str:
    built = subprocess.run([SCRIPTS / "released.sh", "--release", commit], stdout=subprocess.PIPE, text=True, check=False)
    if built.returncode != 0:
        sys.exit(f"cannot build {commit}")
    return os.path.abspath(built.stdout.strip())


def run_once(part: str, side: str, binary: str, options: argparse.Namespace) -> Run:
    start = time.monotonic()
    try:
        run = PARTS[part](binary, options)
    # The functions of bench_processes.py exit when they fail.
    except (RunFailed, Failure, SystemExit, OSError) as error:
        raise RunFailed(f"{side}: {error}") from error
    print(f"{part}: {side} took {time.monotonic() - start:.0f} s", file=sys.stderr)
    return run


def run_pairs(part: str, release: str, options: argparse.Namespace) -> list[Pair]:
    pairs = []
    for number in range(options.pairs):
        if number % 2 == 0:
            released = run_once(part, "the release", release, options)
            built = run_once(part, "this build", options.build, options)
        else:
            built = run_once(part, "this build", options.build, options)
            released = run_once(part, "the release", release, options)
        pairs.append(Pair(released, built))
    return pairs


def main() -> int:
    options = parse_options()
    is_file = is_executable(options.release)
    release = os.path.abspath(options.release) if is_file else build_release(options.release)
    comparison = Comparison("Release" if is_file else options.release, options.pairs, options.fail_above)
    for part in options.parts:
        if missing := missing_from(release, part):
            comparison.unsupported[part] = missing
            continue
        try:
            comparison.rows += rows_of(part, run_pairs(part, release, options))
        except RunFailed as error:
            print(f"{part}: {error}", file=sys.stderr)
            comparison.failed[part] = str(error)
    print(comparison.as_markdown(), end="")
    if options.summary:
        with options.summary.open("a", encoding="utf-8") as summary:
            summary.write(comparison.as_markdown())
    if options.json:
        options.json.write_text(json.dumps(comparison.as_json(), indent=2) + "\n")
    return 1 if comparison.failed or comparison.worse() or not comparison.rows else 0


if __name__ == "__main__":
    # Both signals raise KeyboardInterrupt, which stops the running cluster.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
