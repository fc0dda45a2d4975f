use ipnet::IpNet;
use std::net::IpAddr;

/// An address range in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network(IpNet);

impl Network {
    /// S3 counts wider networks as public.
    pub(super) fn is_narrow(self) -> bool {
        self.0.prefix_len() >= if self.0.addr().is_ipv4() { 8 } else { 32 }
    }

    /// Reads `address` or `address/bits`. Unlike `IpNet`'s parser, it refuses leading zeros, which some tools read as octal.
    pub fn parse(text: &str) -> Option<Self> {
        let Some((address, bits)) = text.split_once('/') else {
            return Some(Self(text.parse::<IpAddr>().ok()?.into()));
        };
        let prefix_len = bits.parse().ok().filter(|len: &u8| len.to_string() == bits)?;
        IpNet::new(address.parse().ok()?, prefix_len).ok().map(Self)
    }

    /// Whether the range contains an address. An IPv4 address mapped into IPv6 is the IPv4 address.
    pub fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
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
        check("10.1.2.3/8", "10.0.0.1", true);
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
            "010.0.0.0/8",
            "::/129",
            "a",
        ] {
            assert_eq!(Network::parse(bad), None, "{bad}");
        }
    }
}
