"""Input that is cut short never ends with an EOF, and output is not cut short for a client that reads late."""

import json
import socket
import struct
import time
import unittest

import api
import spdy

PART = b"the first half\n"
# The shell's own `read` sees an EOF at once, before a kill that comes a moment later.
# The echo comes last, because the client may get the reader killed as soon as it arrives.
READER = "while read -r line; do echo $line >> part; echo $line; done; echo EOF >> part"


def send_part(connection):
    """Returns when the reader has stored and echoed it."""
    connection.send_binary(b"\0" + PART)
    while not connection.recv().endswith(PART):
        pass


def reset(connection):
    """What a closed socket does when output arrives, even if it still has input and a Close frame to send."""
    connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.shutdown()


class InterruptedStreams(unittest.TestCase):
    def pod(self, name, *script, **container):
        pod = api.Pod(name, *script, **container)
        self.addCleanup(pod.delete)
        return pod

    def reader(self, pod, name):
        """The path of a command that holds a lock for as long as it runs."""
        return pod.exec_path(f"mkdir {name}; cd {name}; exec 9> lock; flock 9; {READER}", "stdin", "stdout")

    def assert_no_eof(self, pod, name):
        with self.subTest(name):
            self.assertEqual(pod.run(f"flock {name}/lock cat {name}/part"), PART.decode())

    def test_exec(self):
        pod = self.pod("exec")
        for name, subprotocols in {"v4": [api.V4], "v5": [api.V5], "none": []}.items():
            connection = api.connect(self.reader(pod, name), *subprotocols)
            send_part(connection)
            reset(connection)
        connection = api.connect(self.reader(pod, "half-frame"), api.V4)
        send_part(connection)
        connection.sock.sendall(b"\x82\xe4" + bytes(4) + b"\0less than 100 bytes")
        api.send_fin(connection)
        session = spdy.Session(self.reader(pod, "spdy"))
        for stream, kind in {1: b"error", 3: b"stdin", 5: b"stdout"}.items():
            session.open(stream, kind)
        session.send(3, PART)
        pod.wait_for_file("spdy/part")
        session.reset(3)
        session.leave()
        for name in pod.run("ls").split():
            self.assert_no_eof(pod, name)
        self.assertIn("its client disconnected before the end of stdin", pod.warning("ExecKilled"))

    def test_a_command_is_killed_before_its_stdin_closes(self):
        pod = self.pod("killed")
        for name in "abcde":
            connection = api.connect(self.reader(pod, name), api.V4)
            send_part(connection)
            # A frame with a reserved opcode.
            connection.sock.sendall(b"\x83\x80" + bytes(4))
            self.assertEqual(json.loads(api.channel(api.read_to_close(connection)[0], 3))["status"], "Failure")
            self.assert_no_eof(pod, name)

    def test_attach_can_be_resumed(self):
        pod = self.pod("attach", f"{READER}; sleep 600", stdin=True, stdinOnce=True)
        path = f"{pod.path}/attach?stdin=true&stdout=true"
        connection = api.connect(path, api.V4)
        send_part(connection)
        reset(connection)
        self.assertIn("stays open", pod.warning("StdinInterrupted"))
        connection = api.connect(path, api.V4)
        connection.send_binary(b"\0the rest\n")
        connection.close(timeout=api.TIMEOUT)
        api.eventually(lambda: "EOF" in pod.run("cat part"))
        self.assertEqual(pod.run("cat part"), f"{PART.decode()}the rest\nEOF\n")

    def test_port_forward(self):
        server = f"""
import socket
listener = socket.create_server(("127.0.0.1", {api.PORT}))
print("listening", flush=True)
connection = listener.accept()[0]
try:
    while data := connection.recv(100):
        connection.sendall(data)
    print("EOF")
except ConnectionResetError:
    print("reset")
"""
        pod = self.pod("forward", f"/usr/bin/python3 -c '{server}'")
        api.eventually(pod.log)
        connection = api.connect(f"{pod.path}/portforward?ports={api.PORT}", api.V4)
        send_part(connection)
        reset(connection)
        self.assertEqual(api.eventually(lambda: pod.log().removeprefix("listening\n")), "reset\n")

    def test_output_waits_for_a_client_that_reads_late(self):
        pod = self.pod("output")
        # More than the client's socket takes, so the rest waits in the server's.
        size = 500_000
        connection = api.connect(pod.exec_path(f"head -c {size} /dev/zero; echo > done", "stdout"), api.V5)
        pod.wait_for_file("done")
        # Longer than the server reads from a client that has disconnected.
        time.sleep(3)
        connection.ping()
        messages, code = api.read_to_close(connection)
        self.assertEqual((len(api.channel(messages, 1)), code), (size, 1000))
