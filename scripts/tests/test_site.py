"""Builds the website of a small manual. The browser tests cover the real one."""

import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
INDEX = "# Manual\n\n## Guides\n\n| Page | Content |\n|---|---|\n| [First](a.md) | The only page |\n"


class Site(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)
        shutil.copytree(TOP / "scripts/manual", self.root / "scripts/manual")
        for name in ("scripts/site.sh", "mkdocs.yml", "Cargo.toml"):
            shutil.copy(TOP / name, self.root / name)
        self.write("docs/README.md", INDEX)

    def write(self, name: str, text: str) -> None:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def build(self, code: int) -> str:
        ran = subprocess.run(["scripts/site.sh", "build", "out"], cwd=self.root, capture_output=True, text=True, check=False)
        self.assertEqual(ran.returncode, code, ran.stderr)
        return ran.stdout + ran.stderr

    def test_pages_render_as_on_github_and_linked_files_become_pages(self) -> None:
        self.write("deploy/job.yaml", "name: <job>\n")
        self.write("docs/a.md", "# A\n## `--max` & more\n## A\nText\n- one\n  - [two](../deploy)\n\n| x |\n|---|\n| `a\\|b` |\n")
        self.build(0)
        html = (self.root / "out/a.html").read_text()
        for part in ('id="--max--more"', 'id="a-1"', '<li>one\n<ul>\n<li><a href="repository/deploy.html">', "<code>a|b</code>"):
            self.assertIn(part, html)
        self.assertIn('href="deploy/job.yaml.html"', (self.root / "out/repository/deploy.html").read_text())
        self.assertIn("name: &lt;job&gt;", (self.root / "out/repository/deploy/job.yaml.html").read_text())

    def test_broken_links_and_unlisted_pages_fail_the_build(self) -> None:
        self.write("docs/a.md", "# A\n[1](gone.md) [2](#gone) [3](../NEWS.md#gone) [4](../../outside) ![5](gone.png)\n")
        self.write("docs/unlisted.md", "# Unlisted\n")
        self.write("NEWS.md", "# News\n")
        output = self.build(1)
        for link in ("gone.md", "../../outside", "gone.png"):
            self.assertIn(f"docs/a.md: {link}: no such file", output)
        for link in ("#gone", "../NEWS.md#gone"):
            self.assertIn(f"docs/a.md: {link}: no such heading", output)
        self.assertIn("- unlisted.md", output)
        self.assertIn("Aborted with 6 warnings", output)

    def test_a_directory_with_other_files_is_not_replaced(self) -> None:
        self.write("out/notes.txt", "")
        self.assertIn("has other files than the manual", self.build(1))
        self.assertTrue((self.root / "out/notes.txt").exists())
