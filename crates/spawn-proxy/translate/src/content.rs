//! Which bodies are translated.

/// The kinds of body in which a service may name its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// JSON, or lines of it.
    Json,
    /// XML.
    Xml,
    /// A form, which is escaped as a URL is.
    Form,
    /// A page: translated in answers only, since an uploaded one is a file.
    Html,
}

impl Content {
    /// The kind of a `Content-Type`; `None` for bodies that are never changed.
    pub fn of(content_type: &[u8]) -> Option<Self> {
        let media = content_type.split(|byte| *byte == b';').next()?.trim_ascii().to_ascii_lowercase();
        let subtype = media.rsplit(|byte| b"/+".contains(byte)).next()?;
        match subtype {
            _ if media.starts_with(b"image/") => None,
            b"json" | b"x-ndjson" => Some(Self::Json),
            b"xml" => Some(Self::Xml),
            b"x-www-form-urlencoded" => Some(Self::Form),
            b"html" => Some(Self::Html),
            _ => None,
        }
    }
}
