use super::super::records::{
    CopyRecord, Generation, Id, MIRROR, Members, put_copy, put_members, put_sequence, read_rows,
};
use super::super::touched::put_touched;
use super::super::witness::Witness;
use crate::suite::check_golden;
use crate::{Durability, Family, Kv, MemKv, Op, WriteBatch};

const COPY: CopyRecord = CopyRecord { set: Id([0xa1; 16]), copy: Id([0xb2; 16]) };

fn members() -> Members {
    let first = Generation { number: 1, mark: 0x1111_2222_3333_4444 };
    Members::new(first, vec![COPY.copy, Id([0xc3; 16])]).next(0x5555, vec![COPY.copy])
}

#[test]
fn rows() {
    let mut batch = WriteBatch::new();
    put_copy(&mut batch, COPY);
    put_members(&mut batch, &members());
    put_sequence(&mut batch, 0x0102_0304);
    for (op, name) in batch.ops().iter().zip(["copy", "members", "sequence"]) {
        let Op::Put { family, key, value } = op else {
            panic!("not a put");
        };
        assert_eq!((*family, &key[..]), (MIRROR, name.as_bytes()));
        check_golden(&format!("mirror-{name}.bin"), value);
    }
    let kv = MemKv::new();
    kv.write(batch, Durability::Synced).unwrap();
    let rows = read_rows("x", &*kv.rows(MIRROR)).unwrap().unwrap();
    assert_eq!((rows.record, rows.sequence), (COPY, 0x0102_0304));
    assert_eq!(rows.members, members());
}

#[test]
fn touched_row() {
    let raft = Family("raft-log");
    let index = Family("index");
    let mut batch = WriteBatch::new();
    batch.put(raft, "entry 1", "value");
    batch.delete(index, "object");
    batch.delete_range(raft, "entry 0", "entry 1");
    put_touched(&mut batch, 0x0102);
    let Some(Op::Put { key, value, .. }) = batch.ops().last() else {
        panic!("not a put");
    };
    assert_eq!(&key[..], b"touched/\0\0\0\0\0\0\x01\x02");
    check_golden("mirror-touched.bin", value);
}

#[test]
fn witness_file() {
    let witness = Witness { set: COPY.set, generation: members().generation(), joining: None };
    check_golden("witness.bin", &witness.encode());
    let joining = Witness { joining: Some(COPY.copy), ..witness };
    check_golden("witness-joining.bin", &joining.encode());
    for witness in [witness, joining] {
        let bytes = witness.encode();
        assert_eq!(Witness::decode(&bytes), Some(witness));
        for at in 0..bytes.len() {
            let mut hurt = bytes.clone();
            hurt[at] ^= 1;
            assert_eq!(Witness::decode(&hurt), None);
            assert_eq!(Witness::decode(&bytes[..at]), None);
        }
    }
}
