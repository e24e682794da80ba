"""Packs a stub executable, and runs the maintainer scripts below a temporary root."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
CACHE = os.environ.get("RAFTSMAN_CACHE", str(Path.home() / ".cache/raftsman"))


def setUpModule() -> None:
    # The tests' own environment lacks the settings of pip.
    subprocess.run([TOP / "scripts/site.sh", "install"], check=True)


class Packaging(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)
        self.stub("raftsman", '[ "$1" != generate ] || touch "$3/raftsman.1"; echo raftsman 1.0.0-rc1')
        self.stub("objdump", "echo NEEDED libc.so.6; echo GLIBC_2.4 GLIBC_2.38")
        self.stub("cargo", "echo 'crate v1: MIT'")

    def write(self, name: str, text: str = "") -> Path:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def stub(self, name: str, script: str) -> None:
        self.write(f"bin/{name}", f"#!/bin/sh\n{script}\n").chmod(0o755)

    def shell(self, script: str, code: int = 0) -> str:
        path = f"{self.root}/bin:{TOP}/scripts:{os.environ['PATH']}"
        env = {"PATH": path, "HOME": str(self.root), "SOURCE_DATE_EPOCH": "1700000000", "RAFTSMAN_CACHE": CACHE}
        ran = subprocess.run(["sh", "-ec", script], cwd=self.root, env=env, capture_output=True, text=True, check=False)
        self.assertEqual(ran.returncode, code, ran.stderr)
        return ran.stdout + ran.stderr

    def test_the_packages_need_the_glibc_of_the_executable_and_have_the_same_files(self) -> None:
        self.assertIn("need glibc 2.38 or newer", self.shell("dist.sh bin/raftsman dist"))
        control = self.shell("dpkg-deb --field dist/raftsman_1.0.0-rc1-1_*.deb")
        self.assertIn("Depends: libc6 (>= 2.38),", control)
        self.assertIn("Version: 1.0.0~rc1-1\n", control)
        self.shell("dpkg-deb --extract dist/*.deb deb; mkdir tar; tar -xf dist/*.tar.gz -C tar")
        deb, tar = ({it.read_bytes() for it in (self.root / tree).rglob("*") if it.is_file()} for tree in ("deb", "tar"))
        self.assertTrue(deb == tar)
        self.shell("grep -x '  userns,' deb/usr/share/raftsman/apparmor/raftsman; test ! -e deb/etc/apparmor.d")
        self.shell("grep -x LimitMEMLOCK=infinity deb/lib/systemd/system/raftsman-agent.service")
        self.shell("cd deb/usr/share/doc/raftsman/html; test -s index.html; test -s assets/search-index.js")
        self.shell("grep 'Oliver Nightingale' deb/usr/share/doc/raftsman/html/assets/licenses.txt")

    def test_a_release_keeps_the_oldest_glibc(self) -> None:
        self.assertIn("make dist MAX_GLIBC=2.34", (TOP / ".github/workflows/release.yml").read_text())
        self.assertIn("must run with 2.34", self.shell("MAX_GLIBC=2.34 dist.sh bin/raftsman dist", 1))

    def test_obstacles_are_reported_without_an_executable(self) -> None:
        self.stub("getconf", "echo glibc 2.41")
        self.assertIn("may need its glibc 2.41", self.shell("dist.sh --check dist"))
        self.assertIn("cannot write to", self.shell("dist.sh --check bin/raftsman", 1))
        self.stub("cc", "echo missing.a")
        self.assertIn("libstdc++.a is missing", self.shell("dist.sh --check dist", 1))

    def test_the_profile_is_installed_only_with_apparmor_4(self) -> None:
        for name in ("postinst", "postrm"):
            script = (TOP / "deploy/debian" / name).read_text()
            self.stub(name, re.sub(r"/(etc|usr|run|var)/", rf"{self.root}/\1/", script))
        for name in ("getent", "aa-enabled", "apparmor_parser"):
            self.stub(name, 'echo "$@"')
        for name in ("server.toml", "agent.toml", "apparmor/raftsman"):
            self.write(f"usr/share/raftsman/{name}")
        self.write("etc/apparmor.d/abi/3.0")
        self.shell("postinst configure; test ! -e etc/apparmor.d/raftsman")
        self.write("etc/apparmor.d/abi/4.0")
        self.assertIn("--replace", self.shell("postinst triggered; postrm upgrade; test -e etc/apparmor.d/raftsman"))
        self.assertIn("--remove", self.shell("postrm remove; test ! -e etc/apparmor.d/raftsman"))
        self.stub("apparmor_parser", "exit 1")
        self.assertIn("is not loaded", self.shell("postinst configure"))
