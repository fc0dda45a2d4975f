use crate::body::BodyError;
use crate::error::Error;
use crate::etag::EtagHash;
use lakeport_checksum::s3::Algorithm;

#[derive(Default)]
pub struct BodyChecks {
    pub etag_hash: EtagHash,
    /// `Content-MD5`, which needs [`EtagHash::Md5`].
    pub md5: Option<[u8; 16]>,
    /// Digests known before the body.
    pub expected: Vec<(Algorithm, Vec<u8>)>,
    /// Computed, stored and returned, though the client gave no value.
    pub also: Vec<Algorithm>,
    /// Digests known only after the body.
    pub late: Option<LateChecks>,
}

/// Digests that follow the body in a trailer.
pub struct LateChecks {
    pub algorithms: Vec<Algorithm>,
    /// Called once, after the last byte of the body. An announced algorithm without a value makes
    /// the body malformed.
    pub values: LateValues,
}

/// Gives the digests of a trailer that was read.
pub type LateValues = Box<dyn FnOnce() -> Result<Vec<(Algorithm, Vec<u8>)>, BodyError> + Send>;

impl BodyChecks {
    /// Every algorithm that has to be computed, once each, CRC64NVME always.
    pub(crate) fn algorithms(&self) -> Vec<Algorithm> {
        let late = self.late.iter().flat_map(|l| &l.algorithms);
        let named = self.expected.iter().map(|(a, _)| a).chain(late).chain(&self.also);
        let mut all = vec![Algorithm::Crc64Nvme];
        for algorithm in named {
            if !all.contains(algorithm) {
                all.push(*algorithm);
            }
        }
        all
    }

    /// The algorithms that the client named, which are stored with the object. CRC64NVME when it
    /// named none, as S3 does.
    pub(crate) fn stored(&self) -> Vec<Algorithm> {
        let mut all = self.algorithms();
        let named_crc64 = self.expected.iter().any(|(a, _)| *a == Algorithm::Crc64Nvme)
            || self.also.contains(&Algorithm::Crc64Nvme)
            || self.late.iter().any(|l| l.algorithms.contains(&Algorithm::Crc64Nvme));
        if all.len() > 1 && !named_crc64 {
            all.retain(|a| *a != Algorithm::Crc64Nvme);
        }
        all
    }

    /// Compares what was computed with what the client gave, early and late.
    pub(crate) fn verify(
        self,
        md5: &[u8; 16],
        digest_of: impl Fn(Algorithm) -> Option<Vec<u8>>,
    ) -> Result<(), Error> {
        if self.md5.is_some_and(|expected| expected != *md5) {
            return Err(Error::DigestMismatch { algorithm: "MD5" });
        }
        let late = match self.late {
            Some(late) => late_values(late)?,
            None => Vec::new(),
        };
        for (algorithm, expected) in self.expected.iter().chain(&late) {
            if digest_of(*algorithm).as_ref() != Some(expected) {
                return Err(Error::DigestMismatch { algorithm: algorithm.name() });
            }
        }
        Ok(())
    }
}

fn late_values(late: LateChecks) -> Result<Vec<(Algorithm, Vec<u8>)>, Error> {
    let values = (late.values)()?;
    let missing = late.algorithms.iter().any(|a| !values.iter().any(|(got, _)| got == a));
    if missing {
        return Err(Error::Body(BodyError::Malformed {
            what: "the declared checksum is missing from the trailer".to_owned(),
        }));
    }
    Ok(values)
}
