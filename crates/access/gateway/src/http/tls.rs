//! TLS from files, reloaded when they change.
//!
//! The certificate and key are read as PEM. A change is noticed by modification time within
//! [`POLL`]; new connections get the new certificate, open ones keep theirs. A pair that can't be
//! read or does not fit together is refused and the old one stays, with an error in the log and in
//! `lakeport_tls_reload_total{result="failed"}`. A warning is logged before a certificate expires.

use arc_swap::ArcSwap;
use lakeport_env::Clock;
use lakeport_http::certificate_ends_at;
use lakeport_jobs::{Job, JobSet};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{CipherSuite, ServerConfig};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

/// How often the files are looked at.
const POLL: Duration = Duration::from_secs(5);

/// A warning is logged this many days before a certificate expires.
const EXPIRY_WARNING_DAYS: [i64; 3] = [1, 7, 30];
const DAY: i64 = 24 * 3_600;

#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// PEM chain, the server's own certificate first.
    pub certificate: PathBuf,
    /// PEM private key.
    pub key: PathBuf,
    /// Whether only the public listener uses them. They then have their own metric and job.
    pub is_public: bool,
}

impl TlsFiles {
    /// Also says when the certificate ends, as far as that can be read.
    fn load(&self) -> io::Result<(Arc<ServerConfig>, Option<i64>)> {
        let bad = |what: &str, e: &dyn std::fmt::Display| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{what}: {e}"))
        };
        let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_file_iter(&self.certificate)
            .and_then(Iterator::collect)
            .map_err(|e| bad(&self.certificate.display().to_string(), &e))?;
        let key = PrivateKeyDer::from_pem_file(&self.key)
            .map_err(|e| bad(&self.key.display().to_string(), &e))?;
        let ends = chain.first().and_then(|certificate| certificate_ends_at(certificate));
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        // OpenSSL's clients list AES-256 first, which has 14 rounds instead of 10. They get it if they don't offer AES-128.
        provider
            .cipher_suites
            .sort_by_key(|of| of.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .map_err(|e| bad("TLS versions", &e))?
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(|e| bad("certificate and key", &e))?;
        config.ignore_client_order = true;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok((Arc::new(config), ends))
    }

    fn stamp(&self) -> Option<(SystemTime, SystemTime)> {
        let modified = |path: &PathBuf| std::fs::metadata(path).and_then(|m| m.modified()).ok();
        Some((modified(&self.certificate)?, modified(&self.key)?))
    }
}

/// The configuration for new connections, kept up to date.
pub struct TlsReloader {
    files: TlsFiles,
    current: ArcSwap<ServerConfig>,
    /// Seconds since 1970 at which the certificate ends; 0 when that is not known.
    ends: AtomicI64,
    clock: Arc<dyn Clock>,
}

impl TlsReloader {
    /// Loads the files; fails when they can't be used, so that a server never starts without the
    /// TLS it was told to have.
    pub fn load(files: TlsFiles, clock: Arc<dyn Clock>) -> io::Result<Arc<Self>> {
        let (config, ends) = files.load()?;
        let loaded = Self { files, current: ArcSwap::new(config), ends: AtomicI64::new(0), clock };
        loaded.set_end(ends);
        Ok(Arc::new(loaded))
    }

