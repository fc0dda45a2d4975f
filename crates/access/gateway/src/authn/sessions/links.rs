//! Presigned GETs for callers that hold no secret key, such as the console.

use super::TemporaryCredentials;
use crate::authn::sigv4::canonical::encode_path;
use crate::authn::sigv4::presign_query;
use crate::files::file_url::{host_of, scope_at};
use crate::gateway::Gateway;

impl Gateway {
    /// A URL for the decoded `path`, valid as long as the session. It does not reveal the session's secret key.
    pub fn presign_get(
        &self,
        session: &TemporaryCredentials,
        endpoint: &str,
        path: &str,
    ) -> String {
        let now = self.clock.wall();
        let scope = scope_at(now);
        let key = self.keys.get(&session.access_key, &session.secret_key, &scope);
        let expires_s = session
            .expires
            .secs()
            .saturating_sub(now.secs())
            .clamp(1, super::SESSION_TTL_MAX.as_secs());
        let extra = [
            ("X-Amz-Security-Token", session.session_token.expose().clone()),
            // The endpoint also serves the portal, so an uploaded page must not run there.
            ("response-content-disposition", "attachment".to_owned()),
        ];
        let query = presign_query(
            &key,
            &session.access_key,
            &scope,
            now,
            expires_s,
            "GET",
            host_of(endpoint),
            path,
            &extra,
        );
        format!("{endpoint}{}?{query}", encode_path(path))
    }
}
