//! Which images go when the disk fills: a kubelet's rule. From 85 % on, those that were not asked for the longest go first, until
//! less than 80 % are in use. Imported images and those of running containers stay.

use std::time::{Duration, SystemTime};

use crate::digest::Digest;

const BEGIN_PERCENT: u64 = 85;
const END_PERCENT: u64 = 80;
/// A layer without an image may belong to one that is being pulled.
const PULLED_WITHIN: Duration = Duration::from_secs(3600);

/// What a disk has in all, and what of it is free. It has a number of files, too: counted here as if they were bytes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Disk {
    pub bytes: u64,
    pub free: u64,
}

impl Disk {
    pub fn fills(self) -> bool {
        self.percent() >= BEGIN_PERCENT
    }

    pub fn has_room(self) -> bool {
        self.percent() < END_PERCENT
    }

    /// In use.
    pub fn percent(self) -> u64 {
        100 - (self.free.min(self.bytes).saturating_mul(100) / self.bytes.max(1)).min(100)
    }
}

/// Something that takes room.
#[derive(Clone, Debug, PartialEq)]
pub enum Waste {
    Layer(Digest),
    Image(Digest),
}

/// In the order in which to remove them: layers that nobody has, with the time when they came, and images, with that of their
/// last use. New layers go last: a pull that goes on fetches them again.
pub fn order(layers: Vec<(Digest, SystemTime)>, mut images: Vec<(Digest, SystemTime)>, now: SystemTime) -> Vec<Waste> {
    // Such a date is from before the clock was set back.
    let is_future = |at: &SystemTime| *at > now + PULLED_WITHIN;
    let is_old =
        |since: &SystemTime| is_future(since) || now.duration_since(*since).is_ok_and(|age| age > PULLED_WITHIN);
    images.sort_by_key(|(_, last_used)| (!is_future(last_used), *last_used));
    let (old, new): (Vec<_>, Vec<_>) = layers.into_iter().partition(|(_, since)| is_old(since));
    let waste = |layers: Vec<(Digest, SystemTime)>| layers.into_iter().map(|(layer, _)| Waste::Layer(layer));
    waste(old).chain(images.into_iter().map(|(image, _)| Waste::Image(image))).chain(waste(new)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_begins_late_and_ends_with_some_room() {
        let disk = |free| Disk { bytes: 1000, free };
        assert_eq!((disk(160).fills(), disk(150).fills(), disk(0).fills()), (false, true, true));
        assert_eq!((disk(200).has_room(), disk(210).has_room()), (false, true));
        assert!(Disk { bytes: 0, free: 0 }.fills(), "a disk that says nothing has no room");
    }

    #[test]
    fn what_was_not_asked_for_the_longest_goes_first() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let digest = |name: &str| Digest::of(name.as_bytes());
        let layers = vec![(digest("new layer"), at(9000)), (digest("old layer"), at(1))];
        let images = vec![(digest("b"), at(20)), (digest("a"), at(10))];
        let layer = |name| Waste::Layer(digest(name));
        let expected = [layer("old layer"), Waste::Image(digest("a")), Waste::Image(digest("b")), layer("new layer")];
        assert_eq!(order(layers, images, at(10_000)), expected);
        let images = vec![(digest("recent"), at(9000)), (digest("future"), at(90_000))];
        assert_eq!(order(Vec::new(), images, at(10_000))[0], Waste::Image(digest("future")));
    }
}
