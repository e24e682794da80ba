//! What the rules of other Pods see of a Pod: its namespace and its labels.
//!
//! All Pods of a Job have the same labels, but for the index. So they share them, and each has its index beside.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::indexes::INDEX;
use api::meta::Object;
use api::proto::core_v1::Pod;
use api::selector::LabelSelector;

use crate::model::pool::Pool;

pub type Labels = BTreeMap<String, String>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Marks {
    common: Arc<Common>,
    index: Option<u32>,
    /// It is being deleted. Pods that are spread evenly don't count it any more.
    pub leaving: bool,
}

/// What all Pods of a Job share.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Common {
    namespace: String,
    /// Without the index.
    labels: Labels,
}

impl Marks {
    /// Finds what the Pod shares with others in `pool`, or adds it there.
    pub fn of(pod: &Pod, pool: &mut Pool<Common>) -> Self {
        let labels = &pod.meta().labels;
        let index =
            labels.get(INDEX).and_then(|text| text.parse().ok().filter(|index: &u32| index.to_string() == *text));
        let is_indexed = index.is_some();
        let shared = || labels.iter().filter(move |(key, _)| !is_indexed || *key != INDEX);
        // Names and labels have no zero bytes.
        let mut form = pod.namespace().as_bytes().to_vec();
        for text in shared().flat_map(|(key, value)| [key, value]) {
            form.push(0);
            form.extend_from_slice(text.as_bytes());
        }
        let common = pool.get(form, || Common {
            namespace: pod.namespace().to_owned(),
            labels: shared().map(|(key, value)| (key.clone(), value.clone())).collect(),
        });
        Self { common, index, leaving: pod.is_deleting() }
    }

    pub fn namespace(&self) -> &str {
        &self.common.namespace
    }

    /// The labels, without the index.
    pub fn labels(&self) -> &Labels {
        &self.common.labels
    }

    pub fn selected_by(&self, selector: &LabelSelector) -> bool {
        match self.index {
            Some(index) if selector.requirements().iter().any(|requirement| requirement.key() == INDEX) => {
                let mut labels = self.common.labels.clone();
                labels.insert(INDEX.to_owned(), index.to_string());
                selector.matches(&labels)
            }
            _ => selector.matches(&self.common.labels),
        }
    }
}

#[cfg(test)]
mod tests {
    use api::proto::meta_v1::ObjectMeta;

    use super::*;

    fn pod(index: &str) -> Pod {
        let labels = [("job", "pi"), (INDEX, index)].map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let metadata = ObjectMeta { namespace: "default".into(), labels, ..Default::default() };
        Pod { metadata: Some(metadata), ..Default::default() }
    }

    #[test]
    fn pods_of_a_job_share_their_labels_and_are_still_selected_by_index() {
        let mut pool = Pool::default();
        let (first, second) = (Marks::of(&pod("1"), &mut pool), Marks::of(&pod("2"), &mut pool));
        assert!(Arc::ptr_eq(&first.common, &second.common));
        assert_ne!(first, second);
        let selector = LabelSelector::parse(&format!("job=pi,{INDEX}=2")).unwrap();
        assert_eq!((first.selected_by(&selector), second.selected_by(&selector)), (false, true));
        let odd = Marks::of(&pod("02"), &mut pool);
        assert!(!odd.selected_by(&selector), "its label is another text");
        assert!(odd.selected_by(&LabelSelector::parse(&format!("{INDEX}=02")).unwrap()));
    }
}
