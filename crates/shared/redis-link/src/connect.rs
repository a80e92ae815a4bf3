//! Connects to a Redis server, directly or through Sentinel.

use std::sync::Arc;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, ConnectionAddr, IntoConnectionInfo, ProtocolVersion,
    PushInfo, RedisError, TlsCertificates,
};

use http_fetch::url::UrlError;

use crate::RedisUrl;
use crate::reason;
use crate::url::secret;

/// Interval between questions to the Sentinels while the master that they named does not answer.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);

type OnPush = Arc<dyn Fn(PushInfo) + Send + Sync>;

/// A failed connection attempt. It can be retried.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct DialError {
    /// The step that failed, and the cause.
    pub what: String,
}

/// Checks at startup that the TLS certificates are usable; otherwise every dial would fail.
///
/// # Errors
/// [`UrlError`] if a certificate or key is invalid.
pub fn check(url: &RedisUrl) -> Result<(), UrlError> {
    if url.tls {
        // The first call in the process decides; later ones fail, which does no harm.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    }
    let failed = |what: String| UrlError { url: url.to_string(), what };
    if let Some((_, key)) = &url.client {
        http_fetch::pem::private_key(key).map_err(|what| failed(format!("the key file {what}")))?;
    }
    let (host, port) = url.hosts.first().cloned().unwrap_or_default();
    client(url, &host, port, &Login::default()).map(drop).map_err(|error| failed(error.to_string()))
}

/// Connects to the server, or to the master that a Sentinel names. `timeout` applies to connecting and then
/// to each reply. `on_push` receives push messages (subscriptions, changed keys) and the disconnect event; it
/// is called from the runtime and must not block.
///
/// # Errors
/// [`DialError`], with the server's address, and the server's own reason if it gives one.
pub async fn dial(
    url: &RedisUrl,
    timeout: Duration,
    on_push: impl Fn(PushInfo) + Send + Sync + 'static,
) -> Result<MultiplexedConnection, DialError> {
    let (connection, _) = dial_with_address(url, timeout, on_push).await?;
    Ok(connection)
}

/// Like [`dial`], and also returns the host and the port of the server.
///
/// # Errors
/// As for [`dial`].
pub async fn dial_with_address(
    url: &RedisUrl,
    timeout: Duration,
    on_push: impl Fn(PushInfo) + Send + Sync + 'static,
) -> Result<(MultiplexedConnection, (String, u16)), DialError> {
    let on_push: OnPush = Arc::new(on_push);
    let connect_to = |address: (String, u16)| {
        let connecting = connect(url, address.clone(), timeout, on_push.clone());
        async { Ok((connecting.await?, address)) }
    };

    let Some(name) = &url.sentinel else {
        return connect_to(url.hosts.first().cloned().unwrap_or_default()).await;
    };
    let named = master(url, name, timeout).await?;
    // A master that is cut off is silent, and the Sentinels may replace it long before the timeout.
    let successor = async {
        loop {
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
            if let Some(other) = master(url, name, timeout).await.ok().filter(|other| *other != named) {
                return connect_to(other).await;
            }
        }
    };
    tokio::select! {
        connected = connect_to(named.clone()) => connected,
        Ok(connected) = successor => Ok(connected),
    }
}

pub(crate) async fn connect(
    url: &RedisUrl,
    (host, port): (String, u16),
    timeout: Duration,
    on_push: OnPush,
) -> Result<MultiplexedConnection, DialError> {
    let failed = |what: String| DialError { what: format!("connecting to {host}:{port}: {what}") };
    let login = Login::of_server(url).map_err(failed)?;
    let client = client(url, &host, port, &login).map_err(|error| failed(error.to_string()))?;
    let sender = move |info: PushInfo| {
        on_push(info);
        Ok::<(), ()>(())
    };
    let config = settings(timeout).set_push_sender(sender);
    let error = tokio::select! {
        connected = client.get_multiplexed_async_connection_with_config(&config) => match connected {
            Ok(connection) => return Ok(connection),
            Err(error) => error,
        },
        true = reason::lacks_tls(&host, port, timeout), if url.tls => return Err(failed(reason::PLAIN_ADVICE.to_owned())),
    };
    let message = reason::server_message(&error);
    if url.tls {
        return Err(failed(http_fetch::explain_tls(&message, "ca").unwrap_or(message)));
    }
    if !reason::has_unknown_cause(&error) {
        return Err(failed(message));
    }
    let own_reason = reason::probe(&host, port, timeout).await;
    Err(failed(own_reason.unwrap_or_else(|| format!("{message}; {}", reason::TLS_ADVICE))))
}

fn settings(timeout: Duration) -> AsyncConnectionConfig {
    // Without timeouts, a request on a silently dead connection would hang forever.
    AsyncConnectionConfig::new().set_connection_timeout(Some(timeout)).set_response_timeout(Some(timeout))
}

/// Gets the master's address. The Sentinels are asked in order, but none is waited for long: it may be on the host
/// whose failure is the reason for asking.
async fn master(url: &RedisUrl, name: &str, timeout: Duration) -> Result<(String, u16), DialError> {
    const HEAD_START: Duration = Duration::from_millis(50);
    let (mut reasons, mut asking) = (Vec::new(), tokio::task::JoinSet::new());
    let share = timeout / 2;
    for ((host, port), place) in url.hosts.iter().cloned().zip(0..) {
        let (url, name) = (url.clone(), name.to_owned());
        asking.spawn(async move {
            tokio::time::sleep(HEAD_START * place).await;
            let mut question = redis::cmd("SENTINEL");
            question.arg(&["get-master-addr-by-name", &name]);
            (tokio::time::timeout(share, ask_sentinel(&url, &host, port, &question, share)).await, host, port)
        });
    }
    while let Some(Ok((answer, host, port))) = asking.join_next().await {
        match answer {
            Ok(Ok((Some(master), _))) => return Ok(master),
            Ok(Ok((None, _))) => reasons.push(format!("{host}:{port} does not know the master {name:?}")),
            Ok(Err(what)) => reasons.push(format!("{host}:{port}: {what}")),
            Err(_) => reasons.push(format!("{host}:{port} timed out")),
        }
    }
    Err(DialError { what: format!("querying the Sentinels: {}", reasons.join("; ")) })
}

/// Returns the answer, and the connection for further questions. Tries without a password first: a Sentinel that
/// needs none rejects any password.
pub(crate) async fn ask_sentinel<T: redis::FromRedisValue>(
    url: &RedisUrl,
    host: &str,
    port: u16,
    question: &redis::Cmd,
    timeout: Duration,
) -> Result<(T, MultiplexedConnection), String> {
    let config = settings(timeout);
    let mut login = Login::default();
    loop {
        let client = client(url, host, port, &login).map_err(|error| error.to_string())?;
        let asking = async {
            let mut connection = client.get_multiplexed_async_connection_with_config(&config).await?;
            Ok::<_, RedisError>((question.query_async(&mut connection).await?, connection))
        };
        match asking.await {
            Err(error) if error.code() == Some("NOAUTH") && login.password.is_none() => {
                login = Login::of_sentinel(url)?;
                if login.password.is_none() {
                    return Err("a password is required: set sentinel-password-file=PATH".to_owned());
                }
            }
            other => return other.map_err(|error| reason::server_message(&error)),
        }
    }
}

/// User, password and database.
#[derive(Default)]
struct Login {
    user: Option<String>,
    password: Option<String>,
    db: i64,
}

impl Login {
    fn of_server(url: &RedisUrl) -> Result<Self, String> {
        let password = match &url.password_file {
            Some(path) => Some(secret(path)?),
            None => url.password.clone(),
        };
        Ok(Self { user: url.user.clone(), password, db: url.db })
    }

    /// A Sentinel has no databases. Its password defaults to the server's, as in Helm charts.
    fn of_sentinel(url: &RedisUrl) -> Result<Self, String> {
        match &url.sentinel_password_file {
            Some(path) => Ok(Self { password: Some(secret(path)?), ..Self::default() }),
            None => Ok(Self { db: 0, ..Self::of_server(url)? }),
        }
    }
}

fn client(url: &RedisUrl, host: &str, port: u16, login: &Login) -> Result<Client, RedisError> {
    let addr = if url.tls {
        ConnectionAddr::TcpTls { host: host.to_owned(), port, insecure: false, tls_params: None }
    } else {
        ConnectionAddr::Tcp(host.to_owned(), port)
    };
    let info = addr.into_connection_info()?.set_tcp_settings(TcpSettings::default().set_nodelay(true));
    let mut redis = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3).set_db(login.db);
    if let Some(user) = &login.user {
        redis = redis.set_username(user);
    }
    if let Some(password) = &login.password {
        redis = redis.set_password(password);
    }
    let info = info.set_redis_settings(redis);
    if !url.tls {
        return Client::open(info);
    }
    let client_tls =
        url.client.clone().map(|(client_cert, client_key)| ClientTlsConfig { client_cert, client_key });
    Client::build_with_tls(info, TlsCertificates { client_tls, root_cert: url.ca.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_cannot_be_used_is_found_at_start() {
        let url = "rediss://h?cert=/dev/null&key=/dev/null";
        let url = RedisUrl::parse(url, &mut |_, _| Err(String::new())).unwrap();
        let error = check(&url).unwrap_err().to_string();
        assert!(error.contains("the key file contains no PEM private key"), "{error}");
    }
}
