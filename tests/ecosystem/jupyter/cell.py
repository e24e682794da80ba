"""Runs one cell in the first kernel of a Jupyter server on 127.0.0.1, and prints its output.

    cell.py PORT TOKEN CODE [--stay]

With --stay, it then keeps its connection until that breaks.
"""

import json
import sys
import urllib.request
import uuid
from typing import Any

import websocket


def main(port: str, token: str, code: str, *flags: str) -> None:
    headers = {"Authorization": f"token {token}"}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def kernels(body: bytes | None) -> Any:
        return json.load(opener.open(urllib.request.Request(f"http://127.0.0.1:{port}/api/kernels", body, headers), timeout=60))

    kernel = (kernels(None) or [kernels(b"{}")])[0]
    socket = websocket.create_connection(f"ws://127.0.0.1:{port}/api/kernels/{kernel['id']}/channels", header=headers, timeout=120)
    header = {"msg_id": uuid.uuid4().hex, "msg_type": "execute_request", "session": uuid.uuid4().hex, "username": "", "version": "5.3"}
    content = {"code": code, "silent": False}
    socket.send(json.dumps({"header": header, "parent_header": {}, "metadata": {}, "channel": "shell", "content": content}))
    while True:
        message = json.loads(socket.recv())
        if message["parent_header"].get("msg_id") != header["msg_id"]:
            continue
        if message["msg_type"] == "stream":
            print(message["content"]["text"], end="", flush=True)
        elif message["msg_type"] == "error":
            sys.exit(message["content"]["evalue"])
        elif message["content"].get("execution_state") == "idle" and "--stay" not in flags:
            return


if __name__ == "__main__":
    main(*sys.argv[1:])
