import subprocess
import unittest
from pathlib import Path

DAEMONS = Path(__file__).resolve().parents[1] / "daemons.sh"


class RemoveWork(unittest.TestCase):
    def test_looks_for_no_mounts_without_a_directory(self):
        # The function lists no mounts, so nothing is unmounted even if the guard is missing.
        script = 'findmnt() { echo listed >&2; }; . "$0"; remove_work'
        ran = subprocess.run(["bash", "-c", script, DAEMONS], capture_output=True, text=True, check=False)
        self.assertNotIn("listed", ran.stderr)
        self.assertIn("work: parameter null or not set", ran.stderr)
