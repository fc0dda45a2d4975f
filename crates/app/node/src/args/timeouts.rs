//! The flags that set the time-outs of client requests.

use clap::Args;
use lakeport_gateway::Timeouts;
use std::time::Duration;

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Time-outs")]
pub(crate) struct TimeoutArgs {
    /// Time for a client to send the headers of a request; also closes idle HTTP/1 connections (default: 30s)
    #[arg(long, env = "LAKEPORT_HEADER_TIMEOUT", value_name = "DURATION", value_parser = parse_timeout)]
    header_timeout: Option<Duration>,
    /// Longest pause of a client in the body of an S3 request (default: 1m)
    #[arg(long, env = "LAKEPORT_BODY_TIMEOUT", value_name = "DURATION", value_parser = parse_timeout)]
    body_timeout: Option<Duration>,
    /// Longest time that the server makes no progress with an S3 request (default: 2m)
    #[arg(long, env = "LAKEPORT_REQUEST_TIMEOUT", value_name = "DURATION", value_parser = parse_timeout)]
    request_timeout: Option<Duration>,
    /// Longest pause of a client in reading a response (default: 5m)
    #[arg(long, env = "LAKEPORT_RESPONSE_TIMEOUT", value_name = "DURATION", value_parser = parse_timeout)]
    response_timeout: Option<Duration>,
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    lakeport_settings::parse::duration(text, "1s", "1d")
}

impl TimeoutArgs {
    pub(crate) fn resolve(&self) -> Timeouts {
        let default = Timeouts::default();
        Timeouts {
            header: self.header_timeout.unwrap_or(default.header),
            body: self.body_timeout.unwrap_or(default.body),
            work: self.request_timeout.unwrap_or(default.work),
            response: self.response_timeout.unwrap_or(default.response),
        }
    }
}
