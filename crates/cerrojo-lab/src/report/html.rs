//! The elements of a page.

use super::text::escape;

/// An element around untrusted text. `tag` may have attributes.
pub(super) fn text(tag: &str, text: &str) -> String {
    element(tag, &escape(text))
}

/// An element around markup. `tag` may have attributes.
pub(super) fn element(tag: &str, markup: &str) -> String {
    let name = tag.split(' ').next().unwrap_or(tag);
    format!("<{tag}>{markup}</{name}>\n")
}

pub(super) fn table(class: &str, heads: &[&str], rows: &str) -> String {
    let heads: String = heads.iter().map(|head| text("th scope=\"col\"", head)).collect();
    let parts = element("thead", &element("tr", &heads)) + &element("tbody", rows);
    element(&format!("table class=\"{class}\""), &parts)
}
