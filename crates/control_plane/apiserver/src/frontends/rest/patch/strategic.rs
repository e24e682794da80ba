//! Strategic merge patch: a merge patch that knows which lists are maps in disguise.
//!
//! ```text
//! current  containers: [{name: a, image: 1}, {name: b, image: 2}]        merge key: name
//! patch    containers: [{name: b, image: 3}, {name: a, $patch: delete}]
//! result   containers: [{name: b, image: 3}]
//! ```
//!
//! Directives: `$patch: merge|replace|delete`, `$retainKeys: [..]` beside the fields that stay,
//! `$setElementOrder/<list>: [..]` and `$deleteFromPrimitiveList/<list>: [..]` beside the list.
//! Merge keys come from the proto files through [`proto::schema`]; a list without one is replaced.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::PatchError;
use super::schema::{Shape, lookup};

type Fields = Map<String, Value>;

const PATCH: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const DELETE_FROM: &str = "$deleteFromPrimitiveList/";
/// A port may stand there for each protocol.
const REPEATED_MAX: usize = 16;
const SET_ORDER: &str = "$setElementOrder/";

/// Applies `patch` to `target`, an object of the message `message`
/// (`k8s.io.api.batch.v1.Job`).
pub fn apply(target: Value, patch: &Value, message: &str) -> Result<Value, PatchError> {
    match (target, patch) {
        (Value::Object(target), Value::Object(patch)) => merge_map(target, patch, Some(message)).map(Value::Object),
        _ => Err(PatchError::BadRequest("a strategic merge patch must be an object".to_string())),
    }
}

fn merge_map(mut target: Fields, patch: &Fields, message: Option<&str>) -> Result<Fields, PatchError> {
    match patch.get(PATCH).map(Value::as_str) {
        None | Some(Some("merge")) => {}
        Some(Some("replace")) => return Ok(without_directives(patch)),
        Some(Some("delete")) => return Ok(Fields::new()),
        Some(_) => return Err(unknown_directive(patch)),
    }
    retain_keys(&mut target, patch)?;
    for (name, change) in patch {
        if name == PATCH || name == RETAIN_KEYS {
            continue;
        }
        if let Some(list) = name.strip_prefix(DELETE_FROM) {
            let gone = change
                .as_array()
                .ok_or_else(|| PatchError::BadRequest("invalid patch format of primitive list".to_string()))?;
            let gone: HashSet<&Value> = gone.iter().collect();
            if let Some(Value::Array(items)) = target.get_mut(list) {
                items.retain(|item| !gone.contains(item));
            }
            continue;
        }
        if let Some(list) = name.strip_prefix(SET_ORDER) {
            // Where the list itself is patched too, its order is set after the merge below.
            if !patch.contains_key(list) {
                set_order_alone(&mut target, list, change, message)?;
            }
            continue;
        }
        merge_field(&mut target, name, change, patch, message)?;
    }
    Ok(target)
}

fn merge_field(
    target: &mut Fields,
    name: &str,
    change: &Value,
    patch: &Fields,
    message: Option<&str>,
) -> Result<(), PatchError> {
    let shape = message.and_then(|message| lookup(message, name)).unwrap_or_default();
    match (target.remove(name), change) {
        (_, Value::Null) => {}
        (before, Value::Object(change)) => {
            let before = match before {
                Some(Value::Object(before)) => before,
                _ => Fields::new(),
            };
            // Deleting a map by its directive leaves it empty, as Kubernetes does.
            let merged = merge_map(before, change, shape.message)?;
            target.insert(name.to_string(), Value::Object(merged));
        }
        (before, Value::Array(change)) => {
            let before = match before {
                Some(Value::Array(before)) => before,
                _ => Vec::new(),
            };
            let order = patch.get(&format!("{SET_ORDER}{name}"));
            let merged = merge_list(before, change, &shape, order)?;
            target.insert(name.to_string(), Value::Array(merged));
        }
        (_, change) => {
            target.insert(name.to_string(), change.clone());
        }
    }
    Ok(())
}

