//! Histories for people: a timeline, and a page around it.
//!
//! Every text of a history is untrusted. It reaches markup only through `text::escape`.

mod calls;
mod drawing;
mod excerpt;
mod lanes;
mod layout;
mod page;
mod picture;
mod run;
mod spans;
mod svg;
mod text;

pub use page::page;
pub use picture::picture;
pub use run::Run;
