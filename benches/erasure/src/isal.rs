//! ISA-L, loaded at run time from `ISAL_DIR`. Nothing of it is part of this repository.

use libloading::{Library, Symbol};
use std::ffi::{c_int, c_uchar};
use std::path::PathBuf;

type InitTables = unsafe extern "C" fn(c_int, c_int, *mut c_uchar, *mut c_uchar);
type Encode =
    unsafe extern "C" fn(c_int, c_int, c_int, *mut c_uchar, *mut *mut c_uchar, *mut *mut c_uchar);
type Update =
    unsafe extern "C" fn(c_int, c_int, c_int, c_int, *mut c_uchar, *mut c_uchar, *mut *mut c_uchar);

/// Bytes of table that ISA-L may use for each coefficient.
const TABLE_BYTES: usize = 32;

pub(crate) struct Isal {
    library: Library,
    origin: PathBuf,
}

/// Coefficients in ISA-L's form.
pub(crate) struct Tables {
    bytes: Vec<u8>,
    n_srcs: usize,
    n_outs: usize,
}

impl Isal {
    /// Loads `$ISAL_DIR/libisal.so`.
    pub(crate) fn from_env() -> Result<Self, String> {
        let dir = std::env::var_os("ISAL_DIR")
            .ok_or("ISAL_DIR does not name a folder with libisal.so (2.32 wanted)")?;
        let origin = PathBuf::from(dir).join("libisal.so");
        // SAFETY: the operator names a library that is ISA-L; its initialisers only look at the
        // processor.
        let library = unsafe { Library::new(&origin) };
        let library = library.map_err(|e| format!("{}: {e}", origin.display()))?;
        let isal = Self { library, origin };
        for name in ["ec_init_tables", "ec_encode_data", "ec_encode_data_update"] {
            // SAFETY: looked up only, not called.
            let found = unsafe { isal.library.get::<InitTables>(name.as_bytes()) };
            found.map_err(|e| format!("{}: {e}", isal.origin.display()))?;
        }
        Ok(isal)
    }

    /// The file's name with links resolved, which carries the version where it was installed.
    pub(crate) fn origin(&self) -> String {
        let resolved = std::fs::canonicalize(&self.origin);
        let path = resolved.unwrap_or_else(|_| self.origin.clone());
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        std::env::var("ISAL_VERSION").map_or(name.clone().into(), |v| format!("{name} {v}"))
    }

    pub(crate) fn tables(&self, rows: &[Vec<u8>]) -> Tables {
        let n_outs = rows.len();
        let n_srcs = rows[0].len();
        let mut flat = rows.concat();
        let mut bytes = vec![0u8; TABLE_BYTES * n_srcs * n_outs];
        // SAFETY: `flat` holds n_srcs x n_outs coefficients, and `bytes` has the 32 bytes for each
        // that the documentation of ISA-L asks for. The symbol has this type.
        unsafe {
            let init: Symbol<'_, InitTables> = self.symbol(b"ec_init_tables");
            init(int(n_srcs), int(n_outs), flat.as_mut_ptr(), bytes.as_mut_ptr());
        }
        Tables { bytes, n_srcs, n_outs }
    }

    /// `outs = rows x srcs`.
    pub(crate) fn encode(&self, tables: &mut Tables, srcs: &[&[u8]], outs: &mut [&mut [u8]]) {
        let len = outs[0].len();
        assert!(srcs.len() == tables.n_srcs && outs.len() == tables.n_outs);
        assert!(srcs.iter().all(|s| s.len() == len) && outs.iter().all(|o| o.len() == len));
        let mut ins: Vec<*mut u8> = srcs.iter().map(|s| s.as_ptr().cast_mut()).collect();
        let mut to: Vec<*mut u8> = outs.iter_mut().map(|o| o.as_mut_ptr()).collect();
        // SAFETY: all slices are `len` bytes long and as many as the tables were made for (checked
        // above); ISA-L only reads from its inputs.
        unsafe {
            let encode: Symbol<'_, Encode> = self.symbol(b"ec_encode_data");
            encode(
                int(len),
                int(tables.n_srcs),
                int(tables.n_outs),
                tables.bytes.as_mut_ptr(),
                ins.as_mut_ptr(),
                to.as_mut_ptr(),
            );
        }
    }

    /// Adds what source `index` contributes to `outs`.
    pub(crate) fn update(
        &self,
        tables: &mut Tables,
        index: usize,
        src: &[u8],
        outs: &mut [&mut [u8]],
    ) {
        let len = src.len();
        assert!(index < tables.n_srcs && outs.len() == tables.n_outs);
        assert!(outs.iter().all(|o| o.len() == len));
        let mut to: Vec<*mut u8> = outs.iter_mut().map(|o| o.as_mut_ptr()).collect();
        // SAFETY: as in `encode`.
        unsafe {
            let update: Symbol<'_, Update> = self.symbol(b"ec_encode_data_update");
            update(
                int(len),
                int(tables.n_srcs),
                int(tables.n_outs),
                int(index),
                tables.bytes.as_mut_ptr(),
                src.as_ptr().cast_mut(),
                to.as_mut_ptr(),
            );
        }
    }

    /// # Safety
    /// The symbol has type `T`.
    unsafe fn symbol<T>(&self, name: &[u8]) -> Symbol<'_, T> {
        // SAFETY: the caller's promise.
        let symbol = unsafe { self.library.get(name) };
        symbol.expect("it was there when the library was loaded")
    }
}

fn int(n: usize) -> c_int {
    c_int::try_from(n).expect("sizes of cells and counts of shards fit")
}