fn merge_list(
    before: Vec<Value>,
    change: &[Value],
    shape: &Shape,
    order: Option<&Value>,
) -> Result<Vec<Value>, PatchError> {
    let is_plain = |item: &Value| item.get(PATCH).is_none();
    if !shape.merge || (before.is_empty() && change.iter().all(is_plain)) {
        return Ok(change.iter().map(stripped).collect());
    }
    // Without an order the patch's own elements are one.
    let order = order.map_or(Ok(change), order_list)?;
    let Some(key) = shape.merge_key else {
        if change.iter().any(Value::is_array) {
            return Err(PatchError::Unprocessable("lists of lists are not supported".to_string()));
        }
        let mut there: HashSet<&Value> = before.iter().collect();
        let new: Vec<Value> = change.iter().filter(|item| there.insert(item)).cloned().collect();
        let old = before.len();
        return Ok(ordered([before, new].concat(), old, order, Clone::clone));
    };
    let (merged, old) = merge_by_key(before, change, key, shape.message)?;
    Ok(ordered_by_key(merged, old, order, key))
}

/// The merged list, and how many of its elements, the first ones, were there before.
fn merge_by_key(
    before: Vec<Value>,
    change: &[Value],
    key: &str,
    message: Option<&str>,
) -> Result<(Vec<Value>, usize), PatchError> {
    let mut patches = Vec::with_capacity(change.len());
    let mut replace = false;
    let mut deleted = HashSet::new();
    let mut merged = before;
    for item in change {
        let Value::Object(fields) = item else {
            // Whoever decodes the list will say what is wrong.
            return Ok((change.to_vec(), 0));
        };
        match fields.get(PATCH).map(Value::as_str) {
            Some(Some("delete")) => {
                deleted.insert(merge_value(fields, key)?);
            }
            // `- $patch: replace` alone says: the other elements are the whole list.
            Some(Some("replace")) => {
                replace = true;
                if fields.len() > 1 {
                    patches.push(fields);
                }
            }
            None | Some(Some("merge")) => patches.push(fields),
            Some(_) => return Err(unknown_directive(fields)),
        }
    }
    if replace {
        let list = patches.into_iter().map(|fields| Value::Object(without_directives(fields)));
        return Ok((list.collect(), 0));
    }
    merged.retain(|item| item.get(key).is_none_or(|value| !deleted.contains(value)));
    let old = merged.len();
    let mut places: HashMap<Value, usize> = HashMap::new();
    for (at, item) in merged.iter().enumerate() {
        if let Some(value) = item.get(key) {
            places.entry(value.clone()).or_insert(at);
        }
    }
    let mut repeated: HashMap<&Value, usize> = HashMap::new();
    for fields in patches {
        let value = merge_value(fields, key)?;
        // Each goes through the whole element again.
        let times = repeated.entry(value).or_default();
        *times += 1;
        if *times > REPEATED_MAX {
            return Err(PatchError::BadRequest(format!(
                "a patch may repeat the same {key} at most {REPEATED_MAX} times"
            )));
        }
        let at = *places.entry(value.clone()).or_insert(merged.len());
        if at == merged.len() {
            merged.push(Value::Object(Fields::new()));
        }
        let Value::Object(before) = merged[at].take() else { continue };
        merged[at] = Value::Object(merge_map(before, fields, message)?);
    }
    Ok((merged, old))
}

fn merge_value<'a>(fields: &'a Fields, key: &str) -> Result<&'a Value, PatchError> {
    fields.get(key).ok_or_else(|| PatchError::Unprocessable(format!("a list element is missing its merge key {key}")))
}

