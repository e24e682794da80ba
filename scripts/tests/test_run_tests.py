"""The test runner never reports success for a test that failed or did not finish."""

import contextlib
import io
import os
import re
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).parent.parent))
import run_tests  # noqa: E402
from run_tests import check_demo_build, run_simulations, run_units  # noqa: E402
from runner import durations  # noqa: E402
from runner.report import ROOT, SCENARIOS, SUITES, Binary, Build, Report  # noqa: E402
from runner.selection import Selection, parse_groups  # noqa: E402


def event(name, outcome, more=""):
    return f"""echo '{{ "type": "test", "name": "{name}", "event": "{outcome}", "exec_time": 30{more} }}'\n"""


def summary(passed, failed, filtered_out=0):
    return f"""echo '{{ "type": "suite", "passed": {passed}, "failed": {failed}, "filtered_out": {filtered_out} }}'\n"""


def executable(script):
    """It lists the tests of the script's events, or else one."""
    names = " ".join(set(re.findall(r'"name": "(\w+)"', script))) or "a"
    return f'#!/bin/bash\n[ "$1" != --list ] || exec printf "%s: test\\n" {names}\n{script}'


def run(selection=None, **scripts):
    report = Report(selection or Selection())
    with tempfile.TemporaryDirectory() as directory, contextlib.redirect_stdout(io.StringIO()):
        binaries = [Binary(name, Path(directory, name), Path(directory)) for name in scripts]
        for binary in binaries:
            binary.path.write_text(executable(scripts[binary.name]))
            binary.path.chmod(0o755)
        run_units(report, Build(binaries))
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

    def test_the_summary_lists_the_waits_of_the_suites_that_came_close_to_their_limit(self):
        report = Report()
        self.assertNotIn("limit", report.text(0))
        with tempfile.TemporaryDirectory() as directory, contextlib.redirect_stdout(io.StringIO()):
            suites = Path(directory, "suites")
            suites.write_text(executable('echo "50 of 60 s  a" >>"$RAFTSMAN_WAIT_LOG"\n' + event("a", "ok") + summary(1, 0)))
            suites.chmod(0o755)
            report.test(Binary("tests/suites", suites, Path(directory)), 1)
        self.assertIn("half of their limit or more\n  50 of 60 s  a\n", report.text(0))
        self.assertEqual(report.failures, [])

    def test_simulations_run_at_a_lower_priority_and_their_failures_count(self):
        report = Report()
        with tempfile.TemporaryDirectory() as directory, contextlib.redirect_stdout(io.StringIO()) as printed:
            scenarios = Path(directory, "deps/scenarios")
            scenarios.parent.mkdir()
            for path in [scenarios, Path(directory, "sim-seeds"), Path(directory, "sim-decisions")]:
                path.write_text(executable("nice\nexit 1"))
                path.chmod(0o755)
            run_simulations(report, Binary("scenarios", scenarios, Path(directory)))
        self.assertEqual(printed.getvalue().split(), [str(min(os.nice(0) + 10, 19))] * 4)
        self.assertEqual(len(report.failures), 4)

    def test_a_crate_that_the_demo_compiles_differently_fails(self):
        report = Report()
        with mock.patch.object(report, "build", return_value=Build(files={"api-1": "api", "jiff-1": "jiff"})):
            check_demo_build(report, Build(files={"api-1": "api", "jiff-2": "jiff"}))
        [(_, output)] = report.failures
        self.assertEqual(output.splitlines()[1:-1], ["jiff"])


