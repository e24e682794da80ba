//! Reads and writes API objects for a test, without starting kubectl. A `kind` is any name that kubectl accepts.

use std::sync::Mutex;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::cluster::Client;
use crate::connection::{Error, Request};

/// The resources that discovery has listed, the preferred version first.
static RESOURCES: Mutex<Vec<Resource>> = Mutex::new(Vec::new());

#[derive(Clone)]
struct Resource {
    api_version: String,
    kind: String,
    plural: String,
    short_names: Vec<String>,
    namespaced: bool,
}

impl Resource {
    fn is_named(&self, name: &str) -> bool {
        self.kind.eq_ignore_ascii_case(name)
            || self.plural == name
            || self.short_names.iter().any(|short| short == name)
    }

    fn collection(&self, namespace: &str) -> String {
        let scope = if self.namespaced { format!("/namespaces/{namespace}") } else { String::new() };
        format!("{}{scope}/{}", prefix(&self.api_version), self.plural)
    }
}

fn prefix(api_version: &str) -> String {
    format!("/{}/{api_version}", if api_version.contains('/') { "apis" } else { "api" })
}

fn array(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Removes what `kubectl get` hides.
pub(crate) fn without_managed_fields(mut object: Value) -> Value {
    object["metadata"].as_object_mut().map(|metadata| metadata.remove("managedFields"));
    object
}

/// Which objects of a kind to list or watch.
#[derive(Clone, Copy, Debug)]
pub enum Selector<'a> {
    Labels(&'a str),
    Fields(&'a str),
}

impl<'a> From<&'a str> for Selector<'a> {
    fn from(labels: &'a str) -> Self {
        Selector::Labels(labels)
    }
}

impl<'a> From<&'a String> for Selector<'a> {
    fn from(labels: &'a String) -> Self {
        Selector::Labels(labels)
    }
}

