//! What a container runtime does: a system call filter that forbids io_uring. It is put on one
//! thread, and the threads of the drive that this one opens inherit it.
#![expect(unsafe_code, reason = "a filter is installed by prctl")]

use lakeport_env::AlignedBuf;
use lakeport_uring::{Backend, Choice, Error, NoUring, open_drive_io};

/// Makes a system call of this thread fail with an error, for good.
fn forbid(syscall: libc::c_long, errno: i32) {
    let statement = |code: u32, k: u32| libc::sock_filter {
        code: u16::try_from(code).unwrap(),
        jt: 0,
        jf: 0,
        k,
    };
    let allow = statement(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ALLOW);
    let refuse = libc::SECCOMP_RET_ERRNO | u32::try_from(errno).unwrap();
    let mut filter = [
        // The number of the call is the first field of what a filter sees.
        statement(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0),
        libc::sock_filter {
            jf: 1,
            ..statement(
                libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K,
                u32::try_from(syscall).unwrap(),
            )
        },
        statement(libc::BPF_RET | libc::BPF_K, refuse),
        allow,
    ];
    let program =
        libc::sock_fprog { len: u16::try_from(filter.len()).unwrap(), filter: filter.as_mut_ptr() };
    // SAFETY: the first call takes no memory; the second reads `program` and `filter`, which
    // outlive it, and copies them.
    let (privileges, filtered) = unsafe {
        (
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0),
            libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program),
        )
    };
    assert_eq!((privileges, filtered), (0, 0));
}

fn check(syscall: libc::c_long, errno: i32) {
    let checked = std::thread::spawn(move || {
        forbid(syscall, errno);
        let dir = tempfile::tempdir().unwrap();
        let refused = open_drive_io(dir.path(), Choice::Uring).err().unwrap();
        assert!(matches!(refused, Error::NoUring { reason: NoUring::Seccomp }), "{refused}");
        assert!(refused.to_string().starts_with("E-DRIVE-001"), "{refused}");

        let opened = open_drive_io(dir.path(), Choice::Auto).unwrap();
        assert_eq!(opened.backend, Backend::Threads);
        let why = opened.why_not_uring.unwrap();
        assert!(why.contains("seccomp"), "{why}");
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let file = opened.io.create("a", 4096).await.unwrap();
            let written = AlignedBuf::from_slice(&[7; 4096]);
            opened.io.write_at(file, 0, written).await.0.unwrap();
            opened.io.sync(file).await.unwrap();
        });
    });
    checked.join().unwrap();
}

#[test]
fn a_forbidden_setup_falls_back_to_threads() {
    check(libc::SYS_io_uring_setup, libc::EPERM);
}

#[test]
fn a_hidden_setup_falls_back_to_threads() {
    check(libc::SYS_io_uring_setup, libc::ENOSYS);
}

#[test]
fn a_forbidden_enter_falls_back_to_threads() {
    check(libc::SYS_io_uring_enter, libc::EPERM);
}

#[test]
fn a_forbidden_register_falls_back_to_threads() {
    check(libc::SYS_io_uring_register, libc::EPERM);
}
