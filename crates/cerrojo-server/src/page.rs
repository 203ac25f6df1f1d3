//! The page `/`: its markup, style and scripts, joined into one answer.

use std::sync::LazyLock;

use axum::{
    http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use ring::digest::{SHA256, digest};

const MARKUP: &str = include_str!("page/index.html");
const STYLE: &str = include_str!("page/style.css");
/// The files share one scope. `state.js` must be the first, and `start.js` the last.
const SCRIPT: &str = concat!(
    include_str!("page/state.js"),
    include_str!("page/text.js"),
    include_str!("page/requests.js"),
    include_str!("page/listing.js"),
    include_str!("page/table.js"),
    include_str!("page/jobs.js"),
    include_str!("page/updates.js"),
    include_str!("page/search.js"),
    include_str!("page/breaking.js"),
    include_str!("page/login.js"),
    include_str!("page/start.js"),
);

static HTML: LazyLock<String> = LazyLock::new(|| {
    MARKUP
        .replace("<style></style>", &format!("<style>{STYLE}</style>"))
        .replace("<script></script>", &format!("<script>{SCRIPT}</script>"))
});

/// Only the page's own script and style run, and it talks only to this server.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let (script, style) = (hash_of(SCRIPT), hash_of(STYLE));
    format!(
        "default-src 'none'; script-src {script}; style-src {style}; connect-src 'self'; img-src data:; \
         form-action 'none'; base-uri 'none'; frame-ancestors 'none'"
    )
});

/// A browser hashes the text with LF line ends, however the file was checked out.
fn hash_of(text: &str) -> String {
    format!("'sha256-{}'", STANDARD.encode(digest(&SHA256, text.replace("\r\n", "\n").as_bytes())))
}

pub(crate) async fn page() -> Response {
    let headers = [
        (CONTENT_TYPE, "text/html; charset=utf-8"),
        (CONTENT_SECURITY_POLICY, POLICY.as_str()),
        (REFERRER_POLICY, "same-origin"),
    ];
    (headers, HTML.as_str()).into_response()
}
