//! Chooses the objects that get series. The choice depends only on the objects, so all servers make the same one.

use std::collections::BTreeMap;

/// The objects of one class, such as failed Jobs, by namespace. Those with the lowest keys are chosen.
pub struct Class<'a, T, K> {
    name: &'static str,
    limit: usize,
    namespaces: BTreeMap<&'a str, Vec<(K, &'a T)>>,
}

pub struct Selection<'a, T> {
    pub objects: Vec<&'a T>,
    /// How many of each class were left out.
    pub omitted: Vec<(&'static str, usize)>,
}

impl<'a, T, K: Ord> Class<'a, T, K> {
    pub fn new(name: &'static str, limit: usize) -> Self {
        Class { name, limit, namespaces: BTreeMap::new() }
    }

    /// `key` must be unique in the namespace.
    pub fn add(&mut self, namespace: &'a str, key: K, object: &'a T) {
        self.namespaces.entry(namespace).or_default().push((key, object));
    }
}

/// Namespaces take turns, so that a flood in one does not hide the objects of another.
pub fn select<'a, T, K: Ord>(classes: impl IntoIterator<Item = Class<'a, T, K>>) -> Selection<'a, T> {
    let mut selection = Selection { objects: Vec::new(), omitted: Vec::new() };
    for Class { name, limit, namespaces } in classes {
        let total: usize = namespaces.values().map(Vec::len).sum();
        let mut ranked = Vec::new();
        for mut objects in namespaces.into_values() {
            if objects.len() > limit {
                objects.select_nth_unstable_by(limit, |a, b| a.0.cmp(&b.0));
                objects.truncate(limit);
            }
            objects.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            ranked.extend(objects.into_iter().map(|(_, object)| object).enumerate());
        }
        ranked.sort_by_key(|(turn, _)| *turn);
        selection.objects.extend(ranked.into_iter().take(limit).map(|(_, object)| object));
        selection.omitted.push((name, total.saturating_sub(limit)));
    }
    selection
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_in_one_namespace_leaves_room_for_the_others() {
        let (flood, quiet) = (Vec::from_iter((0..100).rev()), 1000);
        let mut class = Class::new("some", 4);
        flood.iter().for_each(|number| class.add("flood", *number, number));
        class.add("quiet", quiet, &quiet);
        let selection = select([class, Class::new("none", 4)]);
        assert_eq!(selection.objects, [&0, &1000, &1, &2]);
        assert_eq!(selection.omitted, [("some", 97), ("none", 0)]);
    }
}