class LeftOut(unittest.TestCase):
    def test_a_test_is_left_out_only_for_a_need_that_is_really_missing(self):
        script = event("a", "failed", r', "stdout": "\nRAFTSMAN_MISSING=root\n"') + event("b", "ok") + summary(1, 1) + "exit 101"
        report = run(Selection(missing={"root"}), suite=script)
        self.assertEqual((report.failures, report.selection.left_out), ([], {"suite a": "root"}))
        self.assertRegex(report.text(0), "1  left out for lack of root\n1 tests, 0 failures, 1 left out")
        self.assertEqual(len(run(Selection(missing={"jq"}), suite=script).failures), 1)

    def test_listed_needs_leave_tests_out_which_fails_in_ci(self):
        rules = parse_groups("[jq root]\nsuite net::\n!suite net::pure\n[curl]\nsuite web::\nsuite renamed::")
        selection = Selection(rules, missing={"root", "jq"})
        self.assertEqual(selection.choose("suite", ["net::a", "net::pure", "web::a"]), ["net::pure", "web::a"])
        self.assertEqual(selection.left_out, {"suite net::a": "root"})
        self.assertEqual(selection.problems(is_ci=False), [])
        self.assertEqual(selection.problems(is_ci=True), ["with CI=true, no test may be left out"])
        self.assertEqual(selection.unmatched(rules), ['no test matches "suite renamed::"'])

    def test_each_filter_must_match_and_something_must_run(self):
        selection = Selection(parse_groups("[root]\nsuite net"), filters=["net", "typo"], missing={"root"})
        self.assertEqual(selection.choose("suite", ["net", "web"]), [])
        self.assertEqual(selection.problems(is_ci=False), ['no test matches "typo"', "every selected test was left out"])

    def test_only_a_resumed_run_skips_what_has_passed(self):
        with tempfile.TemporaryDirectory() as directory:

            def start(resume):
                selection = Selection()
                selection.open_journal(Path(directory, "passed"), resume)
                return selection

            run(start(resume=True), suite=event("a", "ok") + event("b", "failed") + event("c", "started"))
            self.assertEqual(start(resume=True).choose("suite", "abc"), ["b", "c"])
            self.assertEqual(start(resume=False).choose("suite", "abc"), ["a", "b", "c"])


