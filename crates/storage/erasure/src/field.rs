//! GF(2^8) with the polynomial x^8 + x^4 + x^3 + x^2 + 1 (0x11D): the tables the vector kernels look
//! coefficients up in, made by the compiler. A test holds every product to `reed-solomon-erasure`.

use reed_solomon_erasure::galois_8;

/// 0x11D without its highest bit, which the shift in [`product`] drops.
const POLYNOMIAL: u8 = 0x1D;

/// a * b, slowly. Only for making tables.
const fn product(a: u8, b: u8) -> u8 {
    let mut a = a;
    let mut b = b;
    let mut sum = 0;
    while b != 0 {
        if b & 1 != 0 {
            sum ^= a;
        }
        let carry = a & 0x80 != 0;
        a <<= 1;
        if carry {
            a ^= POLYNOMIAL;
        }
        b >>= 1;
    }
    sum
}

/// For each coefficient, "multiply by it" as the 8x8 bit matrix that GF2P8AFFINEQB wants: byte 7-i
/// of the word selects the input bits whose parity is output bit i.
#[cfg(any(test, target_arch = "x86_64"))]
pub(crate) static AFFINE: [u64; 256] = affine_table();

/// For each coefficient, its products with the 16 low nibbles, then with the 16 high nibbles: what
/// PSHUFB looks up.
pub(crate) static NIBBLES: [[u8; 32]; 256] = nibble_table();

#[cfg(any(test, target_arch = "x86_64"))]
const fn affine_table() -> [u64; 256] {
    let mut table = [0; 256];
    let mut coefficient = 0;
    while coefficient < 256 {
        let mut in_bit = 0;
        while in_bit < 8 {
            #[expect(clippy::cast_possible_truncation, reason = "counts to 255")]
            let image = product(coefficient as u8, 1 << in_bit);
            let mut out_bit = 0;
            while out_bit < 8 {
                if image & (1 << out_bit) != 0 {
                    table[coefficient] |= 1 << (8 * (7 - out_bit) + in_bit);
                }
                out_bit += 1;
            }
            in_bit += 1;
        }
        coefficient += 1;
    }
    table
}

#[expect(clippy::cast_possible_truncation, reason = "counts to 255")]
const fn nibble_table() -> [[u8; 32]; 256] {
    let mut table = [[0; 32]; 256];
    let mut coefficient = 0;
    while coefficient < 256 {
        let mut nibble = 0;
        while nibble < 16 {
            table[coefficient][nibble] = product(coefficient as u8, nibble as u8);
            table[coefficient][16 + nibble] = product(coefficient as u8, (nibble as u8) << 4);
            nibble += 1;
        }
        coefficient += 1;
    }
    table
}

/// a * b.
pub(crate) fn mul(a: u8, b: u8) -> u8 {
    galois_8::mul(a, b)
}

/// 1 / a. Panics on 0.
pub(crate) fn inverse(a: u8) -> u8 {
    galois_8::div(1, a)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_agree_with_the_oracle() {
        for a in 0..=255u8 {
            for b in 0..=255u8 {
                let expected = galois_8::mul(a, b);
                assert_eq!(product(a, b), expected, "{a} * {b}");

                let nibbles = &NIBBLES[usize::from(a)];
                let looked_up = nibbles[usize::from(b & 15)] ^ nibbles[usize::from(16 + (b >> 4))];
                assert_eq!(looked_up, expected, "{a} * {b} by nibbles");

                let matrix = AFFINE[usize::from(a)].to_le_bytes();
                let affine = (0..8).fold(0u8, |out, bit| {
                    let parity = (matrix[7 - bit] & b).count_ones() & 1;
                    out | (u8::from(parity == 1) << bit)
                });
                assert_eq!(affine, expected, "{a} * {b} by matrix");
            }
        }
    }
}
