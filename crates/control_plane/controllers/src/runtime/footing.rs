//! What must be known before a decision about a key may stand.
//!
//! Each kind is followed by a watch of its own, and one may be behind another. So a controller can see a Job as of revision 90
//! beside the Pods as of revision 80: a state that never was. Mostly that does no harm. A key is looked at again only when what
//! was written for it is known here, and writes that rest on something old conflict. In two cases that is not enough, and a
//! decision stands only if all informers have reached the revision of the key's own object:
//!
//! ```text
//!  doubt     Nobody knows whether the last Plan {Job's status, Pods a b c} was committed. If it was, as revision N, the Job is seen
//!            as of N sooner or later. Then a b c must be seen too, or they would be made a second time. While the Job is still seen
//!            as before, a new Plan does no harm: of the two only one can be committed, for both write the Job.
//!  absence   An owner that is being deleted goes when no dependent is left. A dependent that was made before the deletion, and
//!            isn't known here yet, would be forgotten. And a Job that waits for a run of a CronJob, whose Job is gone, believes what the
//!            CronJob says of it. That must not be older than the Job that waits.
//! ```

use std::collections::HashSet;

use parking_lot::Mutex;

/// How far the informers must be for a decision about one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Footing {
    /// The revision of the key's own object.
    revision: i64,
    /// The decision rests on what is not there. Otherwise the revision matters only in doubt.
    absence: bool,
}

impl Footing {
    /// For Plans that write the object of this resourceVersion.
    pub fn in_doubt(resource_version: &str) -> Self {
        Footing { revision: resource_version.parse().unwrap_or_default(), absence: false }
    }

    /// For Plans that rest on the absence of other objects.
    pub fn on_absence(resource_version: &str) -> Self {
        Footing { absence: true, ..Self::in_doubt(resource_version) }
    }

    pub(crate) fn revision(self) -> i64 {
        self.revision
    }
}

/// The keys of which a Plan may have been committed without our knowing.
#[derive(Debug, Default)]
pub(crate) struct Doubts(Mutex<HashSet<String>>);

impl Doubts {
    pub fn add(&self, key: &str) {
        self.0.lock().insert(key.to_owned());
    }

    /// A later Plan of the key was committed, so an earlier one no longer can be.
    pub fn settle(&self, key: &str) {
        self.0.lock().remove(key);
    }

    /// The revision that the informers must reach before a decision about this key stands, if they all knew everything up to
    /// `known` when it was made. `footing`: None where the key's object is gone, and with it all doubt.
    pub fn lacking(&self, key: &str, footing: Option<Footing>, known: i64) -> Option<i64> {
        let mut doubtful = self.0.lock();
        let Some(Footing { revision, absence }) = footing else {
            doubtful.remove(key);
            return None;
        };
        ((absence || doubtful.contains(key)) && known < revision).then_some(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_doubt_and_absence_ask_for_all_informers() {
        let doubts = Doubts::default();
        let job = |version| Some(Footing::in_doubt(version));
        assert_eq!(doubts.lacking("a", job("90"), 80), None);
        doubts.add("a");
        assert_eq!(doubts.lacking("a", job("90"), 80), Some(90));
        assert_eq!(doubts.lacking("a", job("80"), 80), None, "the Job is as it was");
        assert_eq!(doubts.lacking("a", job("90"), 80), Some(90), "and the doubt stays");
        assert_eq!(doubts.lacking("b", Some(Footing::on_absence("90")), 80), Some(90));
        assert_eq!(doubts.lacking("a", None, 80), None);
        assert_eq!(doubts.lacking("a", job("90"), 80), None, "the object was gone");
    }
}
