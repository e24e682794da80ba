#!/usr/bin/env python3
"""Records what a release stores and offers, for the test suite `compatibility`.

    scripts/record_release.py record BIN_DIR COMMIT    writes tests/fixtures/releases/COMMIT/
    scripts/record_release.py interface BIN_DIR        prints the interface, one item a line

BIN_DIR holds the release's binaries. The Python package is that of COMMIT, or of the working tree for `interface`.
`record` needs root and openssl; both need `make peers` and scripts/python.sh. The files are:

    interface.txt   commands, flags, variables, config keys, RPCs, message fields, REST resources, metrics and Python names.
                    Only the latest release keeps this file
    dev.tar.gz      the directory of a killed `raftsman dev`: store, PKI, tokens, logs of finished Pods, uploads and results,
                    a webhook, a sweep, a checkpoint, a retired Job, a `--python` CronJob and an executor's outcomes,
                    and the retries, reruns and backfills of recording/runs.py
    dev.snapshot    a snapshot of it
    dev.json        its objects as the release served them, its hash, the webhook's secret, and a valid and a revoked token
    cluster.tar.gz  three killed store members: a purged log, kept snapshots, a replaced member, unapplied entries
    cluster.json    etcdctl commands, and what the release returned for them

Two things differ from what the release wrote: the certificates are signed again for 100 years, and the node's cache lacks the
Python executor's uploads. The keys and tokens in the fixtures protect nothing.
"""

import sys
import tempfile
from pathlib import Path

from recording.data import record_cluster, record_dev
from recording.interface import interface
from recording.processes import kill, run, started

TOP = Path(__file__).resolve().parent.parent
RELEASES = TOP / "tests/fixtures/releases"


def export_python(commit: str, work: Path) -> Path:
    """Returns a directory with the Python package of that commit."""
    run("git", "-C", TOP, "archive", "--output", work / "python.tar", commit, "python/raftsman")
    run("tar", "-xf", work / "python.tar", "-C", work)
    return work / "python"


def main() -> None:
    with tempfile.TemporaryDirectory() as work:
        try:
            match sys.argv[1:]:
                case ["interface", binaries]:
                    print(interface(Path(binaries) / "raftsman", TOP / "python", Path(work)), end="")
                case ["record", binaries, commit]:
                    raftsman = Path(binaries).resolve() / "raftsman"
                    out = RELEASES / commit
                    python_path = export_python(commit, Path(work))
                    out.mkdir(parents=True)
                    for earlier in RELEASES.glob("*/interface.txt"):
                        earlier.unlink()
                    (out / "interface.txt").write_text(interface(raftsman, python_path, Path(work)))
                    record_dev(raftsman, python_path, Path(work), out)
                    record_cluster(raftsman, Path(work), out)
                case _:
                    sys.exit(__doc__)
        finally:
            kill(*started)


if __name__ == "__main__":
    main()
