//! IP addresses as numbers, so that both versions of IP and ports share one kind of range.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

/// A range of addresses or of ports.
pub(crate) type Span = RangeInclusive<u128>;

/// A version of IP. Each has its own rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl Family {
    pub(crate) fn of(ip: IpAddr) -> Self {
        if ip.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// The one of two things that goes with this version.
    pub fn choose<T>(self, for_version_4: T, for_version_6: T) -> T {
        match self {
            Self::V4 => for_version_4,
            Self::V6 => for_version_6,
        }
    }

    pub(crate) fn bits(self) -> u32 {
        self.choose(32, 128)
    }

    pub(crate) fn all_addresses(self) -> Span {
        0..=low_bits(self.bits())
    }

    pub(crate) fn ip(self, number: u128) -> IpAddr {
        self.choose(Ipv4Addr::from_bits(number as u32).into(), Ipv6Addr::from_bits(number).into())
    }

    /// The fewest subnets that make up a range, each as in `10.0.8.0/24`.
    pub(crate) fn subnets(self, span: &Span) -> Vec<String> {
        let mut subnets = Vec::new();
        let mut next = Some(*span.start());

        while let Some(first) = next.filter(|first| first <= span.end()) {
            let aligned_bits = first.trailing_zeros().min(self.bits());
            let fits = |bits: &u32| first | low_bits(*bits) <= *span.end();
            let host_bits = (0..=aligned_bits).rev().find(fits).unwrap_or_default();

            subnets.push(format!("{}/{}", self.ip(first), self.bits() - host_bits));
            next = (first | low_bits(host_bits)).checked_add(1);
        }
        subnets
    }
}

pub(crate) fn number_of(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// Reads `10.0.8.8`, `10.0.8.0/24` or `10.0.8.1-10.0.8.9`.
pub(crate) fn parse_addresses(text: &str) -> Option<Span> {
    if let Some((first, last)) = text.split_once('-') {
        return Some(number_of(first.parse().ok()?)..=number_of(last.parse().ok()?));
    }

    let (address, length) = text.split_once('/').unzip();
    let ip: IpAddr = address.unwrap_or(text).parse().ok()?;
    let host_bits = match length {
        Some(length) => Family::of(ip).bits().checked_sub(length.parse().ok()?)?,
        None => 0,
    };

    let host_mask = low_bits(host_bits);
    Some(number_of(ip) & !host_mask..=number_of(ip) | host_mask)
}

fn low_bits(count: u32) -> u128 {
    u128::MAX.checked_shr(u128::BITS - count).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_written_as_the_fewest_subnets() {
        let subnets = |family: Family, text| family.subnets(&parse_addresses(text).unwrap()).join(" ");

        assert_eq!(
            subnets(Family::V4, "10.0.8.1-10.0.8.8"),
            "10.0.8.1/32 10.0.8.2/31 10.0.8.4/30 10.0.8.8/32"
        );
        assert_eq!(subnets(Family::V4, "10.0.8.9/24"), "10.0.8.0/24");
        assert_eq!(subnets(Family::V4, "0.0.0.0/0"), "0.0.0.0/0");
        assert_eq!(subnets(Family::V6, "::/0"), "::/0");
        assert_eq!(parse_addresses("10.0.0.0/255.0.255.0"), None);
    }
}
