//! Sizes in flags, such as `100Mi`.

pub(super) fn size(text: &str) -> Result<u64, &'static str> {
    bytes(text)
        .filter(|bytes| (64 << 10..=1 << 40).contains(bytes))
        .ok_or("expected a size from 64Ki to 1Ti, such as 100Mi")
}

pub(super) fn bytes(quantity: &str) -> Option<u64> {
    proto::quantity::parse(quantity).ok().and_then(|(nanos, _)| u64::try_from(nanos / 1_000_000_000).ok())
}
