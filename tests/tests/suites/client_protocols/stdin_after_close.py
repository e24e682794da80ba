"""What a client has sent before it disconnects reaches the container, however late that reads it."""

import fcntl
import hashlib
import random
import termios
import unittest

import api
import spdy

# More than fits into the pipes and the window between server and agent.
PAYLOAD = random.Random(1).randbytes(3_000_000)
PIECES = [PAYLOAD[start : start + 500_000] for start in range(0, len(PAYLOAD), 500_000)]
DIGEST = f"{hashlib.sha256(PAYLOAD).hexdigest()}  -\n"


def wait_for(name):
    return f"until [ -e {name} ]; do sleep 0.1; done"


def upload(connection, pieces=PIECES):
    for piece in pieces:
        connection.send_binary(b"\0" + piece)


def close(connection):
    """Sends a Close frame without waiting for the reply.

    It does wait until the server's kernel has acknowledged everything. A closed socket discards what it has not sent
    as soon as the server writes to it, and no server can recover that: `interrupted_streams.py` has that case.
    """
    connection.send_close()
    api.eventually(lambda: fcntl.ioctl(connection.sock, termios.TIOCOUTQ, bytes(4)) == bytes(4))
    connection.shutdown()


class StdinAfterClose(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.pod = api.Pod("exec")
        cls.addClassCleanup(cls.pod.delete)

    def late_reader(self, name):
        """The path of a command that reads nothing, and writes nothing, before `check`."""
        script = f"{wait_for(name + '.go')}; echo reading; tee /dev/stderr | sha256sum > {name}"
        return self.pod.exec_path(script, "stdin", "stdout", "stderr")

    def check(self, name, pod=None):
        pod = pod or self.pod
        pod.run(f"touch {name}.go")
        self.assertEqual(pod.wait_for_file(name), DIGEST)

    def test_close_frame(self):
        for name, subprotocols in {"v4": [api.V4], "v5": [api.V5], "none": []}.items():
            with self.subTest(name):
                connection = api.connect(self.late_reader(name), *subprotocols)
                upload(connection)
                close(connection)
                self.check(name)

    def test_end_of_stdin_and_then_a_close_frame(self):
        connection = api.connect(self.late_reader("ended"), api.V5)
        upload(connection)
        connection.send_binary(b"\xff\0")
        close(connection)
        self.check("ended")

    def test_no_close_frame(self):
        connection = api.connect(self.late_reader("lost"), api.V4)
        upload(connection)
        connection.ping()
        connection.recv_frame()
        api.send_fin(connection)
        self.check("lost")

    def test_spdy(self):
        session = spdy.Session(self.late_reader("spdy"))
        session.open(1, b"error")
        session.open(3, b"stdin")
        session.send(3, PIECES[0])
        session.open(5, b"stdout")
        session.open(7, b"stderr")
        for piece in PIECES[1:]:
            session.send(3, piece)
        session.leave()
        self.check("spdy")

    def test_a_command_without_stdin_outlives_a_close(self):
        connection = api.connect(self.pod.exec_path(f"{wait_for('quiet.go')}; echo done > quiet", "stdout"), api.V4)
        connection.close(timeout=api.TIMEOUT)
        self.pod.run("touch quiet.go")
        self.assertEqual(self.pod.wait_for_file("quiet"), "done\n")

    def test_attach(self):
        # The first container sees the end of stdin. The second one keeps its stdin for the next client.
        for name, reader, once in [("once", "cat", True), ("open", f"head -c {len(PAYLOAD)}", False)]:
            with self.subTest(name):
                script = f"{wait_for('sum.go')}; {reader} | sha256sum > sum; sleep 600"
                pod = api.Pod(name, script, stdin=True, stdinOnce=once)
                self.addCleanup(pod.delete)
                connection = api.connect(f"{pod.path}/attach?stdin=true&stdout=true", api.V4)
                upload(connection)
                close(connection)
                self.check("sum", pod)

    def test_port_forward(self):
        server = f"""
import hashlib, socket
listener = socket.create_server(("127.0.0.1", {api.PORT}))
print("listening", flush=True)
print(hashlib.sha256(listener.accept()[0].makefile("rb").read()).hexdigest(), " -")
"""
        pod = api.Pod("forward", f"/usr/bin/python3 -c '{server}'")
        api.eventually(pod.log)
        connection = api.connect(f"{pod.path}/portforward?ports={api.PORT}", api.V4)
        upload(connection)
        connection.close(timeout=api.TIMEOUT)
        self.assertEqual(api.eventually(lambda: pod.log().removeprefix("listening\n")), DIGEST)
