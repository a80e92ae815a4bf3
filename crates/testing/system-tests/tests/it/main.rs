//! Checks the docs, deployment files and package against the real programs.

#![expect(clippy::unwrap_used, reason = "a test that meets what it did not expect has failed")]

mod alerts;
mod build;
mod compose;
mod consul_template;
mod demo;
mod flags;
mod hints;
mod links;
mod metrics;
mod openapi;
mod package;
mod pages;
mod recipes;
mod release;
mod schema;
mod session;
mod test_script;
mod tour;
mod troubleshooting;
mod units;
mod words;
