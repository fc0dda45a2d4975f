use crate::kernel::{Kernel, MAX_CELLS, Mode, Row};

/// Computes `outs = rows x srcs` for slices of any lengths: what a source lacks counts as zeroes.
///
/// The kernel wants equal lengths, so the cells are cut at each length that occurs; a stripe has at
/// most three (full cells, the last one, absent ones), and nearly always one.
pub(super) fn apply(
    kernel: Kernel,
    rows: &[Row],
    srcs: &[&[u8]],
    outs: &mut [&mut [u8]],
    mode: Mode,
) {
    let end = outs.iter().map(|out| out.len()).max().unwrap_or(0);
    let mut cuts: Vec<usize> = srcs.iter().map(|src| src.len().min(end)).collect();
    cuts.extend(outs.iter().map(|out| out.len()));
    cuts.sort_unstable();
    cuts.dedup();

    let mut from = 0;
    for to in cuts.into_iter().filter(|cut| *cut > 0) {
        let mut parts: Vec<&[u8]> = Vec::with_capacity(srcs.len());
        let mut columns = [0; MAX_CELLS];
        for (i, src) in srcs.iter().enumerate().filter(|(_, src)| src.len() >= to) {
            columns[parts.len()] = i;
            parts.push(&src[from..to]);
        }
        let mut part_rows: Vec<Row> = Vec::with_capacity(outs.len());
        let mut part_outs: Vec<&mut [u8]> = Vec::with_capacity(outs.len());
        for (row, out) in rows.iter().zip(outs.iter_mut()) {
            if out.len() >= to {
                part_rows.push(columns.map(|i| row[i]));
                part_outs.push(&mut out[from..to]);
            }
        }
        kernel.run(&part_rows, &parts, &mut part_outs, mode);
        from = to;
    }
}
