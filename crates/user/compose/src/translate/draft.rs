//! A part of a manifest under construction, in which each value remembers the value of the Compose file that caused it.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json};

use super::field::Field;
use crate::Node;

/// The keys and indexes that lead to a value.
pub(super) type Steps = Vec<String>;

#[derive(Clone)]
pub(super) struct Draft<'a> {
    json: Json,
    /// A value without an entry has the origin of its closest parent.
    origins: BTreeMap<Steps, &'a Node>,
}

/// Splits a path such as `resources.memory`.
fn steps(path: &str) -> Steps {
    path.split('.').map(str::to_owned).collect()
}

impl<'a> Draft<'a> {
    /// More than any list of a manifest can have. The parser reports that, so further items need no work.
    pub(super) const TOO_MANY_ITEMS: usize = 1_024;

    pub(super) fn new(origin: Field<'a>) -> Draft<'a> {
        Draft::of(Json::Object(Map::new()), origin)
    }

    pub(super) fn of(json: Json, origin: Field<'a>) -> Draft<'a> {
        Draft { json, origins: BTreeMap::from([(Steps::new(), origin.node)]) }
    }

    pub(super) fn get(&self, path: &str) -> &Json {
        path.split('.').fold(&self.json, |json, key| {
            key.parse::<usize>().ok().and_then(|index| json.get(index)).unwrap_or(&json[key])
        })
    }

    /// Returns the items of the list at a path, or none if it is absent.
    pub(super) fn list(&self, path: &str) -> &[Json] {
        self.get(path).as_array().map_or(&[], Vec::as_slice)
    }

    /// Iterates over the items of a list in all containers of a spec, with their places.
    pub(super) fn items_of_containers(&self, key: &str) -> impl Iterator<Item = (Steps, &Json)> {
        let others = ["sidecars", "initContainers"].into_iter().flat_map(move |list| {
            let containers = self.list(list).iter().enumerate();
            containers.map(move |(index, json)| (vec![list.to_owned(), index.to_string()], json))
        });
        [(Steps::new(), &self.json)].into_iter().chain(others).flat_map(move |(at, container)| {
            let items = container[key].as_array().into_iter().flatten().enumerate();
            items.map(move |(index, item)| ([&at[..], &[key.to_owned(), index.to_string()]].concat(), item))
        })
    }

    pub(super) fn set(&mut self, path: &str, value: impl Into<Json>, origin: Field<'a>) {
        self.put(steps(path), Draft::of(value.into(), origin));
    }

    /// Sets an entry of the map at a path. The key may contain dots.
    pub(super) fn insert(&mut self, path: &str, key: &str, value: impl Into<Json>, origin: Field<'a>) {
        self.put([steps(path), vec![key.to_owned()]].concat(), Draft::of(value.into(), origin));
    }

    /// Appends an item to the list at a path, unless it has an equal one.
    pub(super) fn add(&mut self, path: &str, value: impl Into<Json>, origin: Field<'a>) {
        let (value, items) = (value.into(), self.list(path));
        if items.len() < Draft::TOO_MANY_ITEMS && !items.contains(&value) {
            self.push(path, Draft::of(value, origin));
        }
    }

    pub(super) fn push(&mut self, path: &str, item: Draft<'a>) {
        let mut at = steps(path);
        let list = self.slot(&at);
        if !list.is_array() {
            *list = Json::Array(Vec::new());
        }
        let Json::Array(items) = list else { return };
        at.push(items.len().to_string());
        items.push(Json::Null);
        self.put(at, item);
    }

    /// Replaces a value. Maps on the way are created.
    pub(super) fn put(&mut self, at: Steps, part: Draft<'a>) {
        *self.slot(&at) = part.json;
        let inside = self.origins.range(at.clone()..).take_while(|(steps, _)| steps.starts_with(&at));
        for replaced in inside.map(|(steps, _)| steps.clone()).collect::<Vec<_>>() {
            self.origins.remove(&replaced);
        }
        let placed = |(steps, origin)| ([at.clone(), steps].concat(), origin);
        self.origins.extend(part.origins.into_iter().map(placed));
    }

    /// Removes an entry of a map.
    pub(super) fn remove(&mut self, at: &[String]) {
        if let Some((key, parent)) = at.split_last()
            && let Json::Object(entries) = self.slot(parent)
        {
            entries.shift_remove(key);
        }
    }

    fn slot(&mut self, at: &[String]) -> &mut Json {
        at.iter().fold(&mut self.json, |json, step| {
            let index = step.parse::<usize>().ok().filter(|index| json.get(index).is_some());
            match index {
                Some(index) => &mut json[index],
                None => {
                    if !json.is_object() {
                        *json = Json::Object(Map::new());
                    }
                    &mut json[step]
                }
            }
        })
    }

    /// Writes the draft as YAML with one value in each line. Also returns the origin of each line.
    pub(super) fn write(&self) -> (String, Vec<&'a Node>) {
        let mut lines = Vec::new();
        if let Some(origin) = self.origins.get(&Steps::new()) {
            self.write_value(&self.json, "", &mut Steps::new(), origin, &mut lines);
        }
        let (texts, origins): (Vec<String>, _) = lines.into_iter().unzip();
        (texts.join("\n").trim_end_matches(',').to_owned(), origins)
    }

    fn write_value(
        &self,
        json: &Json,
        prefix: &str,
        at: &mut Steps,
        inherited: &'a Node,
        lines: &mut Vec<(String, &'a Node)>,
    ) {
        let origin = self.origins.get(at).copied().unwrap_or(inherited);
        let (open, close, children): (_, _, Vec<(String, String, &Json)>) = match json {
            Json::Object(entries) => {
                let keyed =
                    entries.iter().map(|(key, value)| (key.clone(), format!("{}: ", quoted(key)), value));
                ("{", "}", keyed.collect())
            }
            Json::Array(items) => (
                "[",
                "]",
                items.iter().enumerate().map(|(i, item)| (i.to_string(), String::new(), item)).collect(),
            ),
            Json::String(text) => return lines.push((format!(" {prefix}{},", quoted(text)), origin)),
            other => return lines.push((format!(" {prefix}{other},"), origin)),
        };
        lines.push((format!(" {prefix}{open}"), origin));
        for (step, prefix, child) in children {
            at.push(step);
            self.write_value(child, &prefix, at, origin, lines);
            at.pop();
        }
        lines.push((format!(" {close},"), origin));
    }
}

/// Formats a text as a scalar of one line.
fn quoted(text: &str) -> String {
    manifest::yaml(&text.into()).trim_end_matches('\n').to_owned()
}
