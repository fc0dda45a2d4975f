//! Parity and cells on drives stay readable only while these files hold. They were made by a script
//! of its own from `docs/internals/formats/erasure.md`, not by this crate. Never change them: a new format
//! gets a new folder.

use lakeport_erasure::{Codec, Kernel, Layout};
use lakeport_types::Geometry;

fn lines(text: &'static str) -> impl Iterator<Item = Vec<&'static str>> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split(' ').collect())
}

fn number<T: std::str::FromStr>(text: &str) -> T {
    text.parse().ok().expect("a number")
}

fn bytes(text: &str) -> Vec<u8> {
    if text == "-" {
        return Vec::new();
    }
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("two hex digits");
    (0..text.len()).step_by(2).map(byte).collect()
}

#[test]
fn matrix() {
    let mut seen = 0;
    for line in lines(include_str!("data/v1/matrix.txt")) {
        let geometry = Geometry::new(number(line[0]), number(line[1])).unwrap();
        let expected: Vec<Vec<u8>> = line[2..].iter().map(|row| bytes(row)).collect();
        // The parity of unit vectors is the matrix.
        let data: Vec<Vec<u8>> = (0..geometry.k())
            .map(|i| (0..geometry.k()).map(|at| u8::from(at == i)).collect())
            .collect();
        let data: Vec<&[u8]> = data.iter().map(|cell| &cell[..]).collect();
        for kernel in Kernel::available() {
            let mut parity = vec![vec![0; geometry.k()]; geometry.m()];
            let mut cells: Vec<&mut [u8]> = parity.iter_mut().map(|cell| &mut cell[..]).collect();
            Codec::with_kernel(geometry, kernel).encode(&data, &mut cells);
            assert_eq!(parity, expected, "{geometry} {}", kernel.name());
        }
        seen += 1;
    }
    assert_eq!(seen, 120, "every geometry with parity");
}

#[test]
fn layout() {
    for line in lines(include_str!("data/v1/layout.txt")) {
        let geometry = Geometry::new(number(line[0]), number(line[1])).unwrap();
        let size = number(line[2]);
        let cell_bytes = Layout::cell_bytes_for(Some(size), geometry.data);
        assert_eq!(cell_bytes, number::<u32>(line[3]), "{line:?}");
        let layout = Layout::new(geometry, cell_bytes, size).unwrap();
        assert_eq!(layout.n_stripes(), number::<u64>(line[4]), "{line:?}");
        for shard in 0..geometry.width() {
            let expected: u64 = number(line[5 + usize::from(shard)]);
            assert_eq!(layout.shard_len(shard), expected, "{line:?}");
        }
    }
}

#[test]
fn stripe() {
    let cells: Vec<Vec<u8>> =
        lines(include_str!("data/v1/stripe.txt")).map(|line| bytes(line[0])).collect();
    let codec = Codec::new(Geometry::new(4, 2).unwrap());
    let mut present: Vec<Option<&[u8]>> = cells.iter().map(|cell| Some(&cell[..])).collect();
    present[0] = None;
    present[2] = None;
    let mut first = vec![0; 100];
    let mut third = vec![0; 37];
    codec.reconstruct(&present, &mut [(0, &mut first), (2, &mut third)]).unwrap();
    assert_eq!((&first, &third), (&cells[0], &cells[2]));
}

#[test]
fn small_cells() {
    let mut seen = 0;
    for line in lines(include_str!("data/v2/layout.txt")) {
        let geometry = Geometry::new(number(line[0]), number(line[1])).unwrap();
        let size = number(line[2]);
        let cell_bytes = number(line[4]);
        let layout = Layout::new(geometry, cell_bytes, size).unwrap();
        assert_eq!(Layout::small(geometry, size, number(line[3])), Some(layout));
        assert_eq!(layout.n_stripes(), 1, "{line:?}");
        for shard in 0..geometry.width() {
            let expected: u64 = number(line[5 + usize::from(shard)]);
            assert_eq!(layout.shard_len(shard), expected, "{line:?}");
        }
        seen += 1;
    }
    assert!(seen > 20, "{seen}");
}
