"""Decides which tests run, and accounts for each that does not."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path


@dataclass(frozen=True)
class Rule:
    """A line of tests/needs.txt. It applies to the tests whose `EXECUTABLE NAME` starts with `prefix`."""

    need: str
    prefix: str
    is_exception: bool = False


def parse_rules(text: str) -> list[Rule]:
    rules: list[Rule] = []
    needs: list[str] = []
    for number, line in enumerate(map(str.strip, text.splitlines()), start=1):
        if not line or line.startswith("#"):
            continue
        if line.startswith("[") and line.endswith("]"):
            needs = line[1:-1].split()
        elif needs:
            rules += [Rule(need, line.removeprefix("!"), line.startswith("!")) for need in needs]
        else:
            raise ValueError(f"tests/needs.txt:{number}: put this line below a heading such as [root]")
    return rules


@dataclass
class Selection:
    """Tests are named `EXECUTABLE NAME` here."""

    rules: Sequence[Rule] = ()
    # If there are any, a test's name must contain one.
    filters: Sequence[str] = ()
    # The needs that this machine does not meet.
    missing: set[str] = field(default_factory=set)
    # Whether only the tests without any listed need are wanted.
    without_needs: bool = False
    # The need for which each wanted test did not run.
    left_out: dict[str, str] = field(default_factory=dict)
    _seen: set[str] = field(default_factory=set)
    _wanted: set[str] = field(default_factory=set)
    _passed_earlier: set[str] = field(default_factory=set)
    _journal: Path | None = None

    def open_journal(self, path: Path, resume: bool) -> None:
        """Each pass is written at once, so that an interrupted run can be resumed too."""
        self._journal = path
        if resume and path.exists():
            self._passed_earlier = set(path.read_text().splitlines())
        else:
            path.write_text("")

    def record_pass(self, binary: str, name: str) -> None:
        if self._journal:
            with self._journal.open("a") as journal:
                journal.write(f"{binary} {name}\n")

    def listed_needs(self) -> list[str]:
        return sorted({rule.need for rule in self.rules})

    def needs_of(self, test: str) -> set[str]:
        matching = [rule for rule in self.rules if test.startswith(rule.prefix)]
        return {rule.need for rule in matching} - {rule.need for rule in matching if rule.is_exception}

    def choose(self, binary: str, names: Iterable[str]) -> list[str]:
        """Returns the tests to run."""
        chosen = []
        for name in names:
            test = f"{binary} {name}"
            needs = self.needs_of(test)
            self._seen.add(test)
            if self.filters and not any(word in test for word in self.filters):
                continue
            if self.without_needs and needs:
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

    def unmatched_rules(self) -> list[str]:
        """Valid only after all tests have been listed."""
        prefixes = sorted({rule.prefix for rule in self.rules})
        return [f'no test matches "{prefix}"' for prefix in prefixes if not any(test.startswith(prefix) for test in self._seen)]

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
            lines.append(f"{len(unwanted):7}  not selected")
        if earlier := self._wanted & self._passed_earlier:
            lines.append(f"{len(earlier):7}  passed in an earlier run")
        lines += [f"{count:7}  left out for lack of {need}" for need, count in Counter(self.left_out.values()).most_common()]
        return lines
