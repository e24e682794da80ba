"""Keeps the time of each test, and derives tests/durations.txt and the end of tests/long.txt from them."""

from pathlib import Path

from .report import SCENARIOS, SUITES
from .selection import Group, content_lines

# Seconds, by executable and test.
Times = dict[tuple[str, str], float]

# From so many seconds on, a test is in `make test-long`.
LONG_TIER_SECONDS = {SUITES: 5, SCENARIOS: 5}
# From so many seconds on, a test of the suites starts before the others.
EARLY_START_SECONDS = 30
# An estimate of how much faster the optimized executable makes a test that is limited by CPU.
SPEEDUP = 2.5
MARKER = "# `make durations` rewrites the rest of this file.\n"


def read_times(path: Path) -> Times:
    rows = [line.split(" ", 2) for line in path.read_text().splitlines()] if path.exists() else []
    return {(binary, test): float(seconds) for seconds, binary, test in rows}


def write_times(path: Path, times: Times) -> None:
    path.write_text("".join(f"{seconds:.2f} {binary} {test}\n" for (binary, test), seconds in sorted(times.items())))


def unoptimized(long: Group, times: Times) -> Times:
    """Estimates each test's time in `make test`. Otherwise a test near the limit would change its tier after every run."""
    return {(binary, test): seconds * (SPEEDUP if long.has(f"{binary} {test}") else 1) for (binary, test), seconds in times.items()}


def early_starts(times: Times) -> str:
    """The text of tests/durations.txt."""
    early = sorted((test, seconds) for (binary, test), seconds in times.items() if binary == SUITES and seconds >= EARLY_START_SECONDS)
    return "".join(f"{round(seconds)} {test}\n" for test, seconds in early)


def long_tier(text: str, times: Times) -> str:
    """The new text of tests/long.txt. The lines above the marker take precedence."""
    head = text.partition(MARKER)[0]
    fixed = Group(lines=content_lines(head))
    slow = {f"{binary} {test}" for (binary, test), seconds in times.items() if seconds >= LONG_TIER_SECONDS.get(binary, float("inf"))}
    listed = sorted(test for test in slow if not fixed.has(test) and not fixed.excepts(test))
    return head + MARKER + "".join(f"{test}\n" for test in listed)


def totals(long: Group, times: Times) -> str:
    lines = []
    for executable in LONG_TIER_SECONDS:
        for target, is_long in [("test", False), ("test-long", True)]:
            tier = [took for (binary, test), took in times.items() if binary == executable and long.has(f"{binary} {test}") == is_long]
            lines.append(f"make {target:9} {executable:19} {len(tier):4} tests, {sum(tier) / 60:4.0f} test-minutes\n")
    return "".join(lines)
