"""The response to a DELETE has, for each kind, the type that clients generated from Kubernetes' OpenAPI expect."""

import unittest

import api

CONTAINERS = [{"name": "main", "image": "any"}]
# No scheduler takes such a Pod, so it has no grace period.
POD = {"restartPolicy": "Never", "schedulerName": "nobody", "containers": CONTAINERS}
JOB = {"suspend": True, "template": {"spec": POD}}
BATCH = f"/apis/batch/v1/namespaces/{api.NAMESPACE}"
CRON_JOB = {"schedule": "0 0 1 1 *", "suspend": True, "jobTemplate": {"spec": JOB}}

# Collection, the fields of an object, and the kind of the response.
KINDS = [
    (f"{api.CORE}/pods", {"spec": POD}, "Pod"),
    (f"{api.CORE}/services", {"spec": {"clusterIP": "None"}}, "Service"),
    (f"{api.CORE}/serviceaccounts", {}, "ServiceAccount"),
    (f"{api.CORE}/podtemplates", {"template": {"spec": POD}}, "PodTemplate"),
    (f"{api.CORE}/configmaps", {}, "Status"),
    (f"{api.CORE}/secrets", {}, "Status"),
    (f"{api.CORE}/events", {"involvedObject": {"kind": "Pod", "namespace": api.NAMESPACE, "name": "p"}}, "Status"),
    (f"{BATCH}/jobs", {"spec": JOB}, "Status"),
    (f"{BATCH}/cronjobs", {"spec": CRON_JOB}, "Status"),
    (f"/apis/coordination.k8s.io/v1/namespaces/{api.NAMESPACE}/leases", {}, "Status"),
]


class DeleteResponses(unittest.TestCase):
    def test_one_object(self):
        for path, fields, kind in KINDS:
            uid = api.create(path, "one", **fields)["metadata"]["uid"]
            for query in ["&dryRun=All", ""]:
                with self.subTest(path + query):
                    code, body = api.request("DELETE", f"{path}/one?propagationPolicy=Background{query}")
                    self.assertEqual((code, body["kind"]), (200, kind))
                    self.assertEqual(body["details" if kind == "Status" else "metadata"]["uid"], uid)
                    self.assertEqual("deletionTimestamp" in body["metadata"], kind == "Pod")
                    self.assertEqual(api.request("GET", f"{path}/one")[0], 200 if query else 404)

    def test_an_object_that_stays_is_returned(self):
        for path, fields, _ in KINDS:
            for name, query, expected in [("held", "", 200), ("accepted", "?orphanDependents=false", 202)]:
                with self.subTest(path + query):
                    created = api.create(path, name, {"finalizers": ["example.com/hold"]}, **fields)
                    code, body = api.request("DELETE", f"{path}/{name}{query}")
                    self.assertEqual((code, body["kind"]), (expected, created["kind"]))
                    self.assertIn("deletionTimestamp", body["metadata"])

    def test_a_collection(self):
        for path, fields, _ in KINDS:
            with self.subTest(path):
                kind = api.create(path, "selected", {"labels": {"delete": "yes"}}, **fields)["kind"]
                api.create(path, "other", **fields)
                code, body = api.request("DELETE", f"{path}?labelSelector=delete&propagationPolicy=Background")
                names = [item["metadata"]["name"] for item in body["items"]]
                self.assertEqual((code, body["kind"], names), (200, f"{kind}List", ["selected"]))
                self.assertEqual(
                    [api.request("GET", f"{path}/{name}")[0] for name in ["selected", "other"]], [404, 200]
                )

    def test_a_namespace(self):
        name = f"{api.NAMESPACE}-deleted"
        api.create("/api/v1/namespaces", name)
        code, body = api.request("DELETE", f"/api/v1/namespaces/{name}")
        self.assertEqual((code, body["kind"], body["status"]["phase"]), (200, "Namespace", "Terminating"))

    def test_the_object_comes_in_the_requested_encoding(self):
        api.create(f"{api.CORE}/serviceaccounts", "binary")
        _, body = api.request(
            "DELETE", f"{api.CORE}/serviceaccounts/binary", Accept="application/vnd.kubernetes.protobuf"
        )
        self.assertRegex(body, rb"(?s)^k8s\x00.*ServiceAccount.*binary")