fn retain_keys(target: &mut Fields, patch: &Fields) -> Result<(), PatchError> {
    let Some(retained) = patch.get(RETAIN_KEYS) else { return Ok(()) };
    let retained =
        retained.as_array().ok_or_else(|| PatchError::BadRequest("invalid patch format of retainKeys".to_string()))?;
    let retained: HashSet<&str> = retained.iter().filter_map(Value::as_str).collect();
    let keeps = |name: &str| retained.contains(name);
    let listed = |name: &str| name.starts_with('$') || keeps(name);
    if patch.iter().any(|(name, change)| !change.is_null() && !listed(name)) {
        return Err(PatchError::Unprocessable("patch content doesn't match retainKeys list".to_string()));
    }
    target.retain(|name, _| keeps(name));
    Ok(())
}

fn set_order_alone(target: &mut Fields, list: &str, order: &Value, message: Option<&str>) -> Result<(), PatchError> {
    let order = order_list(order)?;
    let shape = message.and_then(|message| lookup(message, list)).unwrap_or_default();
    let Some(Value::Array(items)) = target.get_mut(list) else { return Ok(()) };
    let items_before = std::mem::take(items);
    let old = items_before.len();
    *items = match (shape.merge, shape.merge_key) {
        (true, Some(key)) => ordered_by_key(items_before, old, order, key),
        (true, None) => ordered(items_before, old, order, Clone::clone),
        (false, _) => items_before,
    };
    Ok(())
}

fn order_list(order: &Value) -> Result<&[Value], PatchError> {
    order
        .as_array()
        .map(Vec::as_slice)
        .ok_or_else(|| PatchError::BadRequest("invalid patch format of setElementOrder list".to_string()))
}

fn ordered_by_key(items: Vec<Value>, old: usize, order: &[Value], key: &str) -> Vec<Value> {
    let wanted: Vec<Value> = order.iter().filter_map(|item| item.get(key).cloned()).collect();
    ordered(items, old, &wanted, |item| item.get(key).cloned().unwrap_or(Value::Null))
}

/// Elements that the order names come in that order; a server-only element stays
/// before the first named one that followed it. The first `old` items were there before: new ones have followed nobody.
fn ordered(items: Vec<Value>, old: usize, order: &[Value], key: impl Fn(&Value) -> Value) -> Vec<Value> {
    let mut ranks: HashMap<&Value, usize> = HashMap::new();
    for (rank, wanted) in order.iter().enumerate() {
        ranks.entry(wanted).or_insert(rank);
    }
    let mut named: Vec<(usize, usize, Value)> = Vec::new();
    let mut others: Vec<(usize, Value)> = Vec::new();
    for (at, item) in items.into_iter().enumerate() {
        match ranks.get(&key(&item)).copied() {
            Some(rank) => named.push((rank, at, item)),
            None => others.push((at, item)),
        }
    }
    named.sort_by_key(|(rank, at, _)| (*rank, *at));
    let mut result = Vec::with_capacity(named.len() + others.len());
    let mut others = others.into_iter().peekable();
    for (_, at, item) in named {
        while let Some((_, other)) = others.next_if(|(place, _)| at < old && *place < at) {
            result.push(other);
        }
        result.push(item);
    }
    result.extend(others.map(|(_, other)| other));
    result
}

fn without_directives(fields: &Fields) -> Fields {
    fields
        .iter()
        .filter(|(name, value)| !name.starts_with('$') && !value.is_null())
        .map(|(name, value)| (name.clone(), stripped(value)))
        .collect()
}

/// What a patch's new subtree is as content: directives out, nulls out of maps.
fn stripped(value: &Value) -> Value {
    match value {
        Value::Object(fields) => Value::Object(without_directives(fields)),
        Value::Array(items) => Value::Array(items.iter().map(stripped).collect()),
        other => other.clone(),
    }
}

fn unknown_directive(fields: &Fields) -> PatchError {
    let directive = fields.get(PATCH).unwrap_or(&Value::Null);
    PatchError::Internal(format!("{PATCH} must be merge, replace or delete, got {directive}"))
}

#[cfg(test)]
#[path = "strategic_tests.rs"]
mod tests;
