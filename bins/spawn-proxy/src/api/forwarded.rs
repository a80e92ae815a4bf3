//! At the leader: executes the requests of the API that other proxies pass on.

use http::Method;
use tokio::sync::mpsc;

use super::call::Call;
use super::envelope::{Content, Reply};
use super::events;
use super::handle::{Executor, execute};
use crate::leader_client::pipes::Pipe;

/// Executes a request that another proxy has authorized.
pub async fn serve(
    executor: &Executor,
    pipe: Pipe,
    method: &str,
    target: &str,
    masked: bool,
    body: &[u8],
) -> Option<()> {
    let (method, uri): (Method, _) = (method.parse().ok()?, target.parse().ok()?);
    let reply = match Call::parse(&method, &uri) {
        Ok(Call::Events) => {
            let (sender, mut texts) = mpsc::channel::<bytes::Bytes>(1);
            let send = async {
                while let Some(text) = texts.recv().await {
                    pipe.send(&text).await?;
                }
                Some(())
            };
            return tokio::select! {
                () = events::follow(executor.nodes.clone(), masked, sender) => None,
                sent = send => sent,
            };
        }
        Ok(call) => execute(executor, call, &uri, body).await,
        Err(fault) => Err(fault),
    };
    let Reply { status, content, .. } = reply.unwrap_or_else(Reply::from);
    let (kind, data) = match content {
        Content::Text(text) => ("text", text),
        Content::Wrapped(data) => ("wrapped", data.to_string()),
        Content::Bare(data) | Content::Indented(data) => ("bare", data.to_string()),
        Content::Lines(body) => {
            return pipe.answer_with(status.as_u16(), Some("text".to_owned()), body).await;
        }
        Content::Empty | Content::Events(_) => ("text", String::new()),
    };
    executor.nodes.sequencer.commit().await;
    pipe.answer(status.as_u16(), Some(kind.to_owned()), data.into()).await
}
