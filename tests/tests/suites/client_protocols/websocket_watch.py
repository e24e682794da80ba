"""Watches over a WebSocket: one event in each message."""

import base64
import json
import unittest

import api
import websocket

MAPS = f"{api.CORE}/configmaps"
INITIAL = "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"


def named(name):
    return f"{MAPS}?watch=true&fieldSelector=metadata.name%3D{name}"


def watchable():
    """The path and kind of each collection that discovery lists with the verb watch."""
    groups = [
        f"/apis/{group['preferredVersion']['groupVersion']}" for group in api.request("GET", "/apis")[1]["groups"]
    ]
    for prefix in ["/api/v1", *groups]:
        for resource in api.request("GET", prefix)[1]["resources"]:
            if "watch" in resource["verbs"]:
                yield f"{prefix}/{resource['name']}", resource["kind"]


class WebSocketWatch(unittest.TestCase):
    def connect(self, *args, **kwargs):
        connection = api.connect(*args, **kwargs)
        self.addCleanup(connection.shutdown)
        return connection

    def event(self, connection):
        message = connection.recv()
        self.assertIsInstance(message, str)
        return json.loads(message)

    def assert_rejected(self, code, *args, **kwargs):
        with self.assertRaises(websocket.WebSocketBadStatusException) as rejected:
            api.connect(*args, **kwargs)
        self.assertEqual(rejected.exception.status_code, code)

    def test_every_kind_ends_its_initial_events_with_a_bookmark(self):
        collections = dict(watchable())
        self.assertLessEqual({"Pod", "Job", "Node", "Event", "Lease"}, set(collections.values()))
        for path, kind in collections.items():
            with self.subTest(path):
                event = self.event(self.connect(f"{path}?{INITIAL}&labelSelector=no-such-label"))
                self.assertEqual((event["type"], event["object"]["kind"]), ("BOOKMARK", kind))
                self.assertEqual(event["object"]["metadata"]["annotations"], {"k8s.io/initial-events-end": "true"})

    def test_events_arrive_one_by_one_and_in_order(self):
        labels = {"labels": {"test": "order"}}
        for name in "ab":
            api.create(MAPS, name, labels, data={"text": "two\nlines"})
        connection = self.connect(f"{MAPS}?watch=true&labelSelector=test%3Dorder")
        api.request("PUT", f"{MAPS}/a", {"metadata": {"name": "a", **labels}})
        api.request("DELETE", f"{MAPS}/b")
        events = [self.event(connection) for _ in range(4)]
        seen = [(event["type"], event["object"]["metadata"]["name"]) for event in events]
        self.assertEqual(seen, [("ADDED", "a"), ("ADDED", "b"), ("MODIFIED", "a"), ("DELETED", "b")])

    def test_protobuf_is_binary_and_has_no_length_prefix(self):
        api.create(MAPS, "binary")
        message = self.connect(named("binary"), Accept="application/vnd.kubernetes.protobuf").recv()
        self.assertRegex(message, rb"(?s)^\x0a\x05ADDED\x12.{2,5}k8s\x00.*ConfigMap.*binary")

    def test_the_timeout_closes_normally(self):
        self.assertEqual(api.read_to_close(api.connect(f"{named('none')}&timeoutSeconds=1")), ([], 1000))

    def test_ping_and_close_are_answered(self):
        connection = self.connect(named("none"))
        connection.send("ignored")
        connection.ping("anybody")
        api.eventually(lambda: connection.recv_frame().data == b"anybody")
        connection.send_close()
        reply = api.eventually(
            lambda: (frame := connection.recv_frame()).opcode == websocket.ABNF.OPCODE_CLOSE and frame
        )
        self.assertEqual(reply.data, (1000).to_bytes(2, "big"))

    def test_an_expired_revision_is_an_error_event(self):
        messages, code = api.read_to_close(api.connect(f"{MAPS}?watch=true&resourceVersion=1&timeoutSeconds=60"))
        events = [json.loads(message) for message in messages]
        self.assertEqual([(event["type"], event["object"].get("code")) for event in events], [("ERROR", 410)])
        self.assertEqual(code, 1000)

    def test_errors_before_the_upgrade_are_http_errors(self):
        self.assert_rejected(400, f"{MAPS}?watch=true&labelSelector=%21%21")
        self.assert_rejected(401, named("none"), token="wrong")
        self.assert_rejected(403, named("none"), token=None)

    def test_a_bearer_token_in_a_subprotocol(self):
        def bearer(token):
            return "base64url.bearer.authorization.k8s.io." + base64.urlsafe_b64encode(token.encode()).decode().rstrip("=")

        api.create(MAPS, "bearer")
        good, other = bearer(api.TOKEN), "base64.binary.k8s.io"
        connection = self.connect(named("bearer"), good, other, token=None)
        self.assertEqual(connection.getsubprotocol(), other)
        self.assertEqual(self.event(connection)["type"], "ADDED")
        for subprotocols in [[bearer("wrong"), other], [good], [good, good, other], [good + "!", other]]:
            self.assert_rejected(401, named("bearer"), *subprotocols, token=None)
