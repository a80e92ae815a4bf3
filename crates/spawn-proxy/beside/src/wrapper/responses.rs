//! The response to a write, which each attempt gets. An orderly stop saves those that the proxy may ask for again.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::rc::Rc;

use anyhow::Context;
use daemon::private;
use http1::{AnswerHead, HeadLimits};
use tokio::sync::watch;

use super::answer::Answer;
use super::spool::{IN_MEMORY, Spool};
use super::writes::Attempt;
use crate::directory::{Directory, RESPONSES, listing};
use crate::protocol::Refusal;

const INDEX: &str = "index";

/// With the length of the body, if the service has announced one.
type Head = (AnswerHead, Option<u64>);

pub(super) struct Response {
    /// `None` until it may be passed on.
    pub(super) head: watch::Sender<Option<Result<Head, Refusal>>>,
    pub(super) body: Rc<Spool>,
}

impl Response {
    pub(super) fn new(directory: &Directory) -> Rc<Self> {
        Rc::new(Self { head: watch::Sender::new(None), body: Spool::new(directory.own("")) })
    }

    pub(super) async fn answer(&self) -> Result<Answer, Refusal> {
        let known =
            self.head.subscribe().wait_for(Option::is_some).await.ok().and_then(|known| known.clone());
        let (head, length) = known.unwrap_or(Err(Refusal::Broke))?;
        Ok(Answer { head, body: Box::pin(self.body.body(length)), upgrade: None })
    }
}

/// The index has each attempt with its head. Each body has a file, which is named after the sequence.
type Index = BTreeMap<u64, (Attempt, Vec<u8>)>;

pub(super) fn save<'a>(
    directory: &Directory,
    responses: impl Iterator<Item = &'a (Attempt, Rc<Response>)>,
) -> io::Result<()> {
    let saved = directory.own(RESPONSES);
    listing::remove(&saved)?;
    private::create_dir(&saved)?;
    let mut index = Index::new();

    for (attempt, response) in responses {
        let Some(Ok((head, _))) = &*response.head.borrow() else { continue };
        let mut encoded = Vec::new();
        head.encode(&mut encoded);
        encoded.extend_from_slice(b"\r\n");
        index.insert(attempt.sequence, (attempt.clone(), encoded));

        let mut file = fs::File::create(saved.join(attempt.sequence.to_string()))?;
        let mut offset = 0;
        while offset < response.body.len() {
            let piece = response.body.read(offset, response.body.len())?;
            file.write_all(&piece)?;
            offset += piece.len() as u64;
        }
    }
    fs::write(saved.join(INDEX), serde_json::to_vec(&index)?)
}

/// A directory that has just been refilled has none.
pub(super) fn load(directory: &Directory) -> anyhow::Result<Vec<(Attempt, Rc<Response>)>> {
    let saved = directory.own(RESPONSES);
    if !saved.exists() {
        return Ok(Vec::new());
    }

    let load_all = || {
        let index: Index = serde_json::from_slice(&fs::read(saved.join(INDEX))?)?;
        let load_one = |(sequence, (attempt, head)): (u64, (Attempt, Vec<u8>))| {
            anyhow::Ok((
                attempt,
                restore(directory, &head, fs::File::open(saved.join(sequence.to_string()))?)?,
            ))
        };
        index.into_iter().map(load_one).collect::<anyhow::Result<_>>()
    };
    load_all().with_context(|| format!("cannot read {}", saved.display()))
}

fn restore(directory: &Directory, head: &[u8], mut body: fs::File) -> anyhow::Result<Rc<Response>> {
    let limits = HeadLimits { bytes: head.len(), fields: http1::head::MOST_FIELDS };
    let (head, _) = AnswerHead::parse(head, limits)?.context("a head is incomplete")?;
    let response = Response::new(directory);

    let mut piece = vec![0; IN_MEMORY];
    while let length @ 1.. = body.read(&mut piece)? {
        response.body.append(&piece[..length])?;
    }

    response.body.finish(None);
    response.head.send_replace(Some(Ok((head, None))));
    Ok(response)
}
