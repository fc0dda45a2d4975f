//! Validates a Kafka target, and sets up the library's client for it.

use lakeport_admin_api::{KafkaSpec, KafkaTarget, SaslMechanism};
use lakeport_http::{tls_client_config, validate_endpoint};
use rskafka::BackoffConfig;
use rskafka::client::{ClientBuilder, Credentials, SaslConfig};
use std::path::Path;
use std::time::Duration;

/// All are tried at once, and any one names the rest of its cluster.
const BROKERS_MAX: usize = 16;
/// Kafka's own limit.
const TOPIC_BYTES_MAX: usize = 249;
/// The largest response lists all partitions of the cluster, with about 50 bytes for each.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

pub(crate) fn validate(spec: &KafkaSpec) -> Result<(), String> {
    if !(1..=BROKERS_MAX).contains(&spec.brokers.len()) {
        return Err(format!("a Kafka target has 1 to {BROKERS_MAX} brokers"));
    }
    for broker in &spec.brokers {
        let host = host_of(broker)?;
        validate_endpoint("Kafka broker", &format!("http://{broker}"), None)?;
        if spec.tls.is_some() && host.contains(':') {
            return Err("with TLS, give a broker's name instead of its IPv6 address".to_owned());
        }
    }
    if !consists_of(&spec.topic, b"._-")
        || spec.topic.len() > TOPIC_BYTES_MAX
        || matches!(spec.topic.as_str(), "." | "..")
    {
        return Err(format!(
            "a topic has 1 to {TOPIC_BYTES_MAX} letters, digits, '.', '_' and '-'"
        ));
    }
    let mut credentials = spec.sasl.iter().flat_map(|sasl| [&sasl.username, &sasl.password]);
    if credentials.any(|text| text.is_empty() || text.contains(char::is_control)) {
        return Err(
            "the SASL user name and password must be one line each, and not empty".to_owned()
        );
    }
    builders(spec, None).map(drop)
}

fn consists_of(text: &str, punctuation: &[u8]) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || punctuation.contains(&b))
}

/// The error does not repeat the text, which may be a URL with a password.
pub(super) fn host_of(broker: &str) -> Result<&str, String> {
    match broker.rsplit_once(':') {
        Some((host, port))
            if consists_of(host, b"._-[:]") && port.parse::<u16>().is_ok_and(|port| port > 0) =>
        {
            Ok(host)
        }
        _ => Err("a broker is HOST:PORT, such as kafka1.example.net:9092".to_owned()),
    }
}

/// One for each broker, in their order.
pub(super) fn builders(
    spec: &KafkaSpec,
    ca_file: Option<&Path>,
) -> Result<Vec<ClientBuilder>, String> {
    let tls = spec.tls.as_ref().map(|tls| {
        if tls.client_certificate.is_some() != tls.client_key.is_some() {
            return Err("a client certificate and its key must be given together".to_owned());
        }
        let identity = tls.client_certificate.as_deref().zip(tls.client_key.as_deref());
        tls_client_config(ca_file, tls.ca.as_deref(), identity).map_err(|error| error.to_string())
    });
    let tls = tls.transpose()?;
    let builders = spec.brokers.iter().map(|broker| {
        // By default the library retries forever, and reports nothing meanwhile.
        let no_retry = BackoffConfig { deadline: Some(Duration::ZERO), ..BackoffConfig::default() };
        let mut builder = ClientBuilder::new(vec![broker.clone()])
            .client_id("lakeport")
            .max_message_size(RESPONSE_BYTES_MAX)
            .backoff_config(no_retry);
        if let Some(tls) = tls.clone() {
            builder = builder.tls_config(tls);
        }
        if let Some(sasl) = &spec.sasl {
            let credentials = Credentials::new(sasl.username.clone(), sasl.password.clone());
            builder = builder.sasl_config(match sasl.mechanism {
                SaslMechanism::Plain => SaslConfig::Plain(credentials),
                SaslMechanism::ScramSha256 => SaslConfig::ScramSha256(credentials),
                SaslMechanism::ScramSha512 => SaslConfig::ScramSha512(credentials),
            });
        }
        builder
    });
    Ok(builders.collect())
}

pub(crate) fn describe(spec: &KafkaSpec) -> KafkaTarget {
    KafkaTarget {
        brokers: spec.brokers.clone(),
        topic: spec.topic.clone(),
        tls: spec.tls.is_some(),
        sasl_mechanism: spec.sasl.as_ref().map(|sasl| sasl.mechanism),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_admin_api::WebhookSpec;

    #[test]
    fn brokers_and_topics_are_validated() {
        let is_valid = |broker: &str, topic: &str| {
            let brokers = vec![broker.to_owned()];
            let topic = topic.to_owned();
            validate(&KafkaSpec { brokers, topic, tls: None, sasl: None }).is_ok()
        };
        for broker in ["localhost:9092", "127.0.0.1:80", "[::1]:9092"] {
            assert!(is_valid(broker, "a.b_c-1"), "{broker}");
        }
        for broker in ["", "k", ":1", "k:0", "k:65536", "ssl://k:1", "u:p@k:1", "::1:1", "0:1"] {
            assert!(!is_valid(broker, "t"), "{broker}");
        }
        for topic in ["", "..", "a b", "a/b", "t".repeat(250).as_str()] {
            assert!(!is_valid("k:1", topic), "{topic}");
        }
    }

    #[test]
    fn a_stored_target_keeps_its_meaning() {
        let golden = include_str!("../../../tests/data/v1/kafka-target.json").trim_end();
        let spec: WebhookSpec = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&spec).unwrap(), golden);
        assert_eq!(describe(&spec.kafka.unwrap()).sasl_mechanism, Some(SaslMechanism::ScramSha512));
    }
}
