//! The host names by which a balancer that passes TLS through finds the holder of a shared file.

use lakeport_types::NodeId;

const PREFIX: &str = "holder-";

/// The name of a node below the host of the recipients' endpoint, such as `holder-3.share.example.com`.
pub fn holder_host(node: NodeId, host: &str) -> String {
    format!("{PREFIX}{node}.{host}")
}

/// Whether a host, with or without a port, has the form of a [`holder_host`].
pub fn is_holder_host(host: &str) -> bool {
    let label = host.strip_prefix(PREFIX).and_then(|rest| rest.split_once('.'));
    label.is_some_and(|(number, _)| number.parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_numbered_label_names_a_holder() {
        let host = holder_host(NodeId(12), "share.example.com:8443");
        assert_eq!(host, "holder-12.share.example.com:8443");
        assert!(is_holder_host(&host));
        for other in ["share.example.com", "holder-data.example.com", "holder-1", "x.holder-1.com"]
        {
            assert!(!is_holder_host(other), "{other}");
        }
    }
}
