"""The messages between the client, a warm worker's supervisor and its child.

Each attempt of a call has a new number. A worker keeps an outcome until it is acknowledged, and begins each session
with HELLO, so a new session repeats no call.
"""

from struct import Struct

# The worker's files: its socket, and the blobs that it has received.
DIRECTORY = "/work/.raftsman-results"
SOCKET = f"{DIRECTORY}/socket"
# This variable has the worker's limits in seconds, separated by spaces: idle, without a client, and for a call (0: none).
LIMITS = "RAFTSMAN_WORKER_LIMITS"

# From the client.
FUNCTION = 0  # With the pickled function of the calls that follow.
CALL = 1  # With the pickled `(args, kwargs)`.
CHUNK = 2  # With a pickled list of `args`. The result is a list too.
PIECE = 3  # With a part of a blob.
BLOB = 4  # With the digest of the preceding pieces.
DROP = 5  # With the digest of a blob that is no longer needed.
ACKNOWLEDGE = 6
KILL = 7  # Ends a call, even a running one.
EXIT = 8

# From the worker.
HELLO = 16  # With the marshalled numbers of its calls, digests of its blobs, and MiB of memory.
HEARTBEAT = 17
LEAVING = 18  # It takes no more calls. The number is its exit code.
# These end a call's attempt.
RETURNED = 19  # With the pickled result.
RAISED = 20  # With the data of `pickling.report`.
CRASHED = 21  # With a text that says how its process ended.
TIMED_OUT = 22
RELEASED = 23  # It has not started.
STOPPED = 24  # It was told to stop.

# From the child, once it has run the initializer.
READY = 32

# Kind, the call's number, for how many seconds it has run, and the length of the data that follows.
HEADER = Struct("<BQfQ")

Frame = tuple[int, int, float, bytes]


def header(kind: int, number: int = 0, length: int = 0, seconds: float = 0.0) -> bytes:
    return HEADER.pack(kind, number, seconds, length)


def encode(kind: int, number: int = 0, data: bytes = b"") -> bytes:
    return header(kind, number, len(data)) + data


class Decoder:
    def __init__(self) -> None:
        self.buffer = bytearray()

    def feed(self, data: bytes) -> list[Frame]:
        """Returns the frames that are complete now."""
        self.buffer += data
        frames = []
        start = 0
        with memoryview(self.buffer) as view:
            while (body := start + HEADER.size) <= len(view):
                kind, number, seconds, length = HEADER.unpack_from(view, start)
                if body + length > len(view):
                    break
                start = body + length
                frames.append((kind, number, seconds, bytes(view[body:start])))
        del self.buffer[:start]
        return frames
