//! What a value consists of, as far as managers share it. Kubernetes' schema says that of each field: a Job's containers are
//! owned one by one, and field by field, but the command of a container as a whole.

use std::borrow::Cow;
use std::collections::BTreeMap;

use proto::schema::{FieldSchema, MessageSchema, Shared};
use serde_json::{Map, Value};

use super::set::Set;

/// Where a value stands in the schema.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    shared: Shared,
    /// The message of the object, or of the list's elements; `None` for scalars and maps.
    message: Option<&'static MessageSchema>,
}

/// A field, entry or element of a value.
pub struct Part<'a> {
    pub value: Cow<'a, Value>,
    pub place: Place,
    /// A field that the schema names, not an entry of a map or an element of a list.
    named: bool,
}

/// What changed between two values.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Difference {
    pub removed: Set,
    /// Added, or no longer the same.
    pub changed: Set,
}

const WHOLE: Place = Place { shared: Shared::Whole, message: None };

impl Place {
    /// That of an object, whose message this is.
    pub fn of(message: &'static MessageSchema) -> Place {
        Place { shared: message.shared, message: Some(message) }
    }

    fn of_field(field: &FieldSchema) -> Place {
        let message = proto::schema::message(field.message_name);
        Place {
            shared: field.shared,
            message: message.filter(|message| !field.map && !message.scalar && !message.wrapper),
        }
    }

    pub fn shared(self) -> Shared {
        self.shared
    }

