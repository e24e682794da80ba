"""The comparison with a release: its statistics, its verdict, and its build. Stubs replace the executables and cargo."""

import json
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(SCRIPTS))
from comparison.figures import Figure, Ratio, Row, number, table  # noqa: E402

CPU = Figure("CPU", "ms", is_judged=True)


class Statistics(unittest.TestCase):
    def test_the_ratio_is_taken_within_each_pair(self) -> None:
        # The ratio of the medians would be 1.5.
        self.assertEqual(Row("jobs", CPU, [1, 2, 8], [3, 1, 4]).ratio(), Ratio(median=0.5, least=0.5, most=3))

    def test_a_value_that_is_not_positive_has_no_ratio(self) -> None:
        for row in [Row("nodes", CPU, [0, 1], [1, 9]), Row("nodes", CPU, [1, 1], [-1, 9])]:
            self.assertIsNone(row.ratio())
            self.assertFalse(row.is_worse(1.25))

    def test_worse_needs_the_median_and_every_pair(self) -> None:
        for build, is_worse in [([1.1, 1.3, 1.3], True), ([1.2, 1.2, 9], False), ([0.9, 2, 2], False), ([0.5, 0.5, 0.5], False)]:
            self.assertEqual(Row("jobs", CPU, [1, 1, 1], build).is_worse(1.25), is_worse, build)

    def test_a_rate_is_not_judged(self) -> None:
        self.assertFalse(Row("jobs", Figure("Rate", "tasks/s"), [1], [2]).is_worse(1.25))

    def test_numbers_keep_three_digits(self) -> None:
        self.assertEqual([number(value) for value in [0, 0.04567, 1.1, -12.34, 12345.6]], ["0", "0.0457", "1.10", "-12.3", "12,346"])

    def test_the_table_has_both_medians_and_the_range(self) -> None:
        lines = table([Row("jobs", CPU, [1, 2.5, 8], [3, 1.25, 4])], "abc").splitlines()
        self.assertEqual(lines[0], "| Part | Figure | abc     | This build | Ratio (range)    |")
        self.assertEqual(lines[2], "| jobs | CPU    | 2.50 ms | 3 ms       | 0.50 (0.50–3.00) |")


# `bench age`, whose rows take the CPU time that the server's stub prints, after a warm-up that takes 100 s.
GENERATOR = """
server=${4#--server-binary=}
[ "$5" = "--agent-binary=$server" ]
basename "$server" >>"$HOME/order"
for cpu in 100 $("$server"); do
  echo '{"tasks": 1000, "seconds": 2, "cpuSeconds": '"$cpu"', "residentBytes": 5000000, "storedPods": 7}'
done
"$server" >/dev/null
"""


class Command(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)
        self.stub("generator", GENERATOR)
        self.stub("old", '[ "$1" != bench ] || exit 2; echo 1 1 1')
        self.stub("new", "echo 1 2 3")

    def stub(self, name: str, script: str) -> None:
        (self.root / name).write_text(f"#!/bin/sh -e\n{script}\n")
        (self.root / name).chmod(0o755)

    def compare(self, release: str, *flags: str, code: int = 0) -> str:
        env = {"PATH": f"{self.root}:{os.environ['PATH']}", "HOME": str(self.root), "RAFTSMAN_CACHE": str(self.root / "cache")}
        command = [str(SCRIPTS / "bench_release.sh"), "new", release, "--generator=generator", "--parts=arrays", "--json=out", *flags]
        ran = subprocess.run(command, cwd=self.root, env=env, capture_output=True, text=True, check=False)
        self.assertEqual(ran.returncode, code, ran.stderr)
        return ran.stdout + ran.stderr

    def result(self) -> dict:
        return json.loads((self.root / "out").read_text())

    def test_pairs_alternate_and_the_warm_up_is_left_out(self) -> None:
        self.compare("old")
        self.assertEqual((self.root / "order").read_text().split(), ["old", "new", "new", "old", "old", "new"])
        cpu, rate, *_ = self.result()["rows"]
        self.assertEqual([cpu["release"], cpu["build"], cpu["ratio"]["median"]], [[1, 1, 1], [2, 2, 2], 2])
        self.assertEqual(rate["build"], [500, 500, 500])

    def test_the_threshold_fails_the_comparison_after_the_summary_is_written(self) -> None:
        self.compare("old", "--fail-above=2.5")
        self.compare("old", "--fail-above=1.25", "--summary=summary", code=1)
        summary = (self.root / "summary").read_text()
        self.assertIn("2.00 (2.00–2.00)", summary)
        self.assertIn("WORSE: arrays: CPU per task", summary)

    def test_a_failed_or_incomplete_run_gives_no_figure(self) -> None:
        in_the_last_pair = 'echo 1 1 1; [ "$(wc -l <"$HOME/order")" -lt 6 ]'
        for script in [in_the_last_pair, "echo 1 1", "echo 1 1 null", "echo 1 1 text"]:
            self.stub("new", script)
            self.assertIn("FAILED: arrays, with this build", self.compare("old", code=1))
            self.assertEqual(self.result()["rows"], [], script)

    def test_a_part_that_the_release_lacks_is_named(self) -> None:
        self.assertIn("Not compared: nodes, because Release lacks `bench agents`", self.compare("old", "--parts=nodes,jobs"))
        self.assertEqual({row["part"] for row in self.result()["rows"]}, {"jobs"})
        self.compare("old", "--parts=nodes", code=1)

    def test_mistakes_are_refused_before_anything_runs(self) -> None:
        for flag in ["--parts=array", "--pairs=0", "--nodes=1,x", "--fail-above=0.25", "--json=missing/out"]:
            self.compare("old", flag, code=2)
        self.assertIn("not an executable file", self.compare("./missing", code=2))
        self.assertFalse((self.root / "order").exists())

    def test_a_commit_is_built_once_and_a_failed_build_is_not_kept(self) -> None:
        self.stub("git", 'case "$*" in rev-parse*v1*) echo 0123abc ;; "archive 0123abc") tar -c -C "$HOME" old ;; *) exit 1 ;; esac')
        self.assertIn("not in this clone", self.compare("v2", code=1))
        self.stub("cargo", "exit 1")
        self.assertIn("cannot build v1", self.compare("v1", code=1))
        self.stub("cargo", 'echo "$*" | tee -a "$HOME/builds"; install -D old "$CARGO_TARGET_DIR/release/raftsman"')
        for _ in range(2):
            self.assertIn("| v1 ", self.compare("v1", "--pairs=1"))
        self.assertEqual((self.root / "builds").read_text(), "build --locked --release --package raftsman\n")
