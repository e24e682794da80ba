"""A second checkout reuses a build only if it would have compiled the same program."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent))
import checkout_times  # noqa: E402

PRINTS = 'fn main() { print!("{}", %s) }'


class TwoCheckouts(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.first, self.second, self.target = (Path(directory.name).resolve() / name for name in ["first", "second", "target"])

    def prepare(self, expression):
        (self.first / "app/src").mkdir(parents=True)
        (self.first / "Cargo.toml").write_text('[workspace]\nmembers = ["app"]\nresolver = "2"\n')
        (self.first / "app/Cargo.toml").write_text('[package]\nname = "app"\nedition = "2021"\n')
        (self.first / "app/src/main.rs").write_text(PRINTS % expression)
        (self.first / "outside").write_text("old")
        self.run_in(self.first)
        checkout_times.record(self.first, self.target)
        shutil.copytree(self.first, self.second, copy_function=shutil.copy)

    def run_in(self, checkout):
        """Returns the program's output, and whether it was compiled."""
        environment = os.environ | {"CARGO_TARGET_DIR": str(self.target), "CARGO_TERM_QUIET": "false"}
        run = subprocess.run(["cargo", "run", "--offline"], cwd=checkout, env=environment, capture_output=True, text=True, check=True)
        return run.stdout, "Compiling" in run.stderr

    def switch(self):
        checkout_times.adopt(self.second, self.target)
        return self.run_in(self.second)

    def test_equal_sources_are_not_compiled_again(self):
        self.prepare("1")
        self.assertEqual(self.switch(), ("1", False))

    def test_a_different_file_is_compiled_although_it_is_older(self):
        self.prepare("1")
        (self.second / "app/src/main.rs").write_text(PRINTS % "2")
        os.utime(self.second / "app/src/main.rs", (1, 1))
        self.assertEqual(self.switch(), ("2", True))

    def test_a_build_after_the_record_is_not_reused(self):
        self.prepare("1")
        (self.first / "app/src/main.rs").write_text(PRINTS % "2")
        self.run_in(self.first)
        self.assertEqual(self.switch(), ("1", True))

    def test_a_program_gets_the_path_of_its_own_checkout(self):
        self.prepare(checkout_times.OWN_PATH.decode())
        self.assertEqual(self.switch(), (str(self.second / "app"), True))

    def test_a_file_outside_the_package_comes_from_its_own_checkout(self):
        self.prepare('include_str!("../../outside")')
        (self.second / "outside").write_text("new")
        self.assertEqual(self.switch(), ("new", True))
