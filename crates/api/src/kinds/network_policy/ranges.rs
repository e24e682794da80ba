//! Sets of IPv4 addresses or ports as inclusive ranges. nftables rejects a set whose ranges overlap.

use ipnet::Ipv4Net;
use proto::networking_v1::IpBlock;

/// The first and the last value.
pub type Range = (u32, u32);

/// Every IPv4 address.
pub const ALL_ADDRESSES: Range = (0, u32::MAX);

/// The same values as sorted ranges that neither overlap nor touch. Reversed ranges are empty.
pub fn merge(mut ranges: Vec<Range>) -> Vec<Range> {
    ranges.retain(|(first, last)| first <= last);
    ranges.sort_unstable();
    let mut merged: Vec<Range> = Vec::new();
    for (first, last) in ranges {
        match merged.last_mut() {
            Some(previous) if first <= previous.1.saturating_add(1) => previous.1 = previous.1.max(last),
            _ => merged.push((first, last)),
        }
    }
    merged
}

/// The addresses of a valid `ipBlock`, without its exceptions. An IPv6 block has none.
pub fn of_block(block: &IpBlock) -> Vec<Range> {
    let parse =
        |cidr: &String| cidr.parse::<Ipv4Net>().ok().map(|net| (net.network().to_bits(), net.broadcast().to_bits()));
    let Some((mut next, last)) = parse(&block.cidr) else { return Vec::new() };
    let mut ranges = Vec::new();
    for (hole_first, hole_last) in merge(block.except.iter().filter_map(parse).collect()) {
        if hole_first > next {
            ranges.push((next, last.min(hole_first - 1)));
        }
        if hole_last >= last {
            return ranges;
        }
        next = next.max(hole_last + 1);
    }
    ranges.push((next, last));
    ranges
}
