//! What Chromium makes of pages and pictures.

use cerrojo_lab::report::{page, picture};
use serde_json::{Value, json};

use crate::{
    browser::Browser,
    site::Site,
    stories::{self, NASTY},
};

pub(crate) const TESTS: &[(&str, fn())] = &[
    ("page_fits_wide_narrow_and_printed_and_asks_for_nothing", page_is_rendered),
    ("pictures_are_well_formed_and_no_labels_overlap", pictures_are_rendered),
    ("light_and_dark_differ_and_both_have_contrast", light_and_dark),
    ("the_checks_see_a_request_an_error_and_an_overlap", control),
];

const LAYOUT: &str = include_str!("layout.js");
const CONTRAST: &str = include_str!("contrast.js");

fn assert_quiet(browser: &Browser, url: &str) {
    assert_eq!(browser.requests(), [url]);
    assert_eq!(browser.console(), Vec::<&Value>::new());
}

fn page_is_rendered() {
    let (mut browser, site) = (Browser::start(), Site::start());
    let runs = [stories::usual(), stories::unusual()].concat();
    let url = site.add("/all.html", &page(&runs));
    browser.open(&url);
    for (media, width) in [("screen", 1280), ("screen", 360), ("print", 700)] {
        browser.set_media(media, "light");
        browser.set_width(width);
        assert_eq!(browser.evaluate(LAYOUT), json!([]), "{media}, {width} px");
    }
    assert_eq!(browser.evaluate("document.querySelectorAll('article').length"), runs.len());
    assert_eq!(browser.evaluate("document.querySelectorAll('#x, i, script').length"), 0);
    let text = browser.evaluate("document.body.innerText");
    assert!(text.as_str().unwrap().contains(NASTY.split('\0').next().unwrap()));
    let pdf = browser.call("Page.printToPDF", json!({"pageRanges": "1-4"}))["data"].take();
    // "%PDF-" in Base64.
    assert!(pdf.as_str().is_some_and(|pdf| pdf.starts_with("JVBERi") && pdf.len() > 20_000));
    assert_quiet(&browser, &url);
    assert_eq!(site.asked(), ["/all.html"]);
}

fn pictures_are_rendered() {
    let (mut browser, site) = (Browser::start(), Site::start());
    for (number, run) in [stories::usual(), stories::unusual()].concat().iter().enumerate() {
        browser.open(&site.add(&format!("/{number}.svg"), &picture(run)));
        assert_eq!(browser.evaluate(LAYOUT), json!([]), "picture {number}");
        assert_eq!(browser.evaluate("document.querySelectorAll('#x, i').length"), 0);
    }
}

fn light_and_dark() {
    let (mut browser, site) = (Browser::start(), Site::start());
    let runs = [stories::usual(), vec![stories::long(7, None)]].concat();
    for (path, file) in [("/all.html", page(&runs)), ("/one.svg", picture(&runs[3]))] {
        browser.open(&site.add(path, &file));
        let cases = [("screen", "light", true), ("screen", "dark", false), ("print", "dark", true)];
        for (media, scheme, is_light) in cases {
            browser.set_media(media, scheme);
            let seen = browser.evaluate(CONTRAST);
            let [paper, contrast] = ["paper", "contrast"].map(|it| seen[it].as_f64().unwrap());
            assert_eq!(paper > 0.5, is_light, "{path}, {media}, {scheme}");
            assert!(contrast >= 4.5, "{path}, {media}, {scheme}: {contrast}");
        }
    }
}

fn control() {
    let (mut browser, site) = (Browser::start(), Site::start());
    let image = site.add("/image.svg", &picture(&stories::late_write()));
    let tag = format!("<img src=\"{image}\">");
    let ours = page(&[stories::late_write()]).replace("<main>", &format!("<main>{tag}"));
    browser.open(&site.add("/ours.html", &ours.replace("<text ", "<text dy=\"99em\" ")));
    assert_ne!(browser.evaluate(LAYOUT), json!([]));
    assert!(!browser.console().is_empty());
    assert_eq!(site.asked(), ["/ours.html"], "the page's policy stops the request");

    let twice = "<div class=sheet><svg><text y=20>one</text><text y=25>two</text></svg></div>";
    browser.open(&site.add("/control.html", &format!("{tag}{twice}")));
    assert_eq!(browser.evaluate(LAYOUT)[0], "two meets one");
    assert!(browser.requests().contains(&image.as_str()));
    assert!(site.asked().contains(&"/image.svg".to_owned()));
    assert!(browser.evaluate("document.images[0].naturalWidth").as_u64() > Some(800));
}
