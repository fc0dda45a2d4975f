//! Metrics of requests.

use crate::error::Error;
use axum::response::{IntoResponse, Response};
use std::time::Instant;

/// `2xx`, `4xx`, ….
pub(crate) fn code_class(status: u16) -> &'static str {
    match status / 100 {
        2 => "2xx",
        3 => "3xx",
        4 => "4xx",
        _ => "5xx",
    }
}

pub(crate) struct Observed {
    route: &'static str,
    began: Instant,
}

impl Observed {
    pub(crate) fn begin(route: &'static str) -> Self {
        Self { route, began: Instant::now() }
    }

    /// Counts an answer that is whole.
    pub(crate) fn end(self, result: Result<Response, Error>) -> Response {
        let response = result.unwrap_or_else(Error::into_response);
        self.count(response.status().as_u16());
        self.finished(response.status().as_u16());
        response
    }

    /// Counts the head of an answer.
    pub(crate) fn count(&self, status: u16) {
        metrics::counter!("lakeport_sharing_requests_total", "route" => self.route,
            "code" => status.to_string(), "auth" => "bearer")
        .increment(1);
        metrics::histogram!("lakeport_sharing_time_to_first_line_seconds",
            "route" => self.route, "code_class" => code_class(status))
        .record(self.began.elapsed());
    }

    /// Counts the end of an answer.
    pub(crate) fn finished(&self, status: u16) {
        metrics::histogram!("lakeport_sharing_request_duration_seconds",
            "route" => self.route, "code_class" => code_class(status))
        .record(self.began.elapsed());
    }
}

/// Measures one stage of a request.
pub(crate) fn stage(name: &'static str, began: Instant) {
    metrics::histogram!("lakeport_sharing_stage_duration_seconds", "stage" => name)
        .record(began.elapsed());
}
