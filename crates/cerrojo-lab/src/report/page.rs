//! The page.

use super::{
    drawing::Drawing,
    excerpt::Excerpt,
    html::{self, element},
    legend::{self, SAMPLE_HEIGHT, SAMPLE_WIDTH},
    run::Run,
    svg, table,
    text::escape,
    verdicts,
    words::count,
};
use crate::history::{Start, Step};

const ABOUT_MAX: usize = 20;
const STEPS_MAX: usize = 50;

/// The policy forbids every request and script. The empty icon keeps the browser from asking for one.
const HEAD: &str = r#"<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'; img-src data:; base-uri 'none'; form-action 'none'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<link rel="icon" href="data:,">
"#;

/// One HTML page that needs no other file, no script and no network.
///
/// Several runs get a table of contents with their verdicts. Of a long history the page shows a
/// part, and says so.
#[must_use]
pub fn page(runs: &[Run]) -> String {
    let (title, body) = match runs {
        [run] => (run.title(), article(run, 1, 1)),
        _ => {
            let title = format!("Cerrojo lab: {}", count(runs.len(), "run", "runs"));
            let articles = (1..).zip(runs).map(|(number, run)| article(run, number, 2));
            let body = html::text("h1", &title) + &contents(runs) + &articles.collect::<String>();
            (title, body)
        }
    };
    let style = element("style", &["\n", svg::STYLE, include_str!("page.css")].concat());
    let head = element("head", &[HEAD, &html::text("title", &title), &style].concat());
    let body = element("body", &element("main", &body));
    format!("<!DOCTYPE html>\n{}", element("html lang=\"en\" class=\"lab\"", &(head + &body)))
}

fn contents(runs: &[Run]) -> String {
    let has_progress = runs.iter().any(|run| run.progress.judged > 0);
    let row = |(number, run): (usize, &Run)| {
        let link = html::text(&format!("a href=\"#run-{number}\""), &run.title());
        let conclusion: String = run.conclusion.iter().map(|it| html::text("small", it)).collect();
        let safety = run.judgement.verdicts().map(|(name, verdict)| (name, verdict.ruling()));
        let progress = has_progress.then(|| ("progress", run.progress.ruling()));
        let cell = |(name, ruling)| {
            element(&format!("td data-verdict=\"{name}\""), &verdicts::badge(ruling))
        };
        let rulings: String = safety.into_iter().chain(progress).map(cell).collect();
        element("tr", &(element("th scope=\"row\"", &(link + &conclusion)) + &rulings))
    };
    let rows: String = (1..).zip(runs).map(row).collect();
    let mut headings = vec!["Run", "Service", "Belief", "Resource"];
    headings.extend(has_progress.then_some("Progress"));
    let table = html::table("contents", &headings, &rows);
    element("nav id=\"contents\" aria-label=\"Runs\"", &table)
}

/// `level` is that of its heading.
fn article(run: &Run, number: usize, level: u8) -> String {
    let excerpt = Excerpt::of(run);
    let heading = |text| html::text(&format!("h{} class=\"part\"", level + 1), text);
    let steps = steps(&excerpt);
    let parts = [
        html::text(&format!("h{level}"), &run.title()),
        run.history.start.iter().map(introduction).collect(),
        verdicts::cards(run, excerpt.times()),
        run.conclusion.iter().map(|it| html::text("p class=\"conclusion\"", it)).collect(),
        figure(run, &excerpt),
        steps.map(|steps| heading("Steps") + &steps).unwrap_or_default(),
        heading("Events"),
        excerpt.notes().iter().map(|note| html::text("p class=\"note\"", note)).collect(),
        table::table(&excerpt),
        if level > 1 {
            html::text("a class=\"up\" href=\"#contents\"", "All runs")
        } else {
            String::new()
        },
    ];
    element(&format!("article id=\"run-{number}\""), &parts.concat())
}

fn introduction(start: &Start) -> String {
    let about = start.about.iter().take(ABOUT_MAX).map(|sentence| escape(sentence));
    let command = start.command.iter().map(|command| {
        element("p class=\"command\"", &format!("To repeat it: {}", html::text("code", command)))
    });
    element("p", &about.collect::<Vec<_>>().join(" ")) + &command.collect::<String>()
}

/// The names are a picture of their own, so that they stay in view while the timeline scrolls.
fn figure(run: &Run, excerpt: &Excerpt) -> String {
    let drawing = Drawing::of(excerpt);
    let part = |class: &str, width: i32, markup: &str| {
        let size = format!("viewBox=\"0 0 {width} {}\" style=\"flex:{width}\"", drawing.height);
        element(&format!("svg class=\"{class}\" {size}"), markup)
    };
    let parts = part("names", drawing.names_width, &drawing.names)
        + &part("timeline", drawing.timeline_width, &drawing.timeline);
    let name = format!("Timeline of {}. The table of events says the same.", escape(&run.title()));
    let width = drawing.width();
    let sheet = format!(
        "div class=\"sheet\" role=\"img\" aria-label=\"{name}\" style=\"--width:{width}px\""
    );
    let scroll = element("div class=\"scroll\" tabindex=\"0\"", &element(&sheet, &parts));
    let caption = legend(excerpt) + &html::text("p", &drawing.notes.join(" "));
    element("figure", &(scroll + &element("figcaption", &caption)))
}

fn legend(excerpt: &Excerpt) -> String {
    let tag =
        format!("svg width=\"{SAMPLE_WIDTH}\" height=\"{SAMPLE_HEIGHT}\" aria-hidden=\"true\"");
    let entry = |(sample, meaning): (String, _)| element("li", &(element(&tag, &sample) + meaning));
    let entries: String = legend::entries(excerpt).into_iter().map(entry).collect();
    element("ul class=\"legend\"", &entries)
}

/// All steps, or if they are many those of the picture.
fn steps(excerpt: &Excerpt) -> Option<String> {
    let all: Vec<_> = (1..).zip(&excerpt.history.steps).collect();
    let shown = if all.len() <= STEPS_MAX { &all } else { &excerpt.steps };
    let item = |(number, step): &(usize, &Step)| {
        let time = html::text("small", &excerpt.times().at(step.at_ns));
        element(&format!("li value=\"{number}\""), &(html::text("span", &step.text) + &time))
    };
    let list = element("ol class=\"steps\"", &shown.iter().map(item).collect::<String>());
    let note = format!("These are {} of {}.", shown.len(), count(all.len(), "step", "steps"));
    let note = (shown.len() < all.len()).then(|| html::text("p class=\"note\"", &note));
    (!shown.is_empty()).then(|| list + &note.unwrap_or_default())
}