    /// The configuration for a connection that begins now.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.current.load_full()
    }

    /// Loads the files again. On an error the old configuration stays.
    pub fn reload(&self) -> io::Result<()> {
        let loaded = self.files.load();
        let result = if loaded.is_ok() { "ok" } else { "failed" };
        metrics::counter!("lakeport_tls_reload_total", "result" => result).increment(1);
        let (config, ends) = loaded?;
        self.current.store(config);
        self.set_end(ends);
        Ok(())
    }

    fn set_end(&self, ends: Option<i64>) {
        let ends = ends.unwrap_or_default();
        self.ends.store(ends, Ordering::Relaxed);
        let gauge = if self.files.is_public {
            metrics::gauge!("lakeport_public_certificate_expiry_timestamp_seconds", "source" => "listener")
        } else {
            metrics::gauge!("lakeport_tls_certificate_expiry_timestamp_seconds")
        };
        gauge.set(ends as f64);
    }

    /// Days until the certificate ends; `None` while that is far off, or not known.
    fn days_left(&self) -> Option<i64> {
        let ends = self.ends.load(Ordering::Relaxed);
        let now = i64::try_from(self.clock.wall().0 / 1_000).unwrap_or(i64::MAX);
        let left = (ends - now).div_euclid(DAY);
        let is_near = EXPIRY_WARNING_DAYS.iter().any(|days| left < *days);
        (ends != 0 && is_near).then_some(left)
    }

    /// Says that the certificate ends soon, whenever that has come closer by one of the steps.
    fn warn(&self, last_warned: &mut Option<i64>) {
        let left = self.days_left();
        let step = left.and_then(|left| EXPIRY_WARNING_DAYS.into_iter().find(|days| left < *days));
        if let Some(left) = left.filter(|_| step != *last_warned) {
            let certificate = self.files.certificate.display();
            tracing::error!(
                %certificate,
                days = left,
                "the TLS certificate expires soon or has expired: replace the file, which is reloaded without a \
                 restart"
            );
        }
        *last_warned = step;
    }

    /// Starts the job that reloads the files when they change.
    pub fn watch(self: &Arc<Self>, jobs: &mut JobSet) {
        // A restarted job compares with the start too, so that it misses no change.
        let loaded = self.files.stamp();
        let prefix = if self.files.is_public { "public-" } else { "" };
        jobs.spawn(&format!("{prefix}tls-reload"), self, move |tls, job: Job| async move {
            let mut seen = loaded;
            let mut last_warned = None;
            loop {
                tls.warn(&mut last_warned);
                job.round_after(POLL, async {
                    let now = tls.files.stamp();
                    if now.is_some() && now != seen {
                        // After an error it is not remembered as seen: the other file of the pair may be on its way.
                        tls.reload().inspect_err(|error| {
                            tracing::error!(%error, "failed to reload the TLS certificate and key; keeping the previous ones");
                        })?;
                        let certificate = tls.files.certificate.display();
                        tracing::info!(%certificate, "TLS certificate reloaded");
                        seen = now;
                    }
                    Ok(())
                })
                .await;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SystemClock;

    fn write_pair(dir: &std::path::Path, name: &str) -> TlsFiles {
        let made = rcgen::generate_simple_self_signed(vec![name.to_owned()]).unwrap();
        let files = TlsFiles {
            certificate: dir.join("public.crt"),
            key: dir.join("private.key"),
            is_public: false,
        };
        std::fs::write(&files.certificate, made.cert.pem()).unwrap();
        std::fs::write(&files.key, made.signing_key.serialize_pem()).unwrap();
        files
    }

    #[test]
    fn a_bad_pair_never_replaces_a_good_one() {
        let dir = tempfile::tempdir().unwrap();
        let clock = Arc::new(SystemClock::new());
        let tls = TlsReloader::load(write_pair(dir.path(), "one.example"), clock).unwrap();
        let before = tls.config();
        std::fs::write(dir.path().join("private.key"), "nonsense").unwrap();
        assert!(tls.reload().is_err());
        assert!(Arc::ptr_eq(&before, &tls.config()));
        write_pair(dir.path(), "two.example");
        tls.reload().unwrap();
        assert!(!Arc::ptr_eq(&before, &tls.config()));
    }
    #[test]
    fn expiry_is_reported_in_time() {
        let dir = tempfile::tempdir().unwrap();
        let clock = Arc::new(SystemClock::new());
        let files = write_pair(dir.path(), "one.example");
        let tls = TlsReloader::load(files, Arc::clone(&clock) as Arc<dyn Clock>).unwrap();
        let now = i64::try_from(clock.wall().0 / 1_000).unwrap();
        // Half a day more, so that the test may take its time.
        for (days, expected) in
            [(100, None), (30, None), (29, Some(29)), (0, Some(0)), (-3, Some(-3))]
        {
            tls.set_end(Some(now + days * DAY + DAY / 2));
            assert_eq!(tls.days_left(), expected, "{days}");
        }
        tls.set_end(None);
        assert_eq!(tls.days_left(), None);
    }
}
