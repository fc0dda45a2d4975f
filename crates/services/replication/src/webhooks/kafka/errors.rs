//! Turns the library's errors into messages with a remedy.

use rskafka::client::error::{Error, ProtocolError};

/// By a part of the library's message. It wraps the errors of a connection in private types, so only their text is left.
const EXPLANATIONS: [(&str, &str); 14] = [
    (
        "SaslAuthenticationFailed",
        "SASL authentication failed (check the user name, password and mechanism)",
    ),
    (
        "UnsupportedSaslMechanism",
        "the broker does not offer this SASL mechanism (choose another --sasl-mechanism)",
    ),
    (
        "IllegalSaslState",
        "this port of the broker does not use SASL (choose another, or omit --sasl-username)",
    ),
    ("UnknownIssuer", "the broker's certificate is not from a trusted CA (pass --tls-ca)"),
    ("UnknownTopicOrPartition", "the topic does not exist (create it in Kafka)"),
    ("TopicAuthorizationFailed", "access to the topic is denied (grant Write on it in Kafka)"),
    (
        "MessageTooLarge",
        "the record is too large (raise the topic's max.message.bytes, or skip the event)",
    ),
    ("NotEnoughReplicas", "the partition has fewer in-sync replicas than min.insync.replicas"),
    ("LeaderNotAvailable", "the partition has no leader"),
    ("NotLeaderOrFollower", "the partition's leader has changed"),
    ("certificate expired", "the broker's certificate has expired"),
    ("alert: Certificate", CLIENT_CERTIFICATE),
    ("alert: UnknownCA", CLIENT_CERTIFICATE),
    ("BadCertificate", CLIENT_CERTIFICATE),
];
const CLIENT_CERTIFICATE: &str =
    "the broker requires a valid client certificate that it trusts (pass --tls-cert and --tls-key)";
/// How a closed connection shows. A broker gives no reason when a client speaks the wrong protocol for its port.
const CLOSED: [&str; 5] = [" eof", "end of file", "close_notify", "reset by peer", "Broken pipe"];

pub(super) fn explain(error: &Error) -> String {
    let text = match error {
        Error::ServerError { protocol_error, .. } => {
            format!("the broker responded {protocol_error}")
        }
        other => other.to_string(),
    };
    if let Some((_, explanation)) = EXPLANATIONS.iter().find(|(part, _)| text.contains(part)) {
        return (*explanation).to_owned();
    }
    if CLOSED.iter().any(|part| text.contains(part)) {
        return "the broker closed the connection (if this lasts, check that the TLS and SASL options match its port)".to_owned();
    }
    // What precedes this is about the library's retries, which are off.
    text.rsplit("Source: ").next().unwrap_or_default().replace("IO Error: ", "")
}

/// Whether the broker refused a batch for its size or for one of its records, so that a part of it may succeed.
pub(super) fn is_about_records(error: &Error) -> bool {
    use ProtocolError::{InvalidRecord, MessageTooLarge, RecordListTooLarge};
    matches!(
        error,
        Error::ServerError {
            protocol_error: MessageTooLarge | RecordListTooLarge | InvalidRecord,
            ..
        }
    )
}
