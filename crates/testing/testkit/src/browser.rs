//! A real browser for one test: headless Chromium, driven over WebDriver.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::http::ask;
use crate::port::free_port;
use crate::process::{Process, Program};
use crate::raw::Raw;
use crate::temp::TempDir;
use crate::wait::eventually;

/// Chromium without its user interface: it starts in a fraction of the time.
const PROGRAM: &str = "chromium-headless-shell";
/// Timeout for anything to appear on a page.
const LIMIT: Duration = Duration::from_secs(60);
/// Timeout for starting the browser.
const START: Duration = Duration::from_secs(90);
/// The key under which WebDriver refers to an element.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";
/// Swallows the next click unless it hits the element that `selector` matches.
const GUARD_CLICK: &str = "
    const guard = (window.clickGuard = new AbortController());
    addEventListener('click', (event) => {
        if (document.querySelector(selector)?.contains(event.target)) return;
        guard.missed = true;
        event.preventDefault();
        event.stopImmediatePropagation();
    }, { capture: true, once: true, signal: guard.signal });";
/// Removes the guard and returns whether it swallowed a click. After a navigation there is no guard.
const END_GUARD: &str = "window.clickGuard?.abort(); return window.clickGuard?.missed";

/// A Chromium instance with one page and its own profile. Killed on drop.
#[derive(Debug)]
pub struct Browser {
    driver: Driver,
    session: String,
    // Declared last, so that the browser exits before its profile is removed.
    _profile: TempDir,
}

/// The chromedriver process, which starts the browser.
#[derive(Debug)]
struct Driver {
    addr: SocketAddr,
    process: Process,
}

impl Browser {
    /// Starts a browser with a 1280 by 900 window. Panics if Chromium is not installed (Debian:
    /// chromium-headless-shell and chromium-driver).
    pub async fn start() -> Self {
        let profile = TempDir::new();
        let driver = Driver::start(&profile).await;
        // As root, Chromium runs only without its sandbox; a container's /dev/shm is too small for it.
        let arguments = [
            "--no-sandbox".to_owned(),
            "--disable-dev-shm-usage".to_owned(),
            "--disable-crash-reporter".to_owned(),
            // Block update checks and the like: tests must not contact other hosts.
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1".to_owned(),
            "--window-size=1280,900".to_owned(),
            format!("--user-data-dir={}", profile.display()),
        ];
        let capabilities = json!({ "capabilities": { "alwaysMatch": {
            "browserName": "chrome-headless-shell",
            // Test certificates come from private CAs.
            "acceptInsecureCerts": true,
            "goog:chromeOptions": { "binary": program(), "args": arguments },
            "goog:loggingPrefs": { "browser": "ALL", "performance": "ALL" },
        }}});
        let started = driver.session(&capabilities.to_string()).await;
        let session = started["sessionId"].as_str().unwrap_or_else(|| panic!("no Chromium: {started:#}"));
        Self { session: session.to_owned(), driver, _profile: profile }
    }

    /// Opens a URL and waits for the page to load.
    pub async fn open(&self, url: &str) {
        self.must("POST", "/url", json!({ "url": url })).await;
    }

