"""Plain HTTP and WebSocket access to the cluster that the environment names."""

import http.client
import json
import os
import pathlib
import socket
import ssl
import time
import urllib.parse

import websocket

DATA = pathlib.Path(os.environ["DATA"])
NAMESPACE = os.environ["NAMESPACE"]
ADDRESS = urllib.parse.urlparse(os.environ["API"])
# Free, and outside the range from which outgoing connections take their ports.
PORT = int(os.environ["PORT"])
TOKEN = (DATA / "admin.token").read_text().strip()
TLS = ssl.create_default_context(cafile=DATA / "pki/ca.crt")
CORE = f"/api/v1/namespaces/{NAMESPACE}"
V4, V5 = "v4.channel.k8s.io", "v5.channel.k8s.io"
TIMEOUT = 120


def request(method, path, body=None, **headers):
    """Returns the status code and the decoded body."""
    connection = http.client.HTTPSConnection(ADDRESS.netloc, context=TLS, timeout=TIMEOUT)
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json", **headers}
    connection.request(method, path, body and json.dumps(body), headers)
    response = connection.getresponse()
    data = response.read()
    connection.close()
    return response.status, json.loads(data) if data.startswith(b"{") else data


def create(path, name, metadata=None, **fields):
    code, created = request("POST", path, {"metadata": {"name": name, **(metadata or {})}, **fields})
    assert code == 201, created
    return created


def eventually(check):
    """Returns the first true result of `check`."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := check()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.1)
    return result


def connect(path, *subprotocols, token=TOKEN, **headers):
    if token:
        headers["Authorization"] = f"Bearer {token}"
    url = f"wss://{ADDRESS.netloc}{path}"
    options = {"sslopt": {"context": TLS}, "timeout": TIMEOUT, "skip_utf8_validation": True}
    return websocket.create_connection(url, subprotocols=list(subprotocols), header=headers, **options)


def read_to_close(socket):
    """Returns the remaining messages, as str or bytes by their type, and the close code."""
    messages = []
    while True:
        opcode, data = socket.recv_data()
        if opcode == websocket.ABNF.OPCODE_CLOSE:
            socket.shutdown()
            return messages, int.from_bytes(data[:2], "big")
        messages.append(data.decode() if opcode == websocket.ABNF.OPCODE_TEXT else data)


def channel(messages, number):
    return b"".join(message[1:] for message in messages if message[0] == number)


def send_fin(connection):
    """Disconnects without a Close frame. A plain close would send a reset instead if a heartbeat were unread."""
    connection.sock.shutdown(socket.SHUT_WR)
    connection.shutdown()


class Pod:
    """A running Pod with an empty directory, /scratch, as its working directory."""

    def __init__(self, name, script="sleep 600", **container):
        self.name, self.path = name, f"{CORE}/pods/{name}"
        container = {"name": "main", "image": "any", "command": ["sh", "-c", script], **container}
        container |= {"workingDir": "/scratch", "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}]}
        spec = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "containers": [container]}
        create(f"{CORE}/pods", name, spec=spec | {"volumes": [{"name": "scratch", "emptyDir": {}}]})
        eventually(lambda: request("GET", self.path)[1]["status"]["phase"] != "Pending")

    def exec_path(self, script, *streams):
        query = [("command", word) for word in ("sh", "-c", script)] + [(stream, "true") for stream in streams]
        return f"{self.path}/exec?{urllib.parse.urlencode(query)}"

    def run(self, script):
        messages, _ = read_to_close(connect(self.exec_path(script, "stdout"), V4))
        return channel(messages, 1).decode()

    def wait_for_file(self, name):
        return eventually(lambda: self.run(f"cat {name}"))

    def warning(self, reason):
        """Waits for an event, and returns its message."""
        selector = urllib.parse.quote(f"reason={reason},involvedObject.name={self.name}")
        return eventually(lambda: request("GET", f"{CORE}/events?fieldSelector={selector}")[1]["items"])[0]["message"]

    def log(self):
        return request("GET", f"{self.path}/log")[1].decode()

    def delete(self):
        request("DELETE", self.path)