    pub fn message(self) -> Option<&'static MessageSchema> {
        self.message
    }

    /// Whether one manager has all of the value.
    pub fn is_whole(self) -> bool {
        self.shared == Shared::Whole
    }

    /// That of an element of this list.
    pub fn element(self) -> Place {
        self.message.map_or(WHOLE, Place::of)
    }

    /// That of the field or entry `name`, and whether the schema names it.
    pub fn field(self, name: &str) -> (Place, bool) {
        let field = self.message.and_then(|message| message.field(name));
        field.map_or((WHOLE, false), |field| (Place::of_field(field), true))
    }

    /// The step of a set that leads to an element of this list; the error is Kubernetes' text.
    pub fn step(self, element: &Value) -> Result<String, String> {
        let Shared::Elements(keys) = self.shared else { return Ok(format!("v:{element}")) };
        let mut found = Map::new();
        for key in keys {
            let default = self.message.and_then(|message| message.field(key)).map_or("", |field| field.default);
            match element.get(key) {
                Some(value) => found.insert(key.to_string(), value.clone()),
                None if default.is_empty() => None,
                None => found.insert(key.to_string(), default.into()),
            };
        }
        match found.is_empty() {
            true => Err(format!("associative list with keys has an element that omits all key fields {keys:?}")),
            false => Ok(format!("k:{}", Value::Object(found))),
        }
    }

    /// An object in which nothing is set yet: only what its JSON always has.
    pub fn blank(self) -> Value {
        let fields = self.message.map_or(&[][..], |message| message.fields);
        let blank = |field: &FieldSchema| {
            let place = Place::of_field(field);
            let object = place.shared == Shared::Fields && place.message.is_some();
            (field.json_name.to_string(), if object { place.blank() } else { Value::Null })
        };
        Value::Object(fields.iter().filter(|field| field.always).map(blank).collect())
    }

    /// What managers may own of `value` one by one; nothing where it is owned as a whole.
    pub fn parts(self, value: &Value) -> BTreeMap<String, Part<'_>> {
        let mut parts: BTreeMap<String, Part<'_>> = BTreeMap::new();
        match (self.shared, value) {
            (Shared::Fields, Value::Object(fields)) => {
                parts.extend(fields.iter().map(|(name, value)| {
                    let (place, named) = self.field(name);
                    (format!("f:{name}"), Part { value: Cow::Borrowed(value), place, named })
                }));
            }
            (Shared::Scalars | Shared::Elements(_), Value::Array(elements)) => {
                for element in elements {
                    let Ok(step) = self.step(element) else { continue };
                    let part = Part { value: Cow::Borrowed(element), place: self.element(), named: false };
                    // Of several with the same keys nobody can say which is whose: they are one part.
                    let twins = parts.remove(&step).map(|first| Part {
                        value: Cow::Owned(Value::Array(vec![first.value.into_owned(), element.clone()])),
                        place: WHOLE,
                        named: false,
                    });
                    parts.insert(step, twins.unwrap_or(part));
                }
            }
            _ => {}
        }
        parts
    }

    /// The fields that `value` says something of.
    pub fn fields(self, value: &Value) -> Set {
        let mut set = Set::default();
        for (step, part) in self.parts(value) {
            let nothing = part.value.is_null() || part.value.as_object().is_some_and(Map::is_empty);
            let member = !part.named || nothing || part.place.is_whole();
            set.add(step, member, part.place.fields(&part.value));
        }
        set
    }

    /// As [`Place::fields`], with all fields on the way.
    fn all(self, value: &Value) -> Set {
        let mut set = Set::default();
        for (step, part) in self.parts(value) {
            set.add(step, true, part.place.all(&part.value));
        }
        set
    }

    /// How `new` differs from `old`.
    pub fn compare(self, old: &Value, new: &Value) -> Difference {
        let (mut before, after) = (self.parts(old), self.parts(new));
        let mut difference = Difference::default();
        for (step, new) in after {
            let Some(old) = before.remove(&step) else {
                difference.changed.add(step, true, new.place.all(&new.value));
                continue;
            };
            if old.value == new.value {
                continue;
            }
            let whole = old.place.is_whole() || new.place.is_whole();
            if whole || (is_empty(&old.value) && is_empty(&new.value)) {
                difference.changed.add(step, true, Set::default());
            } else {
                let inner = new.place.compare(&old.value, &new.value);
                difference.changed.add(step.clone(), false, inner.changed);
                difference.removed.add(step, false, inner.removed);
            }
        }
        for (step, old) in before {
            difference.removed.add(step, true, old.place.all(&old.value));
        }
        difference
    }

    /// `set` with all named fields that lead to its members: where somebody has something, his is the way to it.
    pub fn with_ways(self, set: &Set) -> Set {
        self.with_parents(set, |_, _| true)
    }

    /// `set` with the objects that its members stand in, such as a probe. Who takes all that he has said of a probe out of it
    /// takes its defaults, too. Not with `spec` and its like: controllers write there, and are not recorded.
    pub fn with_objects(self, set: &Set) -> Set {
        self.with_parents(set, |above, field| {
            let top = above.message.is_some_and(|message| !message.root.is_empty());
            !top && field.shared == Shared::Fields && field.message.is_some()
        })
    }

    /// `set` with those named fields on the way that count, by the place above them and their own.
    fn with_parents(self, set: &Set, counts: fn(Place, Place) -> bool) -> Set {
        let mut whole = Set::default();
        for (step, node) in set.nodes() {
            let (place, named) = match step.strip_prefix("f:") {
                Some(name) => self.field(name),
                None => (self.element(), false),
            };
            let member = node.member || (named && counts(self, place));
            whole.add(step.clone(), member, place.with_parents(&node.below, counts));
        }
        whole
    }

    /// Takes the fields of `set` out of `value`.
    pub fn remove(self, value: &mut Value, set: &Set) {
        if set.is_empty() || is_empty(value) {
            return;
        }
        match value {
            Value::Object(fields) if self.shared == Shared::Fields => fields.retain(|name, value| {
                let node = set.get(&format!("f:{name}"));
                node.is_none_or(|node| {
                    self.field(name).0.remove(value, &node.below);
                    !node.member
                })
            }),
            Value::Array(elements) if !self.is_whole() => elements.retain_mut(|element| {
                let node = self.step(element).ok().and_then(|step| set.get(&step));
                node.is_none_or(|node| {
                    self.element().remove(element, &node.below);
                    !node.member
                })
            }),
            _ => {}
        }
        if is_empty(value) {
            *value = Value::Null;
        }
    }
}

/// Null, or without any content.
pub fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(elements) => elements.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}
