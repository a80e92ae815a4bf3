//! The part of etcd's v3 API that Muster uses, through its JSON gateway (`/v3/...`).
//!
//! | call | route |
//! | --- | --- |
//! | [`Etcd::range`], [`Etcd::range_keys`], [`Etcd::since`], [`Etcd::get`] | `/v3/kv/range` |
//! | [`Etcd::commit`] | `/v3/kv/txn` |
//! | [`Etcd::grant`], [`Etcd::keep_alive`], [`Etcd::revoke`] | `/v3/lease/{grant,keepalive,revoke}` |
//! | [`Etcd::watch`] | `/v3/watch`, a stream of lines |
//! | [`Etcd::members`] | `/v3/cluster/member/list`, and `/v3/kv/range` at each member |
//! | [`Etcd::seats`], [`Etcd::add_learner`], [`Etcd::promote`], [`Etcd::remove_member`] | `/v3/cluster/member/{list,add,promote,remove}` |
//! | [`Config::login`] | `/v3/auth/authenticate`, if authentication is enabled |
//!
//! Endpoints are tried in turn, each with its share of the timeout. The one that responded is tried first
//! next time.

#![forbid(unsafe_code)]

mod client;
mod error;
mod leader;
mod lease;
mod login;
mod members;
mod seats;
mod txn;
mod url;
mod watch;
mod wire;

pub use client::{Config, Etcd};
pub use error::EtcdError;
pub use http_fetch::{Limits, Tls};
pub use lease::LeaseId;
pub use login::{Login, Password};
pub use members::Member;
pub use seats::Seat;
pub use txn::{Committed, Compare, Entry, Found, Put, Since, Txn};
pub use url::EtcdUrl;
pub use watch::{Change, Events, Watch};