#[track_caller]
fn expect<T>(result: Result<T, Error>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

impl Client {
    /// The body of any path, such as `/metrics`.
    pub fn get_raw(&self, path: &str) -> Result<String, Error> {
        Request::get(path).call(self.kubeconfig().as_ref())
    }

    fn call(&self, request: Request) -> Result<Value, Error> {
        let body = request.call(self.kubeconfig().as_ref())?;
        Ok(without_managed_fields(serde_json::from_str(&body).expect("the API responds with JSON")))
    }

    fn discover(&self) -> Result<Vec<Resource>, Error> {
        let groups = self.call(Request::get("/apis"))?;
        let versions = array(&groups["groups"]).iter().flat_map(|group| array(&group["versions"]));
        let mut found = Vec::new();
        for api_version in ["v1".to_owned()].into_iter().chain(versions.map(|version| text(&version["groupVersion"]))) {
            let listed = self.call(Request::get(&prefix(&api_version)))?;
            found.extend(array(&listed["resources"]).iter().map(|resource| Resource {
                api_version: api_version.clone(),
                kind: text(&resource["kind"]),
                plural: text(&resource["name"]),
                short_names: array(&resource["shortNames"]).iter().map(text).collect(),
                namespaced: resource["namespaced"] == true,
            }));
        }
        found.retain(|resource| !resource.plural.contains('/'));
        Ok(found)
    }

    fn resource(&self, kind: &str, api_version: Option<&str>) -> Result<Resource, Error> {
        let matches = |known: &&Resource| known.is_named(kind) && api_version.is_none_or(|v| v == known.api_version);
        let known = || RESOURCES.lock().expect("no thread panics with the lock");
        if let Some(resource) = known().iter().find(matches) {
            return Ok(resource.clone());
        }
        let discovered = self.discover()?;
        let resource = discovered.iter().find(matches).cloned();
        *known() = discovered;
        Ok(resource.unwrap_or_else(|| panic!("the server has no resource {kind} in {api_version:?}")))
    }

    fn path(&self, kind: &str, name: &str) -> Result<String, Error> {
        Ok(format!("{}/{name}", self.resource(kind, None)?.collection(&self.namespace)))
    }

    pub fn try_get(&self, kind: &str, name: &str) -> Result<Value, Error> {
        self.call(Request::get(&self.path(kind, name)?))
    }

    #[track_caller]
    pub fn get(&self, kind: &str, name: &str) -> Value {
        expect(self.try_get(kind, name))
    }

    /// The object, unless the server responds with NotFound.
    #[track_caller]
    pub fn find(&self, kind: &str, name: &str) -> Option<Value> {
        match self.try_get(kind, name) {
            Err(error) if error.is_not_found() => None,
            found => Some(expect(found)),
        }
    }

    /// The selected objects, and the request that watches them from there on.
    pub(crate) fn list_for_watch(&self, kind: &str, selector: Selector) -> Result<(Vec<Value>, Request), Error> {
        let resource = self.resource(kind, None)?;
        let (key, value) = match selector {
            Selector::Labels(labels) => ("labelSelector", labels),
            Selector::Fields(fields) => ("fieldSelector", fields),
        };
        let path =
            format!("{}?{key}={}", resource.collection(&self.namespace), utf8_percent_encode(value, NON_ALPHANUMERIC));
        let mut list = self.call(Request::get(&path))?;
        let mut items: Vec<Value> = list["items"].as_array_mut().map(std::mem::take).expect("a list has items");
        for item in &mut items {
            (item["apiVersion"], item["kind"]) = (json!(resource.api_version), json!(resource.kind));
        }
        let watch = format!("{path}&watch=true&resourceVersion={}", text(&list["metadata"]["resourceVersion"]));
        Ok((items.into_iter().map(without_managed_fields).collect(), Request::get(&watch)))
    }

    /// The selected objects. A string is a label selector, and `""` selects all.
    pub fn try_list<'a>(&self, kind: &str, selector: impl Into<Selector<'a>>) -> Result<Vec<Value>, Error> {
        Ok(self.list_for_watch(kind, selector.into())?.0)
    }

    #[track_caller]
    pub fn list<'a>(&self, kind: &str, selector: impl Into<Selector<'a>>) -> Vec<Value> {
        expect(self.try_list(kind, selector))
    }

    /// Creates an object, or each item of a `List`. Like kubectl, it rejects unknown fields.
    pub fn try_create(&self, object: &Value) -> Result<(), Error> {
        if object["kind"] == "List" {
            return array(&object["items"]).iter().try_for_each(|item| self.try_create(item));
        }
        let resource = self.resource(&text(&object["kind"]), object["apiVersion"].as_str())?;
        let collection = resource.collection(object["metadata"]["namespace"].as_str().unwrap_or(&self.namespace));
        self.call(Request::write("POST", &format!("{collection}?fieldValidation=Strict"), object)).map(drop)
    }

    #[track_caller]
    pub fn create(&self, object: &Value) {
        expect(self.try_create(object));
    }

    /// Creates the objects of a JSON or YAML manifest.
    #[track_caller]
    pub fn create_from(&self, manifest: &str) {
        let objects = serde_json::from_str(manifest).map(|object| vec![object]);
        let objects: Vec<Value> = objects.or_else(|_| serde_saphyr::from_multiple(manifest)).expect("a valid manifest");
        assert!(!objects.is_empty(), "the manifest is empty");
        for object in &objects {
            self.create(object);
        }
    }

    /// Creates the client's own namespace.
    #[track_caller]
    pub fn create_namespace(&self) {
        self.create(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace}}));
    }

    /// Applies a JSON merge patch. `name` may end in a subresource, as in `pi/status`.
    #[track_caller]
    pub fn patch(&self, kind: &str, name: &str, patch: &Value) {
        expect(self.call(Request::write("PATCH", &expect(self.path(kind, name)), patch)));
    }

    /// Starts to delete an object and, in the background, its dependents. See also [`Client::delete`].
    #[track_caller]
    pub fn start_delete(&self, kind: &str, name: &str) {
        let options = json!({"propagationPolicy": "Background"});
        expect(self.call(Request::write("DELETE", &expect(self.path(kind, name)), &options)));
    }

    /// The log of a container, by default the Pod's first.
    pub fn logs(&self, pod: &str, container: Option<&str>) -> Result<String, Error> {
        let container = match container {
            Some(container) => container.to_owned(),
            None => text(&self.try_get("pod", pod)?["spec"]["containers"][0]["name"]),
        };
        self.get_raw(&format!("{}/log?container={container}", self.path("pod", pod)?))
    }
}
