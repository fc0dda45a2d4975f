use std::net::IpAddr;

/// Addresses with a common beginning, as policies write them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    address: IpAddr,
    prefix_bits: u8,
}

impl Network {
    /// S3 counts wider networks as public.
    pub(super) fn is_narrow(self) -> bool {
        self.prefix_bits >= if self.address.is_ipv4() { 8 } else { 32 }
    }

    /// Reads `address` or `address/bits`.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().ok()?;
        let width = match address {
            IpAddr::V4(_) => 32,
            IpAddr::V6(_) => 128,
        };
        let prefix_bits = match bits {
            None => width,
            // "+8" and "08" are numbers to Rust, and typos here.
            Some(b) if b.len() > 1 && !b.starts_with(|c: char| ('1'..='9').contains(&c)) => {
                return None;
            }
            Some(bits) => bits.parse().ok().filter(|b| *b <= width)?,
        };
        Some(Self { address, prefix_bits })
    }

    /// Whether an address is in it. An IPv4 address mapped into IPv6 is the IPv4 address.
    pub fn contains(self, address: IpAddr) -> bool {
        match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                let bits = u32::from(self.prefix_bits);
                let mask = u32::MAX.checked_shl(32 - bits).unwrap_or(0);
                u32::from(own) & mask == u32::from(other) & mask
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                let bits = u32::from(self.prefix_bits);
                let mask = u128::MAX.checked_shl(128 - bits).unwrap_or(0);
                u128::from(own) & mask == u128::from(other) & mask
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(network: &str, address: &str, expected: bool) {
        let network_read = Network::parse(network).unwrap();
        assert_eq!(
            network_read.contains(address.parse().unwrap()),
            expected,
            "{address} in {network}"
        );
    }

    #[test]
    fn networks() {
        check("10.0.0.0/8", "10.255.0.1", true);
        check("10.0.0.0/8", "11.0.0.1", false);
        check("10.1.2.3", "10.1.2.3", true);
        check("10.1.2.3", "10.1.2.4", false);
        check("0.0.0.0/0", "255.255.255.255", true);
        check("0.0.0.0/0", "::1", false);
        check("2001:db8::/33", "2001:db8:7fff::1", true);
        check("2001:db8::/33", "2001:db8:8000::1", false);
        check("::/0", "2001:db8::1", true);
        // A dual-stack listener sees IPv4 clients so; they must not slip past an IPv4 rule.
        check("10.0.0.0/8", "::ffff:10.1.1.1", true);
    }

    #[test]
    fn bad_networks() {
        for bad in [
            "",
            "10.0.0.0/33",
            "10.0.0/8",
            "10.0.0.0/",
            "10.0.0.0/+8",
            "10.0.0.0/08",
            "::/129",
            "a",
        ] {
            assert_eq!(Network::parse(bad), None, "{bad}");
        }
    }
}
