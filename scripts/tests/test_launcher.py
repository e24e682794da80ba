"""Starts shell scripts in place of the daemons."""

import sys
import tempfile
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent))
from launcher import Daemon, DevCluster, Failure  # noqa: E402


class Launcher(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)

    def start(self, script):
        daemon = Daemon("server", ["sh", "-c", script], self.root / "log")
        self.addCleanup(daemon.stop)
        return daemon

    def test_a_cluster_has_the_urls_of_the_whole_ready_line(self):
        raftsman = self.root / "raftsman"
        raftsman.write_text("#!/bin/sh\necho not ready >&2; printf 'ready api=a'; sleep 0.5; echo ' client=b'; exec sleep 60")
        raftsman.chmod(0o755)
        cluster = DevCluster(raftsman, self.root / "data")
        cluster.process.stop()
        self.assertEqual(cluster.urls, {"api": "a", "client": "b"})

    def test_an_exit_is_reported_with_its_output(self):
        with self.assertRaisesRegex(Failure, "server exited with code 3:\nport in use"):
            self.start("echo port in use >&2; exit 3").wait_until_ready()

    def test_a_restart_does_not_take_the_earlier_line_for_its_own(self):
        self.start("echo ready; exec sleep 60").wait_until_ready()
        with self.assertRaisesRegex(Failure, "timed out"):
            self.start("exec sleep 60").wait_until_ready(timeout=0.3)
