//! Just enough of BPF for programs that read and change a socket address. RFC 9669 describes the encoding.

/// A 32-bit field of the kernel's `struct bpf_sock_addr`, by its offset.
#[derive(Clone, Copy)]
pub(super) struct Field(i16);

impl Field {
    pub(super) const IPV4: Self = Self(4);
    pub(super) const IPV6: [Self; 4] = [Self(8), Self(12), Self(16), Self(20)];
    pub(super) const PORT: Self = Self(24);
    pub(super) const SOCKET_TYPE: Self = Self(32);
}

/// One step of a program. The socket call goes on after the last one.
#[derive(Clone)]
pub(super) enum Step {
    /// Runs the steps if all these fields have these values.
    If(Vec<(Field, u32)>, Vec<Step>),
    Set(Field, u32),
    /// Lets the socket take only connections from this machine. If that fails, so does the call.
    BindToLoopbackDevice,
    /// Skips all later steps.
    Done,
}

/// `struct bpf_insn`
pub(super) type Instruction = [u8; 8];

const MOVE_VALUE: u8 = 0xb4;
const MOVE_REGISTER: u8 = 0xbf;
const ADD_VALUE: u8 = 0x07;
const LOAD_WORD: u8 = 0x61;
const STORE_WORD: u8 = 0x63;
const SKIP_IF_EQUAL: u8 = 0x16;
const SKIP_UNLESS_EQUAL: u8 = 0x56;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;

/// Registers. The arguments of a call are in 1 to 5, and a program gets its own in 1.
const RESULT: u8 = 0;
const SCRATCH: u8 = 2;
const CONTEXT: u8 = 6;
const STACK: u8 = 10;

const BPF_SETSOCKOPT: i32 = 49;
/// The index of `lo` in every network namespace.
const LOOPBACK_DEVICE: i32 = 1;

pub(super) fn assemble(steps: &[Step]) -> Vec<Instruction> {
    [vec![instruction(MOVE_REGISTER, CONTEXT, 1, 0, 0)], encode_all(steps), exit(true)].concat()
}

fn encode_all(steps: &[Step]) -> Vec<Instruction> {
    steps.iter().flat_map(encode).collect()
}

fn encode(step: &Step) -> Vec<Instruction> {
    match step {
        Step::If(conditions, steps) => {
            conditions.iter().rev().fold(encode_all(steps), |guarded, (field, value)| {
                let load = instruction(LOAD_WORD, SCRATCH, CONTEXT, field.0, 0);
                let skip =
                    instruction(SKIP_UNLESS_EQUAL, SCRATCH, 0, guarded.len() as i16, value.cast_signed());
                [vec![load, skip], guarded].concat()
            })
        }
        Step::Set(field, value) => {
            vec![set(SCRATCH, value.cast_signed()), instruction(STORE_WORD, CONTEXT, SCRATCH, field.0, 0)]
        }
        Step::BindToLoopbackDevice => bind_to_loopback_device(),
        Step::Done => exit(true),
    }
}

/// `setsockopt(context, SOL_SOCKET, SO_BINDTOIFINDEX, &index, 4)`, with the index on the stack.
fn bind_to_loopback_device() -> Vec<Instruction> {
    let refuse = exit(false);
    let call = vec![
        set(SCRATCH, LOOPBACK_DEVICE),
        instruction(STORE_WORD, STACK, SCRATCH, -4, 0),
        instruction(MOVE_REGISTER, 1, CONTEXT, 0, 0),
        set(2, libc::SOL_SOCKET),
        set(3, libc::SO_BINDTOIFINDEX),
        instruction(MOVE_REGISTER, 4, STACK, 0, 0),
        instruction(ADD_VALUE, 4, 0, 0, -4),
        set(5, 4),
        instruction(CALL, 0, 0, 0, BPF_SETSOCKOPT),
        instruction(SKIP_IF_EQUAL, RESULT, 0, refuse.len() as i16, 0),
    ];
    [call, refuse].concat()
}

fn exit(allows_call: bool) -> Vec<Instruction> {
    vec![set(RESULT, allows_call.into()), instruction(EXIT, 0, 0, 0, 0)]
}

fn set(register: u8, value: i32) -> Instruction {
    instruction(MOVE_VALUE, register, 0, 0, value)
}

fn instruction(code: u8, destination: u8, source: u8, offset: i16, value: i32) -> Instruction {
    let registers =
        if cfg!(target_endian = "little") { source << 4 | destination } else { destination << 4 | source };

    let mut bytes = [code, registers, 0, 0, 0, 0, 0, 0];
    bytes[2..4].copy_from_slice(&offset.to_ne_bytes());
    bytes[4..].copy_from_slice(&value.to_ne_bytes());
    bytes
}
