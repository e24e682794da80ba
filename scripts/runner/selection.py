"""Decides which tests run, and accounts for each that does not."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path


@dataclass(frozen=True)
class Group:
    """A heading of tests/needs.txt or tests/sizes.txt, or all of tests/long.txt, with its lines.

    Each line is the start of `EXECUTABLE NAME`. One with `!` is an exception, wherever it stands.
    """

    heading: Sequence[str] = ()
    lines: Sequence[str] = ()

    def has(self, test: str) -> bool:
        return not self.excepts(test) and any(test.startswith(line) for line in self.lines)

    def excepts(self, test: str) -> bool:
        return any(f"!{test}".startswith(line) for line in self.lines)


def content_lines(text: str) -> list[str]:
    return [line for line in map(str.strip, text.splitlines()) if line and not line.startswith("#")]


def parse_groups(text: str) -> list[Group]:
    groups: list[tuple[list[str], list[str]]] = []
    for line in content_lines(text):
        if line.startswith("[") and line.endswith("]"):
            groups.append((line[1:-1].split(), []))
        elif groups:
            groups[-1][1].append(line)
        else:
            raise ValueError(f'put "{line}" below a heading in square brackets')
    return [Group(heading, lines) for heading, lines in groups]


class Tier(Enum):
    """Named after its make target."""

    SHORT = "test"
    LONG = "test-long"


@dataclass
class Selection:
    """Tests are named `EXECUTABLE NAME` here."""

    needs: Sequence[Group] = ()
    # If there are any, a test's name must contain one.
    filters: Sequence[str] = ()
    # The needs that this machine does not meet.
    missing: set[str] = field(default_factory=set)
    # The tests of the long tier. All others are in the short one.
    long: Group = Group()
    # `None` selects from both.
    tier: Tier | None = None
    # While this is set, only its tests are wanted.
    within: Group | None = None
    # The need for which each wanted test did not run.
    left_out: dict[str, str] = field(default_factory=dict)
    _seen: set[str] = field(default_factory=set)
    _listed: set[str] = field(default_factory=set)
    _wanted: set[str] = field(default_factory=set)
    _passed_earlier: set[str] = field(default_factory=set)
    _journal: Path | None = None

    def open_journal(self, path: Path, resume: bool) -> None:
        """Each pass is written at once, so that an interrupted run can be resumed too."""
        self._journal = path
        passed = path.read_text().splitlines() if path.exists() else []
        if resume:
            self._passed_earlier = set(passed)
        else:
            path.write_text("".join(f"{test}\n" for test in passed if not self.is_in_tier(test)))

    def is_in_tier(self, test: str) -> bool:
        return self.tier in (None, Tier.LONG if self.long.has(test) else Tier.SHORT)

    def record_pass(self, binary: str, name: str) -> None:
        if self._journal:
            with self._journal.open("a") as journal:
                journal.write(f"{binary} {name}\n")

    def listed_needs(self) -> list[str]:
        return sorted({need for group in self.needs for need in group.heading})

    def needs_of(self, test: str) -> set[str]:
        return {need for group in self.needs if group.has(test) for need in group.heading}

    def choose(self, binary: str, names: Iterable[str]) -> list[str]:
        """Returns the tests to run."""
        self._listed.add(binary)
        chosen = []
        for name in names:
            test = f"{binary} {name}"
            needs = self.needs_of(test)
            self._seen.add(test)
            if self.filters and not any(word in test for word in self.filters):
                continue
            if not self.is_in_tier(test) or (self.within and not self.within.has(test)):
                continue
            self._wanted.add(test)
            if test not in self._passed_earlier and not self.leave_out(binary, name, needs):
                chosen.append(name)
        return chosen

    def leave_out(self, binary: str, name: str, needs: Iterable[str]) -> bool:
        """Leaves the test out if one of these needs is not met."""
        unmet = self.missing.intersection(needs)
        if unmet:
            # No package would help a test that also needs root.
            self.left_out[f"{binary} {name}"] = "root" if "root" in unmet else min(unmet)
        return bool(unmet)

    def unmatched(self, groups: Iterable[Group]) -> list[str]:
        """Valid only after the tests that the groups may name have been listed."""
        prefixes = sorted({line.removeprefix("!") for group in groups for line in group.lines})
        return [f'no test matches "{prefix}"' for prefix in prefixes if not any(test.startswith(prefix) for test in self._seen)]

    def is_gone(self, binary: str, name: str) -> bool:
        """Whether the executable has listed its tests, and this is none of them."""
        return binary in self._listed and f"{binary} {name}" not in self._seen

    def problems(self, is_ci: bool) -> list[str]:
        """Why a run in which no test failed is no success."""
        problems = [f'no test matches "{word}"' for word in self.filters if not any(word in test for test in self._wanted)]
        if self.left_out and is_ci:
            problems.append("with CI=true, no test may be left out")
        elif self.left_out and self._wanted == set(self.left_out):
            problems.append("every selected test was left out")
        return problems

    def summary(self) -> list[str]:
        lines = []
        if unwanted := self._seen - self._wanted:
            others = {None: "not selected", Tier.SHORT: "are in `make test-long`", Tier.LONG: "are in `make test`"}
            lines.append(f"{len(unwanted):7}  {others[self.tier]}")
        if earlier := self._wanted & self._passed_earlier:
            lines.append(f"{len(earlier):7}  passed in an earlier run")
        lines += [f"{count:7}  left out for lack of {need}" for need, count in Counter(self.left_out.values()).most_common()]
        return lines
