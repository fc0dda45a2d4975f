//! What a person sees when the server is up: its endpoints, and the next step.

use lakeport_diagnostics::Warning;
use std::io::Write;

/// The part of the banner that is known before the server listens.
pub(crate) struct Banner {
    /// Whether the root credentials are the well-known defaults. Others are never printed.
    pub(crate) has_default_credentials: bool,
}

impl Banner {
    pub(crate) fn print(
        &self,
        endpoint: &str,
        public: Option<&str>,
        console: Option<&str>,
        warning: Option<Warning>,
    ) {
        let text = self.text(endpoint, public, console, warning);
        // The log goes to the same stream, so a failure could not be reported.
        let _ = std::io::stderr().write_all(text.as_bytes());
    }

    fn text(
        &self,
        endpoint: &str,
        public: Option<&str>,
        console: Option<&str>,
        warning: Option<Warning>,
    ) -> String {
        let warning = warning.map_or(String::new(), |text| format!("Warning: {text}\n\n"));
        let build = crate::version::local();
        let sharing = public.unwrap_or(endpoint);
        let console = console.unwrap_or("off");
        let credentials = if self.has_default_credentials {
            "minioadmin minioadmin"
        } else {
            "ACCESS_KEY SECRET_KEY"
        };
        format!(
            "\nLakeport {} ({})\n  \
             Console:         {console}\n  \
             S3:              {endpoint}\n  \
             Iceberg catalog: {endpoint}/_iceberg\n  \
             Unity Catalog:   {endpoint}/_unity\n  \
             Delta Sharing:   {sharing}/_delta-sharing/v1\n  \
             Metrics:         {endpoint}/_lakeport/metrics\n\n\
             {warning}Next, in another terminal:\n  \
             lakeport alias set here {endpoint} {credentials}\n  \
             lakeport admin info here\n\n",
            build.version, build.commit
        )
    }
}
