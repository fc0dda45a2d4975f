/// A partition tuple within its spec, in a canonical form: equal tuples are equal across type promotion.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Hash,
    PartialOrd,
    Ord,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct PartitionKey(Box<[u8]>);

impl PartitionKey {
    /// Its bytes. Their format is stable.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Its values, by ascending partition field id: integers, dates and times as 64 bits and floats as a double, both
    /// little-endian; decimals big-endian; all else as bytes. `None` if the key is malformed.
    pub fn values(&self) -> Option<Vec<Option<&[u8]>>> {
        let mut rest = &*self.0;
        let mut values = Vec::new();
        while let Some((kind, after)) = rest.split_first() {
            rest = after;
            if *kind == 0 {
                values.push(None);
                continue;
            }
            let (len, after) = rest.split_first_chunk()?;
            let len = usize::try_from(u64::from_le_bytes(*len)).ok()?;
            let (value, after) = after.split_at_checked(len)?;
            values.push(Some(value));
            rest = after;
        }
        Some(values)
    }

    /// The key with these [`Self::values`].
    pub fn from_values(values: impl IntoIterator<Item = Option<Vec<u8>>>) -> Self {
        let mut bytes = Vec::new();
        for value in values {
            bytes.push(u8::from(value.is_some()));
            if let Some(value) = value {
                bytes.extend((value.len() as u64).to_le_bytes());
                bytes.extend(value);
            }
        }
        Self::from_bytes(bytes)
    }

    /// From [`Self::as_bytes`].
    pub fn from_bytes(bytes: impl Into<Box<[u8]>>) -> Self {
        Self(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use super::PartitionKey;

    #[test]
    fn values_of_partitions() {
        let value = |bytes: &[u8]| [&[1][..], &(bytes.len() as u64).to_le_bytes(), bytes].concat();
        let whole = [vec![0], value(b"emea"), value(&[])].concat();
        let key = PartitionKey::from_bytes(whole.clone());
        let expected = vec![None, Some(&b"emea"[..]), Some(&b""[..])];
        assert_eq!(PartitionKey::from_values(expected.iter().map(|v| v.map(<[u8]>::to_vec))), key);
        assert_eq!(key.values(), Some(expected));
        let cut_off = PartitionKey::from_bytes(&whole[..whole.len() - 1]);
        assert_eq!(cut_off.values(), None);
        assert_eq!(PartitionKey::default().values(), Some(Vec::new()));
    }
}
