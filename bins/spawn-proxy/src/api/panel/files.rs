//! The files of the panel. They are in `panel/`, and embedded in the binary.

pub(super) struct File {
    /// The name under `/panel/`.
    pub(super) name: &'static str,
    /// The media type.
    pub(super) content_type: &'static str,
    /// The content.
    pub(super) body: &'static str,
}

/// The file that `/` shows.
pub(super) const PAGE: &str = "index.html";

macro_rules! files {
    ($($name:literal: $content_type:expr,)*) => {
        &[$(File {
            name: $name,
            content_type: $content_type,
            body: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/panel/", $name)),
        }),*]
    };
}

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

/// All files.
pub(super) static FILES: &[File] = files! {
    "index.html": HTML,
    "icon.svg": SVG,
    "panel.css": CSS,
    "panel.js": SCRIPT,
    "call.js": SCRIPT,
    "curve.js": SCRIPT,
    "dialogs.js": SCRIPT,
    "dom.js": SCRIPT,
    "format.js": SCRIPT,
    "lists.js": SCRIPT,
    "login.js": SCRIPT,
    "node.js": SCRIPT,
    "nodes.js": SCRIPT,
    "repairs.js": SCRIPT,
    "state.js": SCRIPT,
    "status.js": SCRIPT,
    "stream.js": SCRIPT,
};
