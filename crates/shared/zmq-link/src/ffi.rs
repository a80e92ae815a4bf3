//! Direct libzmq calls that the `zmq` binding lacks. All of this crate's unsafe code is here.
#![expect(unsafe_code, reason = "calls into libzmq and on descriptors that libzmq owns")]

use std::ffi::{CString, c_char, c_int, c_void};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd, RawFd};

use bytes::Bytes;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use zeroize::Zeroizing;

use crate::tcp_ends::TcpEnds;

pub(crate) use zmq_sys::{
    ZMQ_EVENT_ACCEPT_FAILED, ZMQ_EVENT_ACCEPTED, ZMQ_EVENT_CONNECT_RETRIED, ZMQ_EVENT_CONNECTED,
    ZMQ_EVENT_DISCONNECTED, ZMQ_EVENT_HANDSHAKE_FAILED_AUTH, ZMQ_EVENT_HANDSHAKE_FAILED_NO_DETAIL,
    ZMQ_EVENT_HANDSHAKE_FAILED_PROTOCOL, ZMQ_EVENT_HANDSHAKE_SUCCEEDED, ZMQ_EVENT_MONITOR_STOPPED,
    ZMQ_PROTOCOL_ERROR_ZMTP_CRYPTOGRAPHIC, ZMQ_PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH,
};

/// Missing from the binding. Without it, a CURVE server with no ZAP handler accepts every client.
const ZMQ_ZAP_ENFORCE_DOMAIN: c_int = 93;

// SAFETY: matches the declaration in zmq.h, present since libzmq 4.2.
unsafe extern "C" {
    fn zmq_curve_public(public_z85: *mut c_char, secret_z85: *const c_char) -> c_int;
}

fn last_error() -> io::Error {
    // SAFETY: reads the calling thread's errno.
    io::Error::from_raw_os_error(unsafe { zmq_sys::zmq_errno() })
}

fn c_endpoint(endpoint: &str) -> io::Result<CString> {
    CString::new(endpoint)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "the endpoint contains a NUL byte"))
}

/// Duplicates and registers the socket's edge-triggered notification descriptor. The copy outlives the
/// socket.
pub(crate) fn watch(socket: &zmq::Socket) -> io::Result<AsyncFd<OwnedFd>> {
    let raw = socket.get_fd()?;
    // SAFETY: libzmq keeps it open as long as the socket, which is borrowed here.
    let copy = unsafe { BorrowedFd::borrow_raw(raw) }.try_clone_to_owned()?;
    // SAFETY: an `OwnedFd` keeps its descriptor open and always returns the same one.
    Ok(unsafe { AsyncFd::register_with_interest(copy, Interest::READABLE) }?)
}

/// The TCP connection over which a frame has arrived; `None` for another transport, or if it is closed.
pub(crate) fn tcp_ends(frame: &mut zmq::Message) -> Option<TcpEnds> {
    // This is the property behind `ZMQ_SRCFD`, which the binding lacks.
    let raw = frame.gets("__fd")?.parse().ok().filter(|raw| *raw >= 0)?;
    // SAFETY: libzmq may have closed it meanwhile, but it is only asked for its addresses, which then fails.
    let socket = unsafe { BorrowedFd::borrow_raw(raw) };

    Some(TcpEnds {
        own: rustix::net::getsockname(socket).ok()?.try_into().ok()?,
        other: rustix::net::getpeername(socket).ok()??.try_into().ok()?,
        cookie: rustix::net::sockopt::socket_cookie(socket).ok()?,
    })
}

/// Binds the socket. The binding's version panics on errors that it does not know, such as a read-only file
/// system.
pub(crate) fn bind(socket: &mut zmq::Socket, endpoint: &str) -> io::Result<()> {
    let endpoint = c_endpoint(endpoint)?;
    // SAFETY: the socket is open and borrowed by this thread alone, the string ends with NUL.
    let result = unsafe { zmq_sys::zmq_bind(socket.as_mut_ptr(), endpoint.as_ptr()) };
    if result == 0 { Ok(()) } else { Err(last_error()) }
}

/// Stops listening on `endpoint`. The binding has no call for this.
pub(crate) fn unbind(socket: &mut zmq::Socket, endpoint: &str) -> io::Result<()> {
    let endpoint = c_endpoint(endpoint)?;
    // SAFETY: as in `bind`.
    let result = unsafe { zmq_sys::zmq_unbind(socket.as_mut_ptr(), endpoint.as_ptr()) };
    if result == 0 { Ok(()) } else { Err(last_error()) }
}

