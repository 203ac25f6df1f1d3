//! A test that makes `openapi.json` from the handlers and their types. The program contains only the file, and so needs no
//! utoipa.

use serde_json::{Value, json};
use utoipa::OpenApi;

use super::{
    acquire, breaking, caller::CHANGING as POSTS, events, hold, inspect, jobs, lease, once,
};
use crate::protocol::{Details, values};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");

/// From 10 ms to 24 h, in each unit.
const TTL_PATTERN: &str = concat!(
    "^0*(",
    "([1-9][0-9]{1,6}|[1-7][0-9]{7}|8[0-5][0-9]{6}|86[0-3][0-9]{5}|86400000)ms|",
    "([1-9][0-9]{0,3}|[1-7][0-9]{4}|8[0-5][0-9]{3}|86[0-3][0-9]{2}|86400)s?|",
    "([1-9][0-9]{0,2}|1[0-3][0-9]{2}|14[0-3][0-9]|1440)m|",
    "([1-9]|1[0-9]|2[0-4])h|1d",
    ")$"
);

#[derive(OpenApi)]
#[openapi(
    info(title = "Cerrojo", description = "Distributed locks that say what they promise."),
    paths(
        acquire::acquire,
        hold::hold,
        lease::renew,
        lease::downgrade,
        lease::activity,
        lease::release,
        lease::cancel,
        inspect::lock,
        inspect::locks,
        inspect::waiters,
        events::events,
        breaking::break_lock,
        breaking::prune,
        once::once,
        jobs::start,
        jobs::finish,
        jobs::job,
        jobs::jobs,
        jobs::forget,
        inspect::info,
    ),
    components(schemas(Details))
)]
struct Api;

/// Each error status, its meaning, and the requests that can answer with it. An empty list means all requests.
const PROBLEMS: [(u16, &str, &[&str]); 12] = [
    (400, "`invalid`: the request is malformed.", &[]),
    (401, "`unauthenticated`: the credentials are missing or unknown.", &[]),
    (403, "`forbidden`: the client lacks the right.", &[]),
    (408, "`invalid`: the body came too slowly.", &POSTS),
    (
        409,
        "`contended`: someone else has the lock.",
        &["acquire", "hold", "break", "once", "start"],
    ),
    (
        410,
        "`lost`: this owner does not hold the lock.",
        &["renew", "downgrade", "activity", "release", "once", "start", "finish"],
    ),
    (413, "`invalid`: the body is too large.", &POSTS),
    (422, "`invalid`: a value is wrong.", &[]),
    (429, "`limit`: retry later.", &[]),
    (500, "`corrupt`: an operator must check the store.", &[]),
    (503, "`unavailable`: nothing was done. Retry.", &[]),
    (504, "`indeterminate`: the request may have taken effect.", &POSTS),
];

fn document() -> Value {
    let mut document = serde_json::to_value(Api::openapi()).unwrap();
    document["components"]["securitySchemes"] = json!({
        "bearer": {"type": "http", "scheme": "bearer", "description": "Needed if the server has --tokens."},
        "certificate": {"type": "mutualTLS"},
    });
    document["security"] = json!([{"bearer": []}, {"certificate": []}, {}]);
    for (path, item) in document["paths"].as_object_mut().unwrap() {
        let word = path.trim_start_matches("/v1/");
        item.as_object_mut().unwrap().values_mut().for_each(|it| complete_operation(word, it));
    }
    document["paths"]["/v1/prune"]["post"]["requestBody"]["required"] = false.into();
    complete_schemas(&mut document["components"]["schemas"]);
    document
}

