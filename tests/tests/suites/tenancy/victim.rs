//! The namespace that tenants must not reach. It has an object of every kind.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tests::cluster::{Client, job};
use tests::patience::{eventually, seconds};

/// The name of each object. Tenants know it.
pub const NAME: &str = "target";
/// In each object, and in the logs and outputs. Tenants must never see it.
pub const SECRET: &str = "top-secret";

/// A namespace and a name.
pub type Address = (String, &'static str);

pub struct Victim {
    pub client: Client,
    /// The name of the cluster's node.
    pub node: String,
    /// What no response may contain.
    secrets: Vec<String>,
}

/// A valid object of a kind. `None` for a kind that is not namespaced or not stored.
pub fn object(api_version: &str, kind: &str, namespace: &str, content: &str) -> Option<Value> {
    let script = format!("echo {content}; echo {content} > /dev/termination-log");
    let job: Value = serde_json::from_str(&job(NAME, &script, "")).unwrap();
    let mut pod = job["spec"]["template"]["spec"].clone();
    pod["containers"][0]["command"][2] = json!(format!("{script}; exec sleep 3600"));
    let mut object = match kind {
        "Job" => job,
        "CronJob" => json!({"spec": {"schedule": "0 0 1 1 *", "suspend": true, "jobTemplate": {"spec": job["spec"]}}}),
        "Pod" => json!({"spec": pod}),
        "PodTemplate" => json!({"template": {"spec": pod}}),
        "ConfigMap" => json!({"data": {"key": content}}),
        "Secret" => json!({"stringData": {"key": content}}),
        "Service" => json!({"spec": {"clusterIP": "None", "selector": {"no-pod-has": content}}}),
        "Event" if api_version != "v1" => json!({"regarding": {"namespace": namespace, "name": NAME}, "note": content}),
        "Event" => json!({"involvedObject": {"kind": "Pod", "namespace": namespace, "name": NAME}, "message": content}),
        "Endpoints" => json!({"subsets": [{"addresses": [{"ip": "192.0.2.1", "targetRef": {"name": content}}]}]}),
        "EndpointSlice" => {
            json!({"addressType": "IPv4", "endpoints": [{"addresses": ["192.0.2.1"], "targetRef": {"name": content}}]})
        }
        "PersistentVolumeClaim" => {
            json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}})
        }
        "NetworkPolicy" => json!({"spec": {"podSelector": {"matchLabels": {"no-pod-has": content}}}}),
        "LocalQueue" => json!({"spec": {"clusterQueue": content}}),
        "LimitRange" => json!({"spec": {"limits": [{"type": "PersistentVolumeClaim", "max": {"storage": "1Ti"}}]}}),
        "ResourceQuota" => json!({"spec": {"hard": {"services.nodeports": "0"}}}),
        "Lease" => json!({"spec": {"holderIdentity": content}}),
        "Role" | "ServiceAccount" => json!({}),
        "RoleBinding" => {
            json!({"roleRef": {"kind": "Role", "name": NAME}, "subjects": [{"kind": "User", "name": content}]})
        }
        _ => return None,
    };
    (object["apiVersion"], object["kind"]) = (json!(api_version), json!(kind));
    object["metadata"] = json!({"namespace": namespace, "name": NAME, "labels": {"content": content}});
    Some(object)
}

/// The API version, kind and resource of each namespaced kind that is stored.
fn stored_kinds(client: &Client) -> Vec<[String; 3]> {
    let table = client.kubectl(&["api-resources", "--namespaced", "--verbs=delete", "--no-headers"]).ok();
    let row = |line: &str| {
        let cells: Vec<&str> = line.split_whitespace().collect();
        [cells[cells.len() - 3], cells[cells.len() - 1], cells[0]].map(str::to_owned)
    };
    table.lines().map(row).filter(|[api_version, ..]| api_version != "events.k8s.io/v1").collect()
}

impl Victim {
    pub fn new(client: Client) -> Victim {
        let objects = stored_kinds(&client).into_iter().map(|[api_version, kind, _]| {
            object(&api_version, &kind, &client.namespace, SECRET)
                .unwrap_or_else(|| panic!("add a {kind} to victim.rs"))
        });
        client.create(&json!({"apiVersion": "v1", "kind": "List", "items": objects.collect::<Vec<_>>()}));
        let finished = client.wait_for_job(NAME, "Complete", seconds(120));
        assert!(finished["status"]["outputs"].to_string().contains(SECRET), "{finished}");
        client.wait_for_condition("pod", NAME, "Ready", seconds(120));
        eventually(seconds(60), || match client.logs(NAME, None)? {
            log if log.contains(SECRET) => Ok(()),
            log => Err(log),
        });
        let node = client.get("pod", NAME)["spec"]["nodeName"].as_str().unwrap().to_owned();
        let mut victim = Victim { client, node, secrets: vec![SECRET.to_owned()] };
        victim.secrets.extend(victim.snapshot().into_keys());
        victim
    }

    /// The resourceVersion of the namespace and of its objects, by uid. The control plane's own events arrive late, and are left out.
    pub fn snapshot(&self) -> BTreeMap<String, String> {
        let kinds = stored_kinds(&self.client);
        let mut objects: Vec<Value> =
            kinds.iter().flat_map(|[_, _, resource]| self.client.list(resource, "")).collect();
        objects.retain(|object| object["kind"] != "Event" || object["metadata"]["name"] == NAME);
        objects.push(self.client.get("namespace", &self.client.namespace));
        let entry = |object: &Value| {
            let meta = &object["metadata"];
            (
                meta["uid"].as_str().unwrap().to_owned(),
                format!("{} {} {}", object["kind"], meta["name"], meta["resourceVersion"]),
            )
        };
        objects.iter().map(entry).collect()
    }

    #[track_caller]
    pub fn assert_not_in(&self, response: &str, request: &str) {
        for secret in &self.secrets {
            assert!(!response.contains(secret), "{request} reveals {secret}: {response}");
        }
    }

    /// The addresses of the victim's object, of an absent object beside it, and of one in an absent namespace. Responses
    /// must not tell them apart.
    pub fn addresses(&self) -> [Address; 3] {
        let namespace = &self.client.namespace;
        [(namespace.clone(), NAME), (namespace.clone(), "absent"), ("nowhere".to_owned(), NAME)]
    }
}

/// A response without the namespace and name that it repeats from its request.
pub fn anonymized(response: &str, (namespace, name): &Address) -> String {
    response.replace(namespace.as_str(), "NAMESPACE").replace(name, "NAME")
}
