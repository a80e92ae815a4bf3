//! HTTP listeners: bind, accept within a limit, serve HTTP/1 (and HTTP/2 through TLS), drain.
//!
//! The server has two entry points: [`Server::serve`] for `Send` services, and [`Server::serve_local`] for a
//! data path with one current-thread runtime per core.
mod answer;
mod bind;
mod body_fault;
mod buffer;
mod connection;
mod guard;
mod http2;
mod intake;
mod limits;
mod local;
mod local_users;
mod login_limiter;
mod origin;
mod progress;
mod refusal;
mod server;
mod settings;
mod socket;
mod socket_owner;
mod streams;
mod token;
mod upload;
mod watch;

pub use answer::{EventBody, uncached};
pub use bind::{BindError, Listener, bind, bind_per_core};
pub use body_fault::BodyFault;
pub use buffer::{Buffer, Reserved};
pub use connection::{Peer, TlsPeer};
pub use guard::{Forbidden, Guard};
pub use intake::{BodyLimits, Intake, Parts, read_body};
pub use limits::Limits;
pub use local::Exchanges;
pub use local_users::{LOCAL_USERS_SETTING, LocalUsers, UntrustedUser};
pub use login_limiter::{LoginLimiter, LoginLimits, LoginTicket};
pub use origin::origin_problem;
pub use refusal::{Refusal, RefusalCause};
pub use server::Server;
pub use settings::LISTENER_SETTINGS;
pub use socket_owner::ConnectionId;
pub use token::Token;
