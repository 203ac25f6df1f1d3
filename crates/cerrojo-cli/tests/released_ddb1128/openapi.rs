//! Today's OpenAPI document keeps all that the one of ddb1128 has, and requires nothing new of a client.

use serde_json::{Value, json};

use crate::{
    program::{Site, send},
    samples,
};

tests![
    the_served_document_keeps_the_released_one,
    the_comparison_finds_breaks_and_accepts_additions
];

fn released() -> Value {
    serde_json::from_str(&samples::text("openapi.json")).unwrap()
}

async fn the_served_document_keeps_the_released_one() {
    let site = Site::new();
    let (_server, port) = site.serve("");
    let served = send(port.number(), "GET /openapi.json", &[], "").json(200);
    assert_eq!(Documents { old: &released(), new: &served }.compare(), Ok(()));
}

async fn the_comparison_finds_breaks_and_accepts_additions() {
    let accepts = |pointer: &str, change: &dyn Fn(&mut Value)| {
        let (old, mut new) = (released(), released());
        change(new.pointer_mut(&pointer.replace('#', "/components/schemas/")).unwrap());
        Documents { old: &old, new: &new }.compare().is_ok()
    };
    let removals = [
        ("/paths", "/v1/cancel"),
        ("/paths/~1v1~1renew/post/responses", "410"),
        ("/paths/~1v1~1locks/get", "parameters"),
        ("#Holder/properties", "label"),
        ("#Grant", "required"),
        ("#AcquireRequest/properties", "share"),
    ];
    for (pointer, key) in removals {
        let remove = |it: &mut Value| drop(it.as_object_mut().unwrap().remove(key));
        assert!(!accepts(pointer, &remove), "{pointer} {key}");
    }
    for list in ["#Kind/enum", "#HoldLine/oneOf", "#Duration/oneOf"] {
        assert!(!accepts(list, &|it| drop(it.as_array_mut().unwrap().pop())), "{list}");
    }
    let push = |it: &mut Value| it.as_array_mut().unwrap().push(json!("new"));
    assert!(!accepts("#RenewRequest/required", &push));
    assert!(!accepts("#Grant/properties/ttl_ms/type", &|it| *it = json!("string")));
    assert!(!accepts("#AcquireRequest/properties/name/maxLength", &|it| *it = json!(511)));
    assert!(!accepts("/paths/~1v1~1locks/get/parameters/0/required", &|it| *it = json!(true)));
    assert!(accepts("#Grant/required", &push) && accepts("#Kind/enum", &push));
    assert!(accepts("#AcquireRequest/properties", &|it| it["new"] = json!({"type": "string"})));
}

struct Documents<'a> {
    old: &'a Value,
    new: &'a Value,
}

#[derive(Clone, Copy, PartialEq)]
enum Way {
    Request,
    Answer,
}

/// The error says what is not kept.
type Kept = Result<(), String>;

fn ensure(is_kept: bool, at: &str, what: &str) -> Kept {
    if is_kept { Ok(()) } else { Err(format!("{at}: {what}")) }
}

/// The items of a list, or the one value.
fn items(value: &Value) -> Vec<Value> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items.clone(),
        one => vec![one.clone()],
    }
}

fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn is_subset(part: &Value, whole: &Value) -> bool {
    items(part).iter().all(|item| items(whole).contains(item))
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    match value["$ref"].as_str() {
        Some(to) => resolve(document, document.pointer(&to[1..]).unwrap()),
        None => value,
    }
}

/// The forms that a schema allows, each without `$ref`, `oneOf` and `allOf`, and of one type. So it does not count how a schema is written.
fn forms(document: &Value, schema: &Value) -> Vec<Value> {
    let schema = resolve(document, schema);
    if let Some(choices) = schema.get("oneOf").or(schema.get("anyOf")) {
        return items(choices).iter().flat_map(|choice| forms(document, choice)).collect();
    }
    let mut whole = schema.clone();
    for part in items(&schema["allOf"]).iter().flat_map(|part| forms(document, part)) {
        for (key, value) in fields(&part) {
            match key.as_str() {
                "required" => whole[key] = [items(&whole[key]), items(value)].concat().into(),
                "properties" => fields(value).for_each(|(name, it)| whole[key][name] = it.clone()),
                _ => whole[key] = value.clone(),
            }
        }
    }
    let of_type = |kind: Value| {
        let mut form = whole.clone();
        form["type"] = kind;
        form
    };
    let kinds = items(&whole["type"]);
    if kinds.is_empty() { vec![whole] } else { kinds.into_iter().map(of_type).collect() }
}

