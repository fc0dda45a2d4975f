use super::TlsError;
use lakeport_types::{Secret, TimestampMs};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use time::{Duration, OffsetDateTime};

/// How long a node's certificate holds. Nodes make themselves new ones long before.
const VALID: Duration = Duration::days(365);
/// Clocks may differ by this much.
const SKEW: Duration = Duration::days(2);

/// An authority that certifies nodes.
///
/// It is its name and its key: the certificate that others trust is made again from them wherever it is
/// needed, and any two made so are as good as one.
pub struct Authority {
    name: String,
    key: KeyPair,
}

pub(crate) struct Certified {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
}

impl Authority {
    /// An authority with a new key, from the randomness of the system.
    pub fn new(name: &str) -> Result<Self, TlsError> {
        Ok(Self { name: name.to_owned(), key: KeyPair::generate()? })
    }

    /// The authority of a name and a key in PKCS #8 form.
    pub fn from_key(name: &str, pkcs8: &[u8]) -> Result<Self, TlsError> {
        Ok(Self { name: name.to_owned(), key: KeyPair::try_from(pkcs8)? })
    }

    pub fn key(&self) -> Secret<Vec<u8>> {
        Secret::new(self.key.serialize_der())
    }

    fn params(&self) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(&self.name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params
    }

    /// What peers trust.
    pub(crate) fn certificate(&self) -> Result<CertificateDer<'static>, TlsError> {
        Ok(self.params().self_signed(&self.key)?.der().clone())
    }

    /// A certificate for a host name, with a key of its own, for both ends of connections.
    pub(crate) fn certify(&self, host: &str, now: TimestampMs) -> Result<Certified, TlsError> {
        let now = OffsetDateTime::from_unix_timestamp_nanos(i128::from(now.0) * 1_000_000)
            .unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let mut params = CertificateParams::new(vec![host.to_owned()])?;
        params.distinguished_name = common_name(host);
        params.not_before = now - SKEW;
        params.not_after = now + VALID;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate()?;
        let issuer = Issuer::new(self.params(), &self.key);
        let certificate = params.signed_by(&key, &issuer)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        Ok(Certified { chain: vec![certificate.der().clone()], key: key.into() })
    }
}

fn common_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}
