//! The typed configuration, from flags, environment and configuration file. Files it refers to are read
//! later, by `--check-config` and at startup.

use std::path::PathBuf;

use common::ring::Algorithm;
use daemon::http::{BodyLimits, Limits, LocalUsers, Token, origin_problem};
use daemon::settings::{Address, Config as DaemonConfig, Problems, Values, key};
use daemon::tls::{ClientAuth, ListenerTls, TlsKeys};

use crate::services;

/// The merged and validated settings.
#[derive(Debug, Clone)]
pub struct Config {
    /// Listen address.
    pub address: Address,
    /// Path of the services file.
    pub services: PathBuf,
    /// Whether to reload the services file when it changes.
    pub watch: bool,
    /// Number of worker threads.
    pub workers: usize,
    /// Connection limits.
    pub limits: Limits,
    /// Server certificate, key and client CA; `None` for plain HTTP.
    pub tls: Option<ListenerTls>,
    /// File with the bearer token required for lookups.
    pub token_file: Option<PathBuf>,
    /// Who may make changes without a token or a certificate.
    pub local_users: LocalUsers,
    /// Origin allowed by CORS, or `*`.
    pub cors_origin: Option<String>,
    /// Options for loading the services file.
    pub reading: services::LoadOptions,
    /// Request limits.
    pub bounds: Bounds,
}

/// Request limits. They can change on reload.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// Maximum number of keys per batch.
    pub max_batch: usize,
    /// Size limit and timeout for request bodies.
    pub body: BodyLimits,
    /// Total memory for request bodies and large responses, in bytes.
    pub max_buffer: u64,
}

impl Config {
    /// Reads the token file, if one is configured.
    ///
    /// # Errors
    /// The file is unreadable or invalid. The message names it.
    pub fn read_token(&self) -> Result<Option<Token>, String> {
        self.token_file.as_deref().map(Token::read).transpose()
    }
}

impl DaemonConfig for Config {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        // `lookup` and `diff` do not listen, and their caller may not be allowed to read the private key.
        let listens = !values.knows(key!("min")) && !values.knows(key!("keys"));
        let tls = if listens {
            ListenerTls::from_values(values, problems, TlsKeys::ONE, ClientAuth::Optional)
        } else {
            Some(None)
        };
        let bounds = bounds(values, problems);
        Some(Self {
            address: values.opt_address(key!("address"))?,
            services: values.opt_path(key!("services"))?,
            watch: values.switch(key!("watch")),
            workers: values.opt_integer(key!("workers")).unwrap_or_else(processors),
            limits: Limits::from_values(values)?,
            reading: reading(values)?,
            bounds: bounds?,
            token_file: values.opt_path(key!("api.token-file")),
            local_users: LocalUsers::from_values(values),
            cors_origin: cors_origin(values, problems)?,
            tls: tls?,
        })
    }

    fn check(values: &Values, problems: &mut Problems) {
        if let Some((path, options)) = values.opt_path(key!("services")).zip(reading(values)) {
            let _ = services::load(&path, options.algorithm, options.max_size, problems);
        }
        if let Some(Err(error)) = values.opt_path(key!("api.token-file")).map(|path| Token::read(&path)) {
            problems.report(values, key!("api.token-file"), error);
        }
    }
}

fn reading(values: &Values) -> Option<services::LoadOptions> {
    Some(services::LoadOptions {
        algorithm: values.opt_choice(key!("algorithm"))?.parse::<Algorithm>().ok()?,
        hold_empty: values.switch(key!("hold-empty")),
        max_size: values.opt_size(key!("max-services-size"))?,
    })
}

fn bounds(values: &Values, problems: &mut Problems) -> Option<Bounds> {
    let bounds = Bounds {
        max_batch: values.opt_integer(key!("max-batch"))?,
        body: BodyLimits {
            max_bytes: values.opt_size(key!("max-body"))?,
            timeout: values.opt_duration(key!("body-timeout"))?,
        },
        max_buffer: values.opt_size(key!("max-buffer"))?,
    };
    if bounds.max_buffer < bounds.body.max_bytes {
        problems.report(
            values,
            key!("max-buffer"),
            "is less than max-body: it must hold at least one body of that size",
        );
        return None;
    }
    Some(bounds)
}

/// Returns `None` if the setting is not a valid origin.
#[expect(clippy::option_option, reason = "the outer one is whether the setting makes sense")]
fn cors_origin(values: &Values, problems: &mut Problems) -> Option<Option<String>> {
    let Some(text) = values.opt_text(key!("api.cors-origin")) else { return Some(None) };
    let problem = origin_problem(&text).map(|why| problems.report(values, key!("api.cors-origin"), why));
    problem.is_none().then_some(Some(text))
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