    /// Sets the viewport size and the preferred colour scheme: `light` or `dark`.
    pub async fn look(&self, width: u32, height: u32, scheme: &str) {
        let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600 });
        self.devtools("Emulation.setDeviceMetricsOverride", size).await;
        let features = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.devtools("Emulation.setEmulatedMedia", features).await;
    }

    /// Runs a script in the page and returns its result.
    pub async fn run(&self, script: &str) -> Value {
        self.must("POST", "/execute/sync", json!({ "script": script, "args": [] })).await
    }

    /// Waits until an element that matches `selector` is clickable, and clicks it.
    ///
    /// The page may move the element between the moment it is located and the click. A click that lands
    /// elsewhere has no effect and is repeated.
    pub async fn click(&self, selector: &str) {
        let what = format!("{selector} to take a click");
        let guard = format!("const selector = {}; {GUARD_CLICK}", json!(selector));
        eventually(what, LIMIT, async || {
            let element = self.find(selector).await?;
            self.run(&guard).await;
            let clicked = self.command("POST", &format!("/element/{element}/click"), json!({})).await;
            let missed = self.run(END_GUARD).await == true;
            (clicked.is_ok() && !missed).then_some(())
        })
        .await;
    }

    /// The visible text of the first matching element; `None` if nothing matches.
    pub async fn text(&self, selector: &str) -> Option<String> {
        let element = self.find(selector).await?;
        let text = self.command("GET", &format!("/element/{element}/text"), Value::Null).await.ok()?;
        text.as_str().map(str::to_owned)
    }

    /// Waits until the matching element shows `expected`, and returns its full text.
    pub async fn sees(&self, selector: &str, expected: &str) -> String {
        let what = format!("{selector} to show {expected:?}");
        eventually(what, LIMIT, async || self.text(selector).await.filter(|text| text.contains(expected)))
            .await
    }

    /// Waits until no matching element is visible.
    pub async fn sees_no(&self, selector: &str) {
        let script = format!(
            "return [...document.querySelectorAll({})].some(it => it.checkVisibility())",
            json!(selector)
        );
        eventually(format!("{selector} to go"), LIMIT, async || {
            (self.run(&script).await == false).then_some(())
        })
        .await;
    }

    /// Types into the matching field, appending to its content.
    pub async fn type_into(&self, selector: &str, text: &str) {
        let what = format!("{selector} to take {text:?}");
        eventually(what, LIMIT, async || {
            let element = self.find(selector).await?;
            let keys = json!({ "text": text });
            self.command("POST", &format!("/element/{element}/value"), keys).await.ok().map(drop)
        })
        .await;
    }

    /// Presses and releases a key on the focused element: `Tab`, `Enter`, `Escape`, `Space`, or a character.
    pub async fn press(&self, key: &str) {
        let key = match key {
            "Tab" => "\u{e004}",
            "Enter" => "\u{e007}",
            "Escape" => "\u{e00c}",
            "Space" => " ",
            other => other,
        };
        let actions = [json!({ "type": "keyDown", "value": key }), json!({ "type": "keyUp", "value": key })];
        let keyboard = json!({ "actions": [{ "type": "key", "id": "keyboard", "actions": actions }] });
        self.must("POST", "/actions", keyboard).await;
    }

    /// Console messages since the last call, including content security policy violations.
    pub async fn console(&self) -> Vec<String> {
        let entries = self.log("browser").await;
        entries.iter().map(|entry| entry["message"].as_str().unwrap_or_default().to_owned()).collect()
    }

    /// The URLs of all network requests since the last call.
    pub async fn requests(&self) -> Vec<String> {
        let entries = self.log("performance").await;
        let messages = entries.iter().filter_map(|entry| entry["message"].as_str());
        let parsed = messages.filter_map(|message| serde_json::from_str::<Value>(message).ok());
        let sent = parsed.filter(|event| event["message"]["method"] == "Network.requestWillBeSent");
        let urls =
            sent.filter_map(|event| event["message"]["params"]["request"]["url"].as_str().map(str::to_owned));
        // Skip the internal pages that a new browser opens.
        urls.filter(|url| url.starts_with("http") || url.starts_with("ws")).collect()
    }

    /// A screenshot as a Base64-encoded PNG.
    pub async fn picture(&self) -> String {
        let picture = self.must("GET", "/screenshot", Value::Null).await;
        picture.as_str().unwrap_or_default().to_owned()
    }

    async fn log(&self, kind: &str) -> Vec<Value> {
        let entries = self.must("POST", "/se/log", json!({ "type": kind })).await;
        entries.as_array().cloned().unwrap_or_default()
    }

    async fn devtools(&self, command: &str, parameters: Value) {
        self.must("POST", "/goog/cdp/execute", json!({ "cmd": command, "params": parameters })).await;
    }

    async fn find(&self, selector: &str) -> Option<String> {
        let query = json!({ "using": "css selector", "value": selector });
        let found = self.command("POST", "/element", query).await.ok()?;
        found[ELEMENT].as_str().map(str::to_owned)
    }

    async fn must(&self, method: &str, path: &str, body: Value) -> Value {
        let done = self.command(method, path, body).await;
        done.unwrap_or_else(|error| panic!("{method} {path}: {error:#}"))
    }

    async fn command(&self, method: &str, path: &str, body: Value) -> Result<Value, Value> {
        let ask = ask(method, &format!("/session/{}{path}", self.session)).within(LIMIT);
        let ask = if body.is_null() { ask } else { ask.body(body.to_string()) };
        let answer = ask.try_of(self.driver.addr).await.map_err(|error| Value::from(error.to_string()))?;
        let value = answer.json()["value"].take();
        if answer.status == 200 { Ok(value) } else { Err(value) }
    }
}

impl Driver {
    /// Starts chromedriver. It and the browser keep their temporary files in `temporary`.
    async fn start(temporary: &Path) -> Self {
        crate::needs::extra("Chromium");
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let port = format!("--port={}", addr.port());
        let process = Program::new("chromedriver").arg(port).env("TMPDIR", temporary).start();
        let driver = Self { addr, process };
        eventually("chromedriver to be ready", LIMIT, async || {
            let status = ask("GET", "/status").try_of(addr).await.ok()?;
            (status.json()["value"]["ready"] == true).then_some(())
        })
        .await;
        driver
    }

    /// Starts the browser, which can be slow on a busy machine.
    async fn session(&self, capabilities: &str) -> Value {
        let mut raw = Raw::connect(self.addr).await;
        let head = format!(
            "POST /session HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\n\r\n",
            self.addr,
            capabilities.len()
        );
        raw.send(head + capabilities).await;
        eventually("Chromium to start", START, async || match raw.answer().await {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => None,
            answer => Some(answer.expect("chromedriver answers").json()["value"].take()),
        })
        .await
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // A killed chromedriver cannot stop the browser, which would keep writing to the profile during its
        // removal.
        for process in descendants(self.process.pid().cast_signed()).into_iter().filter_map(Pid::from_raw) {
            // The PID was listed just now, so it cannot have been reused.
            let _ = kill_process(process, Signal::KILL);
        }
    }
}

/// The browser's path. Debian's command is a script, which chromedriver would kill in place of the browser.
fn program() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::iter::once("/usr/lib/chromium".into()).chain(std::env::split_paths(&path));
    let found = folders.map(|folder: PathBuf| folder.join(PROGRAM)).find(|path| path.is_file());
    found.unwrap_or_else(|| panic!("there is no {PROGRAM} here; scripts/test --all installs it"))
}

/// All descendants of `pid`, parents before their children.
fn descendants(pid: i32) -> Vec<i32> {
    let mut found = vec![pid];
    let mut looked = 0;
    while let Some(parent) = found.get(looked) {
        let threads = std::fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
        let lists = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok());
        let children = lists.collect::<String>();
        found.extend(children.split_whitespace().filter_map(|pid| pid.parse::<i32>().ok()));
        looked += 1;
    }
    found.split_off(1)
}
