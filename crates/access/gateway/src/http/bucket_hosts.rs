//! Which part of a host names a bucket (virtual-host style).

/// The domains below which a host names a bucket. A host that is not below one of them, such as an
/// address or a name of the load balancer, is addressed in path style.
#[derive(Clone, Debug, Default)]
pub struct BucketHosts {
    domains: Vec<String>,
}

impl BucketHosts {
    /// Hosts below `domains`.
    pub fn new(domains: &[String]) -> Result<Self, String> {
        let mut known = Vec::with_capacity(domains.len());
        for domain in domains {
            let name = domain.trim_end_matches('.').to_ascii_lowercase();
            let is_label = |label: &str| {
                (1..=63).contains(&label.len())
                    && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
            };
            if !name.split('.').all(is_label) {
                return Err(format!("'{domain}' is not a valid domain name"));
            }
            known.push(name);
        }
        // The most specific first: with `a.b` and `b`, `x.a.b` is bucket `x` of `a.b`.
        known.sort_by_key(|name| std::cmp::Reverse(name.len()));
        Ok(Self { domains: known })
    }

    /// The bucket that a host header names, in lower case.
    pub fn bucket(&self, host: &str) -> Option<String> {
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
            _ => host,
        };
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        for domain in &self.domains {
            if name == *domain {
                return None;
            }
            let bucket = name.strip_suffix(domain.as_str()).and_then(|rest| rest.strip_suffix('.'));
            if let Some(bucket) = bucket.filter(|b| !b.is_empty()) {
                return Some(bucket.to_owned());
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_of_hosts() {
        let domains = ["s3.example.net", "eu.s3.example.net", "local"].map(str::to_owned);
        let hosts = BucketHosts::new(&domains).unwrap();
        let check = |host: &str, expected: Option<&str>| {
            assert_eq!(hosts.bucket(host).as_deref(), expected, "{host}");
        };
        check("b.s3.example.net", Some("b"));
        check("b.s3.example.net:9000", Some("b"));
        check("B.S3.Example.NET.", Some("b"));
        check("my.dotted.s3.example.net", Some("my.dotted"));
        check("s3.example.net:443", None);
        check("b.eu.s3.example.net", Some("b"));
        check("eu.s3.example.net", None);
        check("bs3.example.net", None);
        check(".s3.example.net", None);
        check("other.net", None);
        check("127.0.0.1:9000", None);
        check("[::1]:9000", None);
        check("b.local", Some("b"));
    }

    #[test]
    fn domains_are_checked() {
        for bad in ["", "a..b", "a/b", "a:1", "ä.de"] {
            assert!(BucketHosts::new(&[bad.to_owned()]).is_err(), "{bad}");
        }
    }
}
