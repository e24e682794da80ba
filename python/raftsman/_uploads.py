"""Gets back what the executor has uploaded for a Job."""

import tempfile
from dataclasses import dataclass
from pathlib import Path

from ._cli import Cli
from ._errors import ClusterError
from ._payload import STEM
from ._watch import Event

# Below /work, the file that identifies each upload. Release 0.4 put everything in one directory.
CALLS = (f".raftsman/calls/{STEM}.calls", f".raftsman/{STEM}.calls")
CODE = (f".raftsman/code/{STEM}.py", f".raftsman/{STEM}.py")


@dataclass(frozen=True)
class Upload:
    digest: str
    directory: Path


class Uploads:
    """Downloads into a directory that the caller removes."""

    def __init__(self, cli: Cli, job: Event, directory: Path) -> None:
        self._cli = cli
        self._job = job
        self._directory = directory
        self._downloaded: dict[str, Path] = {}

    def calls(self) -> Upload:
        return self._find(CALLS, self._job["uploads"][::-1], "arguments")

    def code(self) -> Upload:
        *others, last = self._job["uploads"]
        return self._find(CODE, [*others[-1:], last, *others[-2::-1]], "function")

    def _find(self, paths: tuple[str, ...], digests: list[str], what: str) -> Upload:
        """The executor's uploads are the last two, unless `job retry --upload` has added others."""
        problem = "none of its uploads has them"
        for digest in digests:
            try:
                root = self._download(digest)
            except ClusterError as error:
                problem = str(error)
                continue
            for path in paths:
                if (root / path).exists():
                    return Upload(digest, (root / path).parent)
        raise ClusterError(f"cannot get the {what} of Job {self._job['name']}: {problem}")

    def _download(self, digest: str) -> Path:
        if digest not in self._downloaded:
            root = tempfile.mkdtemp(dir=self._directory)
            self._cli.text("download", digest, root, noun="files")
            self._downloaded[digest] = Path(root)
        return self._downloaded[digest]
