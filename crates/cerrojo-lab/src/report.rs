//! Histories for people: a timeline, and a page around it.
//!
//! Every text of a history is untrusted. It reaches markup only through `text::escape`.

mod arrows;
mod axis;
mod bands;
mod bars;
mod calls;
mod drawing;
mod excerpt;
mod html;
mod lanes;
mod legend;
mod page;
mod picture;
mod rows;
mod run;
mod scale;
mod svg;
mod table;
mod text;
mod verdicts;
mod window;
mod words;

pub use page::page;
pub use picture::picture;
pub use run::Run;
