//! The two uses of bpf(2). The only unsafe code of the crate.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use super::assembler::Instruction;

const PROG_LOAD: libc::c_int = 5;
const LINK_CREATE: libc::c_int = 28;
const PROG_TYPE_CGROUP_SOCK_ADDR: u32 = 18;

/// The call at which a program runs: the kernel's `enum bpf_attach_type`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Hook {
    Bind4 = 8,
    Bind6 = 9,
    Connect4 = 10,
    Connect6 = 11,
    GetSockName4 = 31,
    GetSockName6 = 32,
}

/// The beginning of `union bpf_attr` for [`PROG_LOAD`]. The kernel takes the rest for zero.
#[repr(C)]
#[derive(Default)]
struct LoadAttributes {
    program_type: u32,
    instruction_count: u32,
    instructions: u64,
    license: u64,
    log_level_and_size: [u32; 2],
    log_buffer: u64,
    kernel_version_and_flags: [u32; 2],
    name: [u8; 16],
    interface: u32,
    hook: u32,
}

/// The beginning of `union bpf_attr` for [`LINK_CREATE`].
#[repr(C)]
struct LinkAttributes {
    program: RawFd,
    cgroup: RawFd,
    hook: u32,
    flags: u32,
}

pub(super) fn load(instructions: &[Instruction], hook: Hook) -> io::Result<OwnedFd> {
    let attributes = LoadAttributes {
        program_type: PROG_TYPE_CGROUP_SOCK_ADDR,
        instruction_count: instructions.len() as u32,
        instructions: instructions.as_ptr() as u64,
        license: c"MIT".as_ptr() as u64,
        name: *b"muster_rebind\0\0\0",
        hook: hook as u32,
        ..LoadAttributes::default()
    };
    // SAFETY: both pointers are valid during the call, and the count is that of the instructions.
    unsafe { bpf(PROG_LOAD, &attributes) }
}

/// The program stays attached until the returned descriptor is closed.
pub(super) fn attach(program: BorrowedFd<'_>, cgroup: BorrowedFd<'_>, hook: Hook) -> io::Result<OwnedFd> {
    let attributes = LinkAttributes {
        program: program.as_raw_fd(),
        cgroup: cgroup.as_raw_fd(),
        hook: hook as u32,
        flags: 0,
    };
    // SAFETY: these attributes have no pointers.
    unsafe { bpf(LINK_CREATE, &attributes) }
}

/// # Safety
/// The attributes must be those of the command, which must return a descriptor.
unsafe fn bpf<T>(command: libc::c_int, attributes: &T) -> io::Result<OwnedFd> {
    // SAFETY: the kernel reads as many bytes as the attributes have.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command, std::ptr::from_ref(attributes), size_of::<T>()) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: new from the kernel, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(result as RawFd) })
}
