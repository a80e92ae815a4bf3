//! Service discovery: registration, lists, watches and leader election on Consul, etcd, ZooKeeper, Exhibitor
//! or a local directory.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`service`] | names, ids and services |
//! | [`backend`] | the driver traits, and one module per store |
//! | [`registration_state`] | the state machine of a registration or candidate; pure |
//! | [`client`], [`registration`], [`watcher`], [`elector`] | the API: runs the state machine on a store |
//!
//! ```no_run
//! # async fn example() -> Result<(), reception::Error> {
//! use reception::{Options, Service};
//!
//! let client = reception::dial("etcd://127.0.0.1:2379/prod", Options::default())?;
//! let web = Service::new("web", "10.0.0.7", 8080)?;
//! let registration = client.register(web.clone());
//! registration.registered().await;
//!
//! let mut watcher = client.watcher(&web.name);
//! while let Some(view) = watcher.next().await {
//!     println!("{} instances, stale: {}", view.services().len(), view.is_stale());
//! #   break;
//! }
//!
//! let elector = client.elector(Service::new("web-leader", "10.0.0.7", 8080)?);
//! let term = elector.elect().await?;
//! println!("leading with token {}", term.token);
//! elector.cancel().await;
//! registration.leave().await;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod backend;
pub mod client;
pub mod elector;
mod error;
mod exclusive;
mod instances;
mod lease_holder;
mod options;
mod outage;
mod record;
mod recovery;
pub mod registration;
pub mod registration_state;
pub mod service;
mod tags;
mod terms;
mod throttle;
pub mod watcher;

pub use client::{Client, dial};
pub use elector::{Candidate, Elector, Term};
pub use error::Error;
pub use instances::{Differences, Filter, Instances, ServiceList, Snapshot};
pub use options::{ConsulCheck, ConsulOptions, Options};
pub use outage::Outage;
pub use recovery::is_missing_from;
pub use registration::{Presence, Registration};
pub use service::{Attributes, Instance, Name, Scope, Service};
pub use tags::Tag;
pub use watcher::{View, Watcher};