fn complete_operation(word: &str, operation: &mut Value) {
    operation["tags"] = json!(["locks"]);
    let content =
        json!({"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}});
    for (status, description, only) in PROBLEMS {
        if only.is_empty() || only.contains(&word) {
            let problem = json!({"description": description, "content": content});
            operation["responses"][status.to_string()] = problem;
        }
    }
    let parameters = operation.get_mut("parameters").and_then(Value::as_array_mut);
    for parameter in parameters.into_iter().flatten() {
        let field = parameter["name"].as_str().unwrap().to_owned();
        add_bounds(&field, &mut parameter["schema"]);
    }
}

fn complete_schemas(schemas: &mut Value) {
    schemas["Duration"]["oneOf"] = json!([
        {"type": "string", "pattern": "^[0-9]+(ms|s|m|h|d)?$", "examples": ["30s"]},
        {"type": "integer", "minimum": 0, "maximum": u32::MAX},
    ]);
    let given = |field: &str| json!({"required": [field], "properties": {field: {"not": {"type": "null"}}}});
    let never_both = |pairs: &[(&str, &str)]| {
        let both = pairs.iter().map(|(one, other)| json!({"allOf": [given(one), given(other)]}));
        json!({"anyOf": both.collect::<Vec<_>>()})
    };
    let with_waiter = ["holder", "holders", "now"].map(|other| ("waiter", other));
    schemas["BreakRequest"]["not"] =
        never_both(&[&[("holder", "holders")], &with_waiter[..]].concat());
    schemas["ActivityRequest"]["not"] = never_both(&[("kept_until_ms", "awaits")]);
    let alone = [("answer_within", "owner"), ("resume", "answer_within")]
        .map(|(field, needed)| json!({"allOf": [given(field), {"not": given(needed)}]}));
    schemas["AcquireRequest"]["not"] = json!({"anyOf": alone});
    for (request, choices) in [
        ("OnceRequest", &["at", "per", "key"][..]),
        ("StartRequest", &["period", "key"]),
        ("ForgetRequest", &["all", "from", "key"]),
    ] {
        // Behind two negations, so that generated clients keep one plain type.
        let one = choices.iter().map(|field| given(field)).collect::<Vec<_>>();
        schemas[request]["not"] = json!({"not": {"oneOf": one}});
    }
    // A holder has the fields of a free lock too.
    schemas["Lock"]["oneOf"][1]["properties"]["held"]["const"] = false.into();
    for (name, schema) in schemas.as_object_mut().unwrap() {
        if name.ends_with("Request") {
            let fields = schema["properties"].as_object_mut().unwrap();
            fields.iter_mut().for_each(|(field, schema)| add_bounds(field, schema));
        }
    }
}

/// The bounds that `values.rs` checks, the same in all requests.
fn add_bounds(field: &str, schema: &mut Value) {
    let (longest, label) = (cerrojo::LockName::MAX_BYTES, cerrojo::Identity::LABEL_MAX_BYTES);
    let pattern = r"^[^\u0000-\u001f\u007f-\u009f]*$";
    let bounds = match field {
        "name" => json!({
            "description": "The lock name: 1 to 512 bytes without control characters.",
            "minLength": 1, "maxLength": longest, "pattern": pattern, "examples": ["report"],
        }),
        "prefix" | "after" | "awaits" => json!({"maxLength": longest, "pattern": pattern}),
        "owner" | "store_id" => json!({"pattern": "^[0-9a-fA-F]{32}$"}),
        "share" => json!({"pattern": "^(exclusive|shared|[0-9]+/[0-9]+)$", "examples": ["2/4"]}),
        "version" => json!({"pattern": "^[0-9]+$"}),
        "holder" => json!({"not": {"const": ""}}),
        "holders" => json!({
            "minItems": 1, "maxItems": values::BROKEN_MAX,
            "items": {"type": "string", "not": {"const": ""}},
        }),
        // These bounds are added beside the type `Duration`, so that generated clients keep that type.
        "ttl" => json!({
            "pattern": TTL_PATTERN, "minimum": 1, "maximum": cerrojo::Ttl::MAX.get().as_secs(),
        }),
        "key" | "at" => json!({"not": {"const": ""}}),
        "schedule" => json!({"maxLength": jobs::SCHEDULE_BYTES_MAX}),
        "since" | "period" | "next_period" | "from" => {
            json!({"examples": ["2027-01-02T02:30:00Z"]})
        }
        "host" | "label" => json!({"maxLength": label}),
        _ => return,
    };
    schema.as_object_mut().unwrap().extend(bounds.as_object().unwrap().clone());
}

#[test]
fn the_file_is_up_to_date() {
    let text = serde_json::to_string_pretty(&document()).unwrap() + "\n";
    if std::env::var_os("CERROJO_UPDATE_SNAPSHOTS").is_some() {
        std::fs::write(FILE, &text).unwrap();
    }
    let is_same = std::fs::read_to_string(FILE).unwrap() == text;
    assert!(is_same, "run this test with CERROJO_UPDATE_SNAPSHOTS=1 to write {FILE}");
    assert_eq!(document()["openapi"], "3.1.0");
}
