use super::super::manifest_seal::ManifestSeal;
use super::super::pointer::Pointer;
use super::super::wal_mark::MarkKey;
use lakeport_kv::suite::check_golden;

fn pointer() -> Pointer {
    Pointer {
        secret: std::array::from_fn(|n| n.to_le_bytes()[0]),
        active: 3,
        building: 4,
        reach: 0x0102_0304_0506,
        manifest: ManifestSeal { number: 23, len: 758, hash: [0xab; 32] },
    }
}

#[test]
fn pointer_file() {
    let bytes = pointer().encode();
    check_golden("pointer.bin", &bytes);
    assert_eq!(Pointer::decode("x", &bytes), Ok(pointer()));
    for at in 0..bytes.len() {
        let mut hurt = bytes;
        hurt[at] ^= 1;
        assert!(Pointer::decode("x", &hurt).is_err());
        assert!(Pointer::decode("x", &bytes[..at]).is_err());
    }
}

#[test]
fn log_mark() {
    let key = MarkKey::derive(&pointer().secret, 3);
    check_golden("log-mark.bin", &key.mark(0x0102_0304_0506));
}
