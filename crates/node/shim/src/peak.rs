//! Estimates a container's peak memory without the page cache, which the kernel does not track.
//!
//! The kernel has two exact peaks, and both include file pages: the cgroup's, and the resident size of the largest process.
//! Samples of anonymous and shared memory exclude them, but miss what happens in between. So a rise of the cgroup's peak
//! counts as a spike, less the cache at that time:
//!
//! ```text
//!  usage        .-.  <- the cgroup's peak
//!          _____| |______
//!  cache   ______________      spike = peak - cache
//!            ^         ^
//!          sample    sample
//! ```
//!
//! A file that is written and deleted between two samples looks the same. A spike therefore counts only as far as page faults,
//! or the resident size of a process, confirm it.
//!
//! Once the cache has shrunk, a spike can stay below the cgroup's old peak. It then counts as far as both confirm it.

/// Shared libraries count in a resident size even if another cgroup is charged for them.
const LIBRARY_BYTES: u64 = 32 << 20;

/// One reading, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// Anonymous and shared memory of all processes.
    pub used: u64,
    /// File pages that are mapped, and so count in the resident size of a process.
    pub mapped: u64,
    /// `None`: there is no cgroup, or the kernel does not track its peak (cgroup v2 before Linux 5.19).
    pub cgroup: Option<Counters>,
}

/// A cgroup's counters, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Counters {
    /// The page cache and kernel memory.
    pub cache: u64,
    /// The highest sum of used memory and cache so far.
    pub peak: u64,
    /// Page faults so far, times the page size.
    pub faulted: u64,
}

#[derive(Debug, Default)]
pub struct Peak {
    latest: Sample,
    confirmed: u64,
    /// The highest spike, confirmed or not.
    spike: u64,
    /// The highest spike that the page faults allow and that would not have raised the cgroup's peak.
    hidden: u64,
    mapped: u64,
}

impl Peak {
    /// Returns whether the sample differs from the previous one.
    pub fn add(&mut self, sample: Sample) -> bool {
        let previous = std::mem::replace(&mut self.latest, sample);
        self.confirmed = self.confirmed.max(sample.used);
        self.mapped = self.mapped.max(sample.mapped);
        let before = previous.cgroup.unwrap_or_default();
        if let Some(now) = sample.cgroup.filter(|now| now.peak > before.peak) {
            let spike = now.peak.saturating_sub(now.cache.max(before.cache));
            let reachable = previous.used.saturating_add(now.faulted.saturating_sub(before.faulted));
            self.confirmed = self.confirmed.max(spike.min(reachable));
            self.spike = self.spike.max(spike);
        }
        if let Some(now) = sample.cgroup {
            let reachable = previous.used.saturating_add(now.faulted.saturating_sub(before.faulted));
            self.hidden = self.hidden.max(now.peak.saturating_sub(now.cache).min(reachable));
        }
        sample != previous
    }

    /// The estimate after the last sample. `resident` is the peak resident size of the largest process.
    pub fn bytes(&self, resident: u64) -> Option<u64> {
        let (largest, charged) = match self.latest.cgroup {
            // A huge page takes one fault, so page faults alone would confirm too little.
            Some(counters) => {
                (resident.min(self.spike).max(resident.saturating_sub(self.mapped).min(self.hidden)), counters.peak)
            }
            None => (resident.saturating_sub(self.mapped), u64::MAX),
        };
        // A very short container can stay within what the kernel charges in advance.
        [self.confirmed.max(largest), resident.min(charged)].into_iter().find(|bytes| *bytes > 0)
    }

    /// Whether a process was far larger than the estimate, and no sample has shown mapped files that explain it.
    pub fn is_uncertain(&self, resident: u64) -> bool {
        let charged = self.latest.cgroup.map_or(0, |counters| counters.peak);
        let estimate = self.bytes(resident).unwrap_or(0);
        resident.saturating_sub(self.mapped).min(charged) > estimate.saturating_mul(2).saturating_add(LIBRARY_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each sample is used, cache, peak and faulted.
    fn estimate(samples: &[[u64; 4]], resident: u64) -> Option<u64> {
        let mut estimate = Peak::default();
        for [used, cache, peak, faulted] in samples.iter().copied() {
            estimate.add(Sample { used, mapped: 0, cgroup: Some(Counters { cache, peak, faulted }) });
        }
        estimate.bytes(resident)
    }

    #[test]
    fn the_page_cache_does_not_count() {
        let writing = [20, 1000, 1020, 21];
        assert_eq!(estimate(&[writing, [0, 2000, 2020, 21]], 22), Some(20), "the file stays");
        assert_eq!(estimate(&[writing, [0, 0, 2020, 22]], 22), Some(22), "it is deleted");
        assert_eq!(estimate(&[[0, 0, 2020, 22]], 22), Some(22), "within one interval");
        assert_eq!(estimate(&[writing, [0, 2000, 2020, 150]], 2020), Some(20), "it is mapped");
    }

    #[test]
    fn a_spike_between_samples_counts() {
        assert_eq!(estimate(&[[5, 50, 55, 5], [0, 50, 355, 305]], 100), Some(305), "three processes");
        assert_eq!(estimate(&[[0, 0, 400, 2]], 403), Some(400), "huge pages");
        assert_eq!(estimate(&[[5, 0, 200, 200], [0, 2000, 2005, 200]], 200), Some(200), "before a file is written");
    }

    #[test]
    fn a_spike_below_an_earlier_peak_of_the_cache_counts() {
        let written = [20, 400, 420, 21];
        assert_eq!(estimate(&[written, written, [0, 0, 420, 225]], 201), Some(201));
        assert_eq!(estimate(&[written, written, [0, 0, 420, 9000]], 21), Some(21), "many small processes");
    }

    #[test]
    fn a_large_process_that_no_sample_explains_makes_the_peak_uncertain() {
        let is_uncertain = |mapped: u64| {
            let (mut peak, cgroup) = (Peak::default(), Counters { cache: 400 << 20, peak: 420 << 20, faulted: 0 });
            peak.add(Sample { used: 20 << 20, mapped, cgroup: Some(cgroup) });
            peak.is_uncertain(300 << 20)
        };
        assert_eq!((is_uncertain(0), is_uncertain(280 << 20)), (true, false));
    }

    #[test]
    fn without_a_cgroup_the_largest_process_counts_without_its_files() {
        let mut peak = Peak::default();
        assert_eq!((peak.bytes(0), peak.bytes(3)), (None, Some(3)));
        let sample = Sample { used: 60, mapped: 500, cgroup: None };
        assert!(peak.add(sample) && !peak.add(sample));
        assert_eq!((peak.bytes(530), peak.bytes(700)), (Some(60), Some(200)));
    }
}
