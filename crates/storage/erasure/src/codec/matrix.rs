use crate::field::{inverse, mul};
use crate::kernel::{MAX_CELLS, Row};

/// The row that picks input `i` as it is.
pub(super) fn unit_row(i: usize) -> Row {
    let mut row = [0; MAX_CELLS];
    row[i] = 1;
    row
}

/// A k x k matrix over GF(2^8), k at most [`MAX_CELLS`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Square {
    rows: Vec<Row>,
}

impl Square {
    /// A matrix of as many rows as columns; columns behind that are zero.
    pub(super) fn new(rows: impl Iterator<Item = Row>) -> Self {
        Self { rows: rows.collect() }
    }

    pub(super) fn row(&self, i: usize) -> Row {
        self.rows[i]
    }

    /// `row` x this matrix.
    pub(super) fn row_times(&self, row: &Row) -> Row {
        let mut product = [0; MAX_CELLS];
        for (factor, own) in row.iter().zip(&self.rows) {
            add_multiple(&mut product, *factor, own);
        }
        product
    }

    /// The inverse by Gauss-Jordan elimination; `None` when there is none.
    pub(super) fn inverse(&self) -> Option<Self> {
        let n = self.rows.len();
        let mut left = self.rows.clone();
        let mut right: Vec<Row> = (0..n).map(unit_row).collect();
        for column in 0..n {
            let pivot = (column..n).find(|row| left[*row][column] != 0)?;
            left.swap(column, pivot);
            right.swap(column, pivot);

            let scale = inverse(left[column][column]);
            for x in left[column].iter_mut().chain(&mut right[column]) {
                *x = mul(*x, scale);
            }
            let pivot_left = left[column];
            let pivot_right = right[column];
            for row in (0..n).filter(|row| *row != column) {
                let factor = left[row][column];
                add_multiple(&mut left[row], factor, &pivot_left);
                add_multiple(&mut right[row], factor, &pivot_right);
            }
        }
        Some(Self { rows: right })
    }
}

fn add_multiple(to: &mut Row, factor: u8, of: &Row) {
    for (x, y) in to.iter_mut().zip(of) {
        *x ^= mul(factor, *y);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn inverse_times_matrix_is_one(n in 1..=MAX_CELLS, bytes in any::<[[u8; MAX_CELLS]; MAX_CELLS]>()) {
            // A triangular matrix with no zero on its diagonal is invertible, and stays so when rows are added
            // to one another and reordered.
            let mut rows = bytes[..n].to_vec();
            for (i, row) in rows.iter_mut().enumerate() {
                row[..i].fill(0);
                row[n..].fill(0);
                row[i] = row[i].max(1);
            }
            for i in 1..n {
                let above = rows[i - 1];
                if bytes[i][0] % 2 == 0 {
                    rows[i].iter_mut().zip(above).for_each(|(cell, other)| *cell ^= other);
                }
            }
            rows.rotate_left(usize::from(bytes[0][0]) % n);
            let matrix = Square::new(rows.into_iter());
            let inverse = matrix.inverse().expect("the matrix is invertible");
            for i in 0..n {
                prop_assert_eq!(matrix.row_times(&inverse.row(i)), unit_row(i));
            }
        }
    }

    #[test]
    fn singular_matrices_have_no_inverse() {
        let twice = Square::new([[3; MAX_CELLS], [3; MAX_CELLS]].into_iter());
        assert_eq!(twice.inverse(), None);
        let zero = Square::new([[0; MAX_CELLS]].into_iter());
        assert_eq!(zero.inverse(), None);
    }
}