impl Documents<'_> {
    fn compare(&self) -> Kept {
        ensure(is_subset(&self.old["security"], &self.new["security"]), "security", "is gone")?;
        for (path, methods) in fields(&self.old["paths"]) {
            for (method, old) in fields(methods) {
                self.route(old, &self.new["paths"][path][method], &format!("{method} {path}"))?;
            }
        }
        Ok(())
    }

    fn route(&self, old: &Value, new: &Value, at: &str) -> Kept {
        ensure(new.is_object(), at, "is gone")?;
        let is_same =
            |one: &Value, two: &Value| one["name"] == two["name"] && one["in"] == two["in"];
        let (before, now) = (items(&old["parameters"]), items(&new["parameters"]));
        let now: Vec<&Value> = now.iter().map(|it| resolve(self.new, it)).collect();
        for old in &before {
            let at = format!("{at} {}", old["name"]);
            let new = now.iter().find(|new| is_same(old, new)).ok_or(format!("{at}: is gone"))?;
            self.schema(&old["schema"], &new["schema"], Way::Request, &at)?;
        }
        for new in now.iter().filter(|new| new["required"] == true) {
            let was = before.iter().any(|old| is_same(old, new) && old["required"] == true);
            ensure(was, at, "requires a new parameter")?;
        }
        let (body, new_body) = (&old["requestBody"], resolve(self.new, &new["requestBody"]));
        ensure(body["required"] == true || new_body["required"] != true, at, "requires a body")?;
        self.content(body, new_body, Way::Request, at)?;
        for (status, old) in fields(&old["responses"]) {
            let (new, at) =
                (resolve(self.new, &new["responses"][status]), format!("{at} {status}"));
            ensure(new.is_object(), &at, "is gone")?;
            self.content(old, new, Way::Answer, &at)?;
        }
        Ok(())
    }

    fn content(&self, old: &Value, new: &Value, way: Way, at: &str) -> Kept {
        fields(&old["content"]).try_for_each(|(kind, old)| {
            let new = new["content"].get(kind).ok_or(format!("{at}: {kind} is gone"))?;
            old.get("schema").map_or(Ok(()), |old| self.schema(old, &new["schema"], way, at))
        })
    }

    fn schema(&self, old: &Value, new: &Value, way: Way, at: &str) -> Kept {
        ensure(new.is_object(), at, "is gone")?;
        let (before, now) = (forms(self.old, old), forms(self.new, new));
        let was_known = |new: &Value| before.iter().any(|old| old["type"] == new["type"]);
        ensure(way == Way::Request || now.iter().all(was_known), at, "has a new type")?;
        // An answer may stop being null.
        for old in before.iter().filter(|old| way == Way::Request || old["type"] != "null") {
            let tried: Vec<Kept> = now.iter().map(|new| self.form(old, new, way, at)).collect();
            if !tried.iter().any(Result::is_ok) {
                return Err(tried
                    .into_iter()
                    .filter_map(Result::err)
                    .collect::<Vec<_>>()
                    .join("; "));
            }
        }
        Ok(())
    }

    fn form(&self, old: &Value, new: &Value, way: Way, at: &str) -> Kept {
        ensure(old["type"] == new["type"], at, "has another type")?;
        let has_values = new["enum"].is_null() || is_subset(&old["enum"], &new["enum"]);
        ensure(has_values, at, "has lost a value")?;
        if way == Way::Answer {
            ensure(is_subset(&old["required"], &new["required"]), at, "may leave out a field")?;
        } else {
            ensure(is_subset(&new["required"], &old["required"]), at, "requires a new field")?;
            ensure(new["enum"].is_null() || old["enum"].is_array(), at, "takes fewer values")?;
            for (bounds, sign) in
                [("maximum maxLength maxItems", 1.0), ("minimum minLength minItems", -1.0)]
            {
                for bound in bounds.split(' ') {
                    let room =
                        |it: &Value| it[bound].as_f64().map_or(f64::INFINITY, |it| it * sign);
                    ensure(room(new) >= room(old), at, bound)?;
                }
            }
        }
        if let Some(old) = old.get("items") {
            self.schema(old, &new["items"], way, at)?;
        }
        fields(&old["properties"]).try_for_each(|(name, old)| {
            self.schema(old, &new["properties"][name], way, &format!("{at} {name}"))
        })
    }
}
