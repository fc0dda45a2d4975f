use bytes::Bytes;
use std::str::FromStr;

/// Names an upload; to clients 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display)]
#[display("{}", hex::encode(self.0))]
pub struct UploadId(pub [u8; 16]);

/// A text that is no upload id. Clients are told that there is no such upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid upload id")]
pub struct NotAnUploadId;

impl UploadId {
    pub(crate) fn to_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self.0)
    }

    pub(crate) fn of(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
}

impl FromStr for UploadId {
    type Err = NotAnUploadId;

    fn from_str(text: &str) -> Result<Self, NotAnUploadId> {
        let mut id = [0; 16];
        hex::decode_to_slice(text, &mut id).map_err(|_| NotAnUploadId)?;
        Ok(Self(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form() {
        let id = UploadId([7; 16]);
        assert_eq!(id.to_string().parse(), Ok(id));
        for bad in ["", "07", "zz", &"0".repeat(33), "é"] {
            assert_eq!(bad.parse::<UploadId>(), Err(NotAnUploadId), "{bad}");
        }
    }
}
