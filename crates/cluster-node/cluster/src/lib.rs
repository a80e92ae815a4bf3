//! Membership, quorum, and authenticated messages between named nodes.
//!
//! A [`Manager`] makes this process a node of the cluster. It runs on its own thread, so it answers its peers
//! however busy the application is. Its calls and streams work on any async runtime.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use cluster::{Manager, Node};
//!
//! let manager = Manager::new("n1", "a secret that all nodes share")?;
//! let address = manager.listen("tcp://10.0.0.1:9654").await?;
//! manager.add_node(Node::new("n2", "tcp://10.0.0.2:9654"))?;
//! manager.add_node(Node::new("n3", "tcp://10.0.0.3:9654"))?;
//!
//! let mut joins = manager.node_join();
//! joins.next().await;
//! let receipt = manager.to_cluster("to all of you").await?;
//! println!("{} taken for {:?}, not for {:?}", receipt.sequence, receipt.accepted, receipt.undelivered);
//! manager.to_node("n2", "to you alone").await?;
//!
//! let mut messages = manager.from_cluster();
//! while let Some(message) = messages.next().await {
//!     println!("{} from {}: {:?}", message.sequence, message.node, message.payload);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! | call | what it does |
//! | --- | --- |
//! | [`Manager::new`], [`Manager::builder`] | starts a node of this name; the builder takes settings, a keyring, a key pair, nodes |
//! | [`Manager::listen`] | listens; returns the address with the real port |
//! | [`Manager::add_node`], [`Manager::remove_node`] | configure peers; only they can join, count for the quorum and send |
//! | [`Manager::to_cluster`], [`Manager::to_node`] | sends, waiting for capacity; `try_` returns [`SendError::Full`] instead; [`Manager::send_batch`] for the full rate |
//! | [`Manager::events`] | all events, in a single order: [`Event`] |
//! | [`Manager::from_cluster`], [`Manager::from_api`], [`Manager::node_join`], [`Manager::node_leave`], [`Manager::quorum_state`], [`Manager::log`] | one kind of event each |
//! | [`Manager::status`], [`Manager::quorum`], [`Manager::counters`] | the current state |
//! | [`Manager::settings`], [`Manager::update_settings`], [`Manager::set_keyring`], [`Manager::reconfigure`] | changes at run time |
//! | [`Manager::set_tags`], [`Manager::tags_of`] | describe this node to its peers, and read how they describe themselves |
//! | [`Manager::admin`] | `reconnect`, `admindown`, `adminup` act on the local link; any other action is an event at the node |
//! | [`Manager::stop_receiving`] | before a shutdown: peers keep their messages for this node's next run |
//! | [`Manager::shutdown`] | sends what is queued, says goodbye, ends all streams |
//! | [`app::App`] | for programs that use a local cluster-node: events and messages through its `--app` |
//! | [`probe`] | dials a peer once with each secret and says what is wrong |
//!
//! `docs/design/cluster.md` describes the invariants and the frames.

#![forbid(unsafe_code)]

pub mod app;
pub mod core;
mod counters;
mod driver;
mod error;
mod event;
mod identity;
mod manager;
mod node;
mod probe;
mod settings;
mod status;
mod stream;
mod tags;
mod wire;

pub use counters::Snapshot;
pub use error::{ClusterError, KeyringError, NodeError, SendError};
pub use event::{
    ApiCall, Event, Fate, LeaveReason, Level, LogLine, Message, Names, Payload, Receipt, Target, Undelivered,
};
pub use identity::{Identity, Keyring, stretch};
pub use manager::{Builder, Manager};
pub use node::{Node, check_name};
pub use probe::{Finding, Verdict, probe};
pub use settings::Settings;
pub use status::{NodeStatus, Status};
pub use stream::{Events, Stream};
pub use tags::{TagError, Tags};
pub use zmq_link::{KeyId, KeyPair, PublicKey, key_file};
