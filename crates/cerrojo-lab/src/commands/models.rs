//! `cerrojo-lab models`

use super::exit::Exit;
use crate::{
    models::{Exploration, explore_all},
    terminal::{self, BAD, BOLD, DIM, GOOD},
};

pub(super) fn run() -> Exit {
    let explorations = explore_all();
    explorations.iter().for_each(print);
    if explorations.iter().all(|one| one.is_expected) { Exit::Good } else { Exit::Violated }
}

fn print(Exploration { name, bounds, states, way, is_expected }: &Exploration) {
    terminal::line(format_args!("{BOLD}{name}{BOLD:#}\n{DIM}{bounds}{DIM:#}"));
    for (number, step) in (1..).zip(way.iter().flatten()) {
        terminal::line(format_args!("{number:>4}. {step}"));
    }
    let (style, result) = if way.is_some() { (BAD, "violated") } else { (GOOD, "holds") };
    let expected = if *is_expected { "as expected" } else { "NOT as expected" };
    terminal::line(format_args!(
        "  {style}{result}{style:#}, {expected} {DIM}({states} states){DIM:#}\n"
    ));
}
