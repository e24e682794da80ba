"""A command does not outlive its client without limit, and input that the server rejects is not taken for complete."""

import json
import unittest

import api


class AbandonedCommands(unittest.TestCase):
    def pod(self, name):
        pod = api.Pod(name)
        self.addCleanup(pod.delete)
        return pod

    def start(self, pod, name, script, *streams):
        """Starts a command that holds a lock on the file `name` for as long as it runs."""
        script = f"exec 9> {name}; flock 9; echo started; {script}"
        connection = api.connect(pod.exec_path(script, "stdout", *streams), api.V4)
        connection.recv()
        return connection

    def wait_for_exit(self, pod, name):
        self.assertEqual(pod.run(f"flock {name} echo exited"), "exited\n")

    def test_limits(self):
        pod = self.pod("limits")
        self.start(pod, "terminal", "sleep 600", "stdin", "tty").shutdown()
        self.start(pod, "interrupted", "sleep 600").shutdown()
        api.send_fin(self.start(pod, "endless", "cat; yes", "stdin"))
        for name in ["terminal", "interrupted", "endless"]:
            self.wait_for_exit(pod, name)

        def warnings():
            events = api.request("GET", f"{api.CORE}/events?fieldSelector=reason%3DExecKilled")[1]["items"]
            return events if len(events) >= 3 else None

        events = api.eventually(warnings)
        uid = api.request("GET", pod.path)[1]["metadata"]["uid"]
        self.assertEqual({(event["type"], event["involvedObject"]["uid"]) for event in events}, {("Warning", uid)})
        reasons = ["it was still running 5 seconds"] * 2 + ["it wrote more than 64 MiB of output"]
        self.assertCountEqual(
            [event["message"] for event in events],
            [f"Killed an exec command of user admin: {reason} after its client disconnected" for reason in reasons],
        )

    def test_a_message_that_is_too_large_fails_the_command(self):
        pod = self.pod("too-large")
        connection = self.start(pod, "lock", "cat", "stdin")
        # Only the header of a masked binary frame of 33 MiB.
        connection.sock.sendall(b"\x82\xff" + (33 << 20).to_bytes(8, "big") + bytes(4))
        status = json.loads(api.channel(api.read_to_close(connection)[0], 3))
        self.assertEqual(status["status"], "Failure")
        self.assertIn("more than 32 MiB", status["message"])
        self.wait_for_exit(pod, "lock")
