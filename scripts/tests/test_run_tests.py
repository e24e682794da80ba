"""The test runner never reports success for a test that failed or did not finish."""

import contextlib
import io
import os
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).parent.parent))
from run_tests import Binary, Build, Report, check_demo_build, run_simulations, run_units  # noqa: E402


def event(name, outcome, more=""):
    return f"""echo '{{ "type": "test", "name": "{name}", "event": "{outcome}", "exec_time": 30{more} }}'\n"""


def summary(passed, failed, filtered_out=0):
    return f"""echo '{{ "type": "suite", "passed": {passed}, "failed": {failed}, "filtered_out": {filtered_out} }}'\n"""


def run(**scripts):
    report = Report()
    with tempfile.TemporaryDirectory() as directory, contextlib.redirect_stdout(io.StringIO()):
        binaries = [Binary(name, Path(directory, name), Path(directory)) for name in scripts]
        for binary in binaries:
            binary.path.write_text(f"#!/bin/sh\n{scripts[binary.name]}")
            binary.path.chmod(0o755)
        run_units(report, Build(binaries), {})
    return report


class Runner(unittest.TestCase):
    def test_reports_the_failures_of_all_binaries(self):
        failing = event("a", "failed", ', "stdout": "it broke"') + summary(0, 1) + "exit 101"
        report = run(first=failing, second=event("b", "ok") + summary(1, 0), third=failing)
        self.assertEqual(sorted(report.failures), [("first a", "it broke"), ("third a", "it broke")])

    def test_a_binary_that_ends_early_fails_and_names_the_unfinished_test(self):
        for end in ["exit 0", "kill -9 $$"]:
            [(_, output)] = run(crashes=event("cut_short", "started") + end).failures
            self.assertIn("cut_short", output)

    def test_a_crash_after_the_last_test_fails(self):
        self.assertEqual(len(run(late=event("a", "ok") + summary(1, 0) + "exit 1").failures), 1)

    def test_a_filter_that_matches_nothing_fails(self):
        self.assertEqual(len(run(filtered=summary(0, 0, filtered_out=3)).failures), 1)

    def test_the_time_excludes_the_wait_for_a_turn_and_other_output_is_no_event(self):
        turns = 'printf "%s a\\n" "21 24" "20 22" "22 23" "28 29" >>"$RAFTSMAN_TURN_LOG"\n'
        report = run(waits=turns + "printf noise\n" + event("a", "ok") + summary(1, 0))
        self.assertEqual((report.tests, report.failures), ({("waits", "a"): 5}, []))

    def test_simulations_run_at_a_lower_priority_and_their_failures_count(self):
        report = Report()
        with tempfile.TemporaryDirectory() as directory, contextlib.redirect_stdout(io.StringIO()) as printed:
            scenarios = Path(directory, "deps/scenarios")
            scenarios.parent.mkdir()
            for path in [scenarios, Path(directory, "sim-seeds")]:
                path.write_text("#!/bin/sh\nnice\nexit 1")
                path.chmod(0o755)
            run_simulations(report, Binary("scenarios", scenarios, Path(directory)))
        self.assertEqual(printed.getvalue().split(), [str(min(os.nice(0) + 10, 19))] * 2)
        self.assertEqual(len(report.failures), 2)

    def test_a_crate_that_the_demo_compiles_differently_fails(self):
        report = Report()
        with mock.patch.object(report, "build", return_value=Build(files={"api-1": "api", "jiff-1": "jiff"})):
            check_demo_build(report, Build(files={"api-1": "api", "jiff-2": "jiff"}))
        [(_, output)] = report.failures
        self.assertEqual(output.splitlines()[1:-1], ["jiff"])
