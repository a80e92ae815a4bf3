//! The guide's IRC bot with a real ngircd: one connection, messages from every host.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use testkit::{FaultLink, Program, Store, TempDir, eventually, free_port};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::harness::{SOON, Setup, done, end_lease, holds};

const BOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/examples/irc-bot.py");

/// Joins `#ops`, and collects what is said there.
async fn listen(server: SocketAddr) -> Arc<Mutex<Vec<String>>> {
    let stream = eventually("ngircd to listen", SOON, async || TcpStream::connect(server).await.ok()).await;
    let (reader, mut writer) = stream.into_split();
    writer.write_all(b"NICK reader\r\nUSER reader 0 * :reader\r\n").await.unwrap();
    let (said, mut lines) = (Arc::<Mutex<Vec<String>>>::default(), BufReader::new(reader).lines());
    let heard = said.clone();
    tokio::spawn(async move {
        while let Ok(Some(line)) = lines.next_line().await {
            if let Some(rest) = line.strip_prefix("PING") {
                writer.write_all(format!("PONG{rest}\r\n").as_bytes()).await.unwrap();
            } else if line.contains(" 001 ") {
                writer.write_all(b"JOIN #ops\r\n").await.unwrap();
            }
            heard.lock().unwrap().push(line);
        }
    });
    let has_joined = async || said.lock().unwrap().iter().any(|line| line.contains(" JOIN ")).then_some(());
    eventually("the reader to join", SOON, has_joined).await;
    said
}

#[tokio::test]
async fn no_message_is_lost_while_the_server_keeps_the_session_of_a_vanished_holder() {
    let (dir, server) = (TempDir::new(), SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())));
    let settings = format!(
        "[Global]\nName = irc.test\nInfo = test\nListen = 127.0.0.1\nPorts = {}\nMotdPhrase = test\n\
         [Limits]\nPingTimeout = 5\nPongTimeout = 5\nMaxPenaltyTime = 0\n[Options]\nDNS = no\nIdent = no\nPAM = no\n",
        server.port()
    );
    let _ngircd = Program::new("/usr/sbin/ngircd")
        .args(["--nodaemon", "--config"])
        .arg(dir.write("conf", settings))
        .start();
    let (said, redis, link) = (listen(server).await, Store::Redis.share().await, FaultLink::to(server));
    let lock = redis.url();
    let runner = |name, port| {
        let flags = ["--fresh", "--ack", "child", "--on-exit", "restart"];
        Setup::over(&lock)
            .flags(&flags)
            .shell(&format!("exec python3 {BOT} 127.0.0.1 {port} bot '#ops'"))
            .start(name)
    };
    let send = async |text| {
        done(&["send", "--id", "job", "--lock", &lock, "--wait", "--timeout", "60s", text], "").await
    };
    let mut first = runner("first", link.addr().port());
    holds(&mut first).await;
    send("before").await;
    link.blackhole();
    first.kill9();
    end_lease(&redis).await;
    let mut second = runner("second", server.port());
    holds(&mut second).await;
    send("during").await;
    send("after").await;
    eventually("every message to be heard", SOON, async || {
        let said = said.lock().unwrap();
        let texts = said.iter().filter_map(|line| Some(line.split_once("PRIVMSG #ops :")?.1));
        texts.eq(["before", "during", "after"]).then_some(())
    })
    .await;
}