/// Connects; see [`bind`].
pub(crate) fn connect(socket: &mut zmq::Socket, endpoint: &str) -> io::Result<()> {
    let endpoint = c_endpoint(endpoint)?;
    // SAFETY: as in `bind`.
    let result = unsafe { zmq_sys::zmq_connect(socket.as_mut_ptr(), endpoint.as_ptr()) };
    if result == 0 { Ok(()) } else { Err(last_error()) }
}

/// Sends a frame without blocking; `more` says that another follows. The binding's version moves a message
/// object around, which costs as much as sending a short frame.
pub(crate) fn send(socket: &mut zmq::Socket, frame: &[u8], more: bool) -> Result<(), zmq::Error> {
    let flags = zmq::DONTWAIT | if more { zmq::SNDMORE } else { 0 };
    // SAFETY: the socket is open and borrowed by this thread alone; the bytes are copied in the call.
    let result = unsafe {
        zmq_sys::zmq_send(socket.as_mut_ptr(), frame.as_ptr().cast::<c_void>(), frame.len(), flags)
    };
    // SAFETY: reads the calling thread's errno.
    if result < 0 { Err(zmq::Error::from_raw(unsafe { zmq_sys::zmq_errno() })) } else { Ok(()) }
}

/// Sends the last frame of a message without blocking and without a copy. `companion` is dropped, on any thread, when
/// libzmq is done with the frame.
pub(crate) fn send_last_with<T: Send + 'static>(
    socket: &mut zmq::Socket,
    frame: Bytes,
    companion: T,
) -> Result<(), zmq::Error> {
    unsafe extern "C" fn release<T>(_data: *mut c_void, owner: *mut c_void) {
        // SAFETY: it is the box from below, and libzmq calls this once.
        drop(unsafe { Box::from_raw(owner.cast::<(Bytes, T)>()) });
    }

    let (data, length) = (frame.as_ptr().cast_mut().cast::<c_void>(), frame.len());
    let owner = Box::into_raw(Box::new((frame, companion))).cast::<c_void>();
    let mut message = zmq_sys::zmq_msg_t::default();

    // SAFETY: the bytes live until `release` is called, and libzmq only reads them. The socket is open and borrowed by
    // this thread alone. A message that was not sent is still ours, and closing it calls `release`.
    unsafe {
        if zmq_sys::zmq_msg_init_data(&raw mut message, data, length, Some(release::<T>), owner) < 0 {
            release::<T>(data, owner);
            return Err(zmq::Error::ENOMEM);
        }
        if zmq_sys::zmq_msg_send(&raw mut message, socket.as_mut_ptr(), zmq::DONTWAIT) < 0 {
            let error = zmq::Error::from_raw(zmq_sys::zmq_errno());
            zmq_sys::zmq_msg_close(&raw mut message);
            return Err(error);
        }
    }
    Ok(())
}

/// Makes libzmq reject every handshake that no ZAP handler has approved.
pub(crate) fn enforce_zap(socket: &mut zmq::Socket) -> io::Result<()> {
    let on: c_int = 1;
    let value: *const c_int = &raw const on;
    // SAFETY: the socket is open and borrowed by this thread alone; the value outlives the call.
    let result = unsafe {
        zmq_sys::zmq_setsockopt(
            socket.as_mut_ptr(),
            ZMQ_ZAP_ENFORCE_DOMAIN,
            value.cast::<c_void>(),
            size_of::<c_int>(),
        )
    };
    if result == 0 { Ok(()) } else { Err(last_error()) }
}

/// Derives the public key from a secret key. Both are in Z85.
pub(crate) fn curve_public(secret_z85: &str) -> io::Result<String> {
    let secret = Zeroizing::new([secret_z85.as_bytes(), &[0]].concat());
    let mut public = [0_u8; 41];
    if secret.len() != public.len() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "a key must be 40 characters of Z85"));
    }
    // SAFETY: both buffers have the 41 bytes that the call reads and writes, the first ends with NUL.
    let result =
        unsafe { zmq_curve_public(public.as_mut_ptr().cast::<c_char>(), secret.as_ptr().cast::<c_char>()) };
    if result != 0 {
        return Err(last_error());
    }
    Ok(public[..40].iter().copied().map(char::from).collect())
}

/// The remote address of a libzmq connection, as `ip:port`.
///
/// libzmq may have closed the descriptor, and its number may have been reused: use the result only for
/// logging.
pub(crate) fn peer_of(fd: RawFd) -> Option<String> {
    if fd < 0 {
        return None;
    }
    // SAFETY: the borrow lasts for one read-only system call; a stale descriptor makes it fail or describe
    // another socket.
    let address = rustix::net::getpeername(unsafe { BorrowedFd::borrow_raw(fd) }).ok().flatten()?;
    let address = std::net::SocketAddr::try_from(address).ok()?;
    let ip = address.ip().to_canonical();
    Some(std::net::SocketAddr::new(ip, address.port()).to_string())
}