class Tiers(unittest.TestCase):
    """Runs `main` on stub executables, which log their tests with the variable ROUNDS."""

    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)
        (self.root / "tests").mkdir()
        self.write("needs.txt", "")
        self.write("long.txt", f"{SUITES} slow::\n!{SUITES} slow::lesson\n{durations.MARKER}{SCENARIOS} day\n")
        self.write("sizes.txt", f"[ROUNDS=9]\n{SUITES} slow::kills\n[ROUNDS=7]\n{SUITES} quick\n")
        self.built = Build([self.stub(SUITES, "docker::up quick slow::kills slow::lesson"), self.stub(SCENARIOS, "day hour")])
        self.units = Build([self.stub("api/lib", "unit")])

    def write(self, name, text):
        (self.root / "tests" / name).write_text(text)

    def stub(self, name, tests):
        path = self.root / name.replace("/", "-")
        path.write_text(f"""#!/bin/bash
            if [ "$1" = --list ]; then
              all=$(printf '%s: test\\n' {tests})
              case "$2" in --skip=*) grep -v "${{2#*=}}" <<<"$all" ;; *) grep "$2" <<<"$all" ;; esac
              exit 0
            fi
            for test; do
              [[ $test != -* ]] || continue
              echo "$test$ROUNDS" >>{self.root}/ran
              echo "$test ${{RAFTSMAN_BIN:-unoptimized}}" >>{self.root}/executables
              echo '{{ "type": "test", "name": "'$test'", "event": "ok", "exec_time": 1 }}'
            done
            {summary(1, 0)}""")
        path.chmod(0o755)
        return Binary(name, path, self.root)

    def ran(self, line, code=0, **env):
        log = self.root / "ran"
        log.write_text("")
        (self.root / "executables").write_text("")
        env |= {"PATH": os.environ["PATH"], "CARGO_TARGET_DIR": str(self.root), "RAFTSMAN_CACHE": str(self.root)}
        with (
            mock.patch.multiple(run_tests, ROOT=self.root, LONG_TIER=self.root / "tests/long.txt", prepare=lambda _: self.built),
            mock.patch.multiple(run_tests, check_demo_build=mock.DEFAULT, adjust_login_defaults=mock.DEFAULT),
            mock.patch.multiple(Report, build=lambda *_, **__: self.units, check=mock.DEFAULT),
            mock.patch.dict(os.environ, env, clear=True),
            mock.patch.object(sys, "argv", ["run_tests.py", *line.split()]),
            contextlib.redirect_stdout(io.StringIO()) as printed,
        ):
            try:
                run_tests.main()
                ended = 0
            except SystemExit as exited:
                ended = exited.code
        self.printed = printed.getvalue()
        self.assertEqual(bool(ended), bool(code), f"{ended}\n{self.printed}")
        return sorted(log.read_text().split())

    def test_each_test_is_in_exactly_one_tier(self):
        self.assertEqual(self.ran("test"), ["docker::up", "hour", "quick", "slow::lesson", "unit"])
        self.assertEqual(self.ran("test-long"), ["day", "slow::kills"])

    def executables(self, line, **env):
        self.ran(line, **env)
        return dict(row.split() for row in (self.root / "executables").read_text().splitlines())

    def test_only_a_whole_long_tier_runs_the_optimized_executable(self):
        self.write("long.txt", f"{SUITES} docker::\n{SUITES} slow::kills\n{SCENARIOS} day\n")
        optimized = str(self.root / "sim")
        self.assertEqual(self.executables("test-long"), {"docker::up": "unoptimized", "slow::kills": optimized, "day": optimized})
        self.assertEqual(set(self.executables("test-long", RAFTSMAN_BIN="own").values()), {"own"})
        for line in ["test", "test-long --only=slow", "end-to-end --only=slow"]:
            self.assertEqual(set(self.executables(line).values()), {"unoptimized"}, line)

    def test_a_filter_searches_both_tiers(self):
        for tier in ["test", "test-long"]:
            self.assertEqual(self.ran(f"{tier} --only=slow --only=unit"), ["slow::kills", "slow::lesson", "unit"])

    def test_a_line_that_matches_nothing_or_names_a_unit_test_fails(self):
        for line in [f"{SUITES} renamed", f"!{SUITES} renamed", "api/lib unit"]:
            self.write("long.txt", line)
            self.ran("test", code=1)
            self.ran("test-long", code=1)

    def test_a_whole_run_forgets_only_the_passes_of_its_tier(self):
        self.ran("test")
        self.assertEqual(self.ran("test-long --resume"), ["day", "slow::kills"])
        self.assertEqual(self.ran("test-long"), ["day", "slow::kills"])
        self.assertEqual(self.ran("test --resume"), [])

    def test_long_forms_get_their_own_variables_and_leave_no_record(self):
        self.assertEqual(self.ran("test --size=long"), ["quick7", "slow::kills9"])
        self.assertEqual(self.ran("test --size=long --only=slow"), ["slow::kills9"])
        self.assertEqual(self.ran("test --size=long --only=hour", code=1), [])
        self.assertEqual(list(self.root.glob("test-[pt]*.txt")), [])

    def test_durations_needs_both_tiers_and_keeps_the_fixed_lines(self):
        self.ran("test")
        self.ran("durations", code=1)
        self.ran("test-long")
        times = self.root / "test-times.txt"
        times.write_text(times.read_text().replace(f"1.00 {SUITES}", f"40.00 {SUITES}").replace(f"40.00 {SUITES} docker", f"1.00 {SUITES} docker"))
        self.ran("durations")
        self.assertEqual(self.ran("test-long"), ["quick", "slow::kills"])
        self.assertEqual((self.root / "tests/durations.txt").read_text(), "40 quick\n100 slow::kills\n40 slow::lesson\n")

    def test_a_test_that_is_short_only_when_optimized_stays_in_the_long_tier(self):
        durations.write_times(self.root / "test-times.txt", {(SCENARIOS, "day"): 4, (SCENARIOS, "hour"): 4})
        self.ran("durations")
        self.assertEqual(self.ran("test-long"), ["day", "slow::kills"])


class Lists(unittest.TestCase):
    def test_what_needs_a_tool_of_the_long_tier_is_in_that_tier(self):
        script = (ROOT / "scripts/needs.sh").read_text()
        short = set(re.search(r"^    test\)\n(.*?);;", script, re.MULTILINE | re.DOTALL)[1].replace(";", " ").split())
        long = run_tests.read_long_tier()
        for group in parse_groups((ROOT / "tests/needs.txt").read_text()):
            if not short.issuperset(set(group.heading) - {"root"}):
                self.assertEqual([line for line in group.lines if not long.has(line)], [], group.heading)

    def test_the_weekly_workflow_runs_every_long_form_and_every_other_test_target(self):
        weekly = (ROOT / ".github/workflows/weekly.yml").read_text()
        words = " ".join(re.findall(r'SIZE=long ONLY="(.*)"', weekly)).split()
        lines = [line for form in run_tests.read_long_forms() for line in form.lines]
        self.assertEqual([line for line in lines if not any(word in line for word in words)], [])
        targets = set(re.findall(r"^(test-[\w-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
        self.assertEqual(targets - set(re.findall(r"- (test-[\w-]+)", weekly)), {"test-failover"})
