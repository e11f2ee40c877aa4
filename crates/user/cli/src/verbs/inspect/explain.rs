//! `wharf explain`: describes fields of manifests, from the JSON schema.

use std::fmt::Write as _;

use client::text::nearest;
use serde_json::{Map, Value as Json};

use crate::{
    exit::{Code, Failure},
    output::print,
};

pub fn run(field: Option<&str>) -> Result<Code, Failure> {
    let schema = manifest::schema();
    print(&explain(&Schema(&schema), field.unwrap_or_default())?)?;
    Ok(Code::Done)
}

struct Schema<'a>(&'a Json);

impl<'a> Schema<'a> {
    /// The kinds of objects by their name in lower case.
    fn kinds(&self) -> Vec<(String, &'a Json)> {
        let kind = |reference: &'a Json| {
            let definition = self.resolve(reference);
            let name = definition["properties"]["kind"]["enum"][0].as_str()?;
            Some((name.to_lowercase(), definition))
        };
        self.0["oneOf"].as_array().into_iter().flatten().filter_map(kind).collect()
    }

    fn resolve(&self, value: &'a Json) -> &'a Json {
        let name = value["$ref"].as_str().and_then(|path| path.rsplit('/').next());
        name.map_or(value, |name| &self.0["$defs"][name])
    }

    /// The fields of an object, of the items of a list, or of one of several forms.
    fn fields(&self, value: &'a Json) -> Option<&'a Map<String, Json>> {
        let value = self.resolve(value);
        let inner =
            [&value["items"], &value["additionalProperties"]].into_iter().filter(|inner| inner.is_object());
        let forms = value["anyOf"].as_array().into_iter().flatten();
        value["properties"].as_object().or_else(|| inner.chain(forms).find_map(|inner| self.fields(inner)))
    }

    fn type_of(&self, value: &Json) -> String {
        if let Some(values) = value["enum"].as_array() {
            return values
                .iter()
                .map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
                .collect::<Vec<_>>()
                .join(" | ");
        }
        if let Some(forms) = value["anyOf"].as_array() {
            let mut types: Vec<String> = forms.iter().map(|form| self.type_of(form)).collect();
            types.dedup();
            return types.join(" | ");
        }
        if value["$ref"].is_string() {
            return "object".to_owned();
        }
        match value["type"].as_str() {
            Some("array") => format!("list of {}", self.type_of(&value["items"])),
            Some("object") if value["additionalProperties"].is_object() => {
                format!("map of {}", self.type_of(&value["additionalProperties"]))
            }
            known => known.unwrap_or("any").to_owned(),
        }
    }
}

fn explain(schema: &Schema<'_>, field: &str) -> Result<String, Failure> {
    let kinds = schema.kinds();
    let mut names: Vec<&str> = field.split('.').filter(|name| !name.is_empty()).collect();
    let named = names.first().and_then(|name| {
        let name = name.trim_end_matches('s').to_lowercase();
        let name = match name.as_str() {
            "deployment" | "deploy" | "daemonset" | "svc" | "pod" => "service",
            "cronjob" => "job",
            name => name,
        };
        kinds.iter().find(|(kind, _)| kind == name)
    });
    if named.is_some() {
        names.remove(0);
    }
    let (kind, root) = named.or(kinds.first()).ok_or_else(|| Failure::new("the schema has no kinds"))?;
    let mut path = kind.clone();
    let mut found = *root;
    let spec = &root["properties"]["spec"];
    let has_field =
        |value, name: &&str| schema.fields(value).is_some_and(|fields| fields.contains_key(*name));
    if spec.is_object() && names.first().is_none_or(|name| !has_field(*root, name)) {
        path.push_str(".spec");
        found = spec;
    }
    for name in names {
        let fields = schema.fields(found);
        let Some(next) = fields.and_then(|fields| fields.get(name)) else {
            return Err(unknown(schema, &path, name, fields));
        };
        path = format!("{path}.{name}");
        found = next;
    }
    Ok(page(schema, &path, found))
}

/// The error for a field that does not exist. Suggests the same field elsewhere, or a similar one.
fn unknown(schema: &Schema<'_>, path: &str, name: &str, fields: Option<&Map<String, Json>>) -> Failure {
    let failure = Failure::new(format!("{path} has no field {name}"));
    let names: Vec<&str> = fields.into_iter().flat_map(Map::keys).map(String::as_str).collect();
    if let Some(near) = nearest(name, names.iter().copied()) {
        return failure.help(format!("did you mean {path}.{near}?"));
    }
    let kinds = schema.kinds();
    let elsewhere =
        (0..=4).find_map(|depth| kinds.iter().find_map(|(kind, root)| find(schema, root, name, kind, depth)));
    match elsewhere {
        Some(place) => failure.help(format!("did you mean {place}?")),
        None if names.is_empty() => failure,
        None => failure.help(format!("its fields: {}", names.join(", "))),
    }
}

/// Searches a field by its name, at most `depth` levels deep.
fn find(schema: &Schema<'_>, value: &Json, name: &str, path: &str, depth: u8) -> Option<String> {
    let fields = schema.fields(value)?;
    if fields.contains_key(name) {
        return Some(format!("{path}.{name}"));
    }
    let depth = depth.checked_sub(1)?;
    fields.iter().find_map(|(field, value)| find(schema, value, name, &format!("{path}.{field}"), depth))
}

fn page(schema: &Schema<'_>, path: &str, found: &Json) -> String {
    let about = |value: &Json| {
        let own = value["description"].as_str();
        own.or_else(|| schema.resolve(value)["description"].as_str()).unwrap_or_default().to_owned()
    };
    // Writing to a string cannot fail.
    let mut text = format!("{path}  <{}>\n", schema.type_of(found));
    let _ = writeln!(text, "  {}", about(found));
    let default = &found["default"];
    if default.is_string() || default.is_number() || default.is_boolean() {
        let _ = writeln!(
            text,
            "  Default: {}",
            default.as_str().map_or_else(|| default.to_string(), str::to_owned)
        );
    }
    let required = schema.resolve(found)["required"].as_array().cloned().unwrap_or_default();
    for (name, value) in schema.fields(found).into_iter().flatten() {
        let mark = if required.iter().any(|required| required == name) { ", required" } else { "" };
        let _ = write!(text, "\n{name}  <{}{mark}>\n  {}\n", schema.type_of(value), about(value));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(field: &str) -> String {
        let schema = manifest::schema();
        let page = explain(&Schema(&schema), field);
        page.unwrap_or_else(|failure| anstream::adapter::strip_str(&failure.render()).to_string())
    }

    #[test]
    fn describes_a_field_with_the_fields_in_it() {
        let check = |field, start: &str, contains: &str| {
            let text = told(field);
            assert!(text.starts_with(start) && text.contains(contains), "{field}: {text}");
        };
        check("", "service.spec  <object>\n  The desired state", "\nimage  <string, required>\n");
        check("replicas", "service.spec.replicas  <integer>\n  How many", "");
        check("deployment.spec.replicas", "service.spec.replicas  <integer>", "");
        check("health.readiness.http", "service.spec.health.readiness.http  <object>", "\npath  <string>\n");
        check("ports", "service.spec.ports  <list of object>", "\npublish  <integer>\n");
        check("metadata.name", "service.metadata.name  <string>", "");
        check("jobs", "job.spec  <object>\n  What the job runs", "\nschedule  <string>\n");
        check("cronjob.spec.overlap", "job.spec.overlap  <forbid | allow>", "Default: forbid");
        check("preDeploy", "service.spec.preDeploy  <list of object>", "\ncommand  <list of string");
        check("config.data", "config.data  <", "");
    }

    #[test]
    fn suggests_a_field_for_an_unknown_one() {
        assert!(told("replica").contains("help: did you mean service.spec.replicas?"), "{}", told("replica"));
        assert!(
            told("maxSurge").contains("did you mean service.spec.update.maxSurge?"),
            "{}",
            told("maxSurge")
        );
        assert!(told("schedule").contains("did you mean job.spec.schedule?"), "{}", told("schedule"));
        assert!(told("image.x").contains("service.spec.image has no field x"), "{}", told("image.x"));
    }
}
