"""exec, attach, port-forward and logs with each WebSocket subprotocol that Kubernetes accepts, and with none."""

import base64
import json
import unittest

import api
import websocket

V4_BASE64 = "v4.base64.channel.k8s.io"


class Channels:
    def __init__(self, path, subprotocol):
        self.socket = api.connect(path, *filter(None, [subprotocol]))
        assert self.socket.getheaders().get("sec-websocket-protocol") == subprotocol
        self.is_base64 = "base64" in (subprotocol or "")

    def send(self, data):
        if self.is_base64:
            self.socket.send("0" + base64.b64encode(data).decode())
        else:
            self.socket.send_binary(b"\0" + data)

    def read_to_close(self):
        messages, code = api.read_to_close(self.socket)
        assert code == 1000
        assert all(isinstance(message, str if self.is_base64 else bytes) for message in messages), messages
        if self.is_base64:
            return [bytes([int(message[0])]) + base64.b64decode(message[1:]) for message in messages]
        return messages


class Subprotocols(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        server = f"""
import socket
listener = socket.create_server(("127.0.0.1", {api.PORT}))
print("listening", flush=True)
while True:
    with listener.accept()[0] as connection:
        connection.sendall(connection.recv(100).upper())
"""
        cls.pod = api.Pod("server", f"exec /usr/bin/python3 -c '{server}'")
        cls.addClassCleanup(cls.pod.delete)
        api.eventually(cls.pod.log)

    def exec(self, subprotocol, code):
        """Returns what the status channel carries."""
        path = self.pod.exec_path(f"head -c 2; echo oh >&2; exit {code}", "stdin", "stdout", "stderr")
        channels = Channels(path, subprotocol)
        channels.send(b"\xff\xfe")
        messages = channels.read_to_close()
        self.assertEqual((api.channel(messages, 1), api.channel(messages, 2)), (b"\xff\xfe", b"oh\n"))
        return api.channel(messages, 3)

    def test_exec_since_v4_ends_with_a_status(self):
        for subprotocol in [api.V5, api.V4, V4_BASE64]:
            with self.subTest(subprotocol):
                self.assertEqual(json.loads(self.exec(subprotocol, 0))["status"], "Success")
                causes = json.loads(self.exec(subprotocol, 3))["details"]["causes"]
                self.assertEqual(causes, [{"reason": "ExitCode", "message": "3"}])

    def test_exec_before_v4_reports_only_errors(self):
        for subprotocol in [None, "channel.k8s.io", "base64.channel.k8s.io"]:
            with self.subTest(subprotocol):
                self.assertEqual(self.exec(subprotocol, 0), b"")
                self.assertRegex(self.exec(subprotocol, 3), b"^command terminated with non-zero exit code.* 3$")

    def test_attach_without_a_subprotocol(self):
        pod = api.Pod("attach", "read word; echo heard $word", stdin=True)
        channels = Channels(f"{pod.path}/attach?stdin=true&stdout=true", None)
        channels.send(b"hello\n")
        self.assertEqual(api.channel(channels.read_to_close(), 1), b"heard hello\n")

    def test_port_forward(self):
        port = api.PORT.to_bytes(2, "little")
        for subprotocol in [None, api.V5, api.V4, V4_BASE64]:
            with self.subTest(subprotocol):
                channels = Channels(f"{self.pod.path}/portforward?ports={api.PORT}", subprotocol)
                channels.send(b"hello")
                self.assertEqual(channels.read_to_close(), [b"\0" + port, b"\1" + port, b"\0HELLO"])

    def test_logs(self):
        path = f"{self.pod.path}/log"
        for subprotocols in [[], ["binary.k8s.io"]]:
            self.assertEqual(api.read_to_close(api.connect(path, *subprotocols)), ([b"", b"listening\n"], 1000))
        encoded = base64.b64encode(b"listening\n").decode()
        self.assertEqual(api.read_to_close(api.connect(path, "base64.binary.k8s.io")), (["", encoded], 1000))

    def test_an_unknown_subprotocol_is_rejected(self):
        for path in [
            self.pod.exec_path("true", "stdout"),
            f"{self.pod.path}/portforward?ports=1",
            f"{self.pod.path}/log",
        ]:
            with self.subTest(path), self.assertRaisesRegex(websocket.WebSocketBadStatusException, "400.*negotiate"):
                api.connect(path, "v9.channel.k8s.io")
