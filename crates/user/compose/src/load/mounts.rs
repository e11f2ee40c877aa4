//! The short forms of what a service mounts: volumes, devices, secrets and configs.

use std::path::Path;

use super::{context::Context, paths};
use crate::Node;

/// Expands `[SOURCE:]TARGET[:OPTIONS]`, and makes the paths of both forms absolute.
pub(super) fn volume(mount: &mut Node, directory: &Path, context: &mut Context<'_>) {
    if let Some(text) = mount.text() {
        let Some(long) = short_volume(text, mount, context) else { return };
        mount.value = long.value;
    }
    let is_bind = mount.text_at("type") == Some("bind");
    let mut needed = ["type", "target"].into_iter().chain(is_bind.then_some("source"));
    if let Some(key) = needed.find(|key| mount.text_at(key).is_none_or(str::is_empty)) {
        let help = "write it like `data:/data`, or like `{ type: bind, source: ./data, target: /data }`";
        return context.error(&mount.at, format!("this mount has no `{key}`"), help);
    }
    if let Some(target) = mount.get_mut("target").filter(|it| it.text().is_some_and(|it| it.starts_with('/')))
    {
        paths::resolve(target, directory, context);
    }
    if is_bind {
        let source = mount.text_at("source").unwrap_or_default();
        if !source.starts_with(['/', '~']) && !paths::is_windows(source) {
            mount.set_default("x-relative", "true");
        }
        paths::resolve_at(mount, "source", directory, context);
        if let Some(bind) = mount.get_mut("bind") {
            bind.set_default("create_host_path", "true");
        }
    }
    if let Some(tmpfs) = mount.get_mut("tmpfs") {
        octal_mode(tmpfs, context);
    }
}

fn short_volume(text: &str, mount: &Node, context: &mut Context<'_>) -> Option<Node> {
    let mut parts: Vec<&str> = text.split(':').collect();
    if paths::is_windows(text) && parts[0].len() == 1 && parts.get(2).is_some_and(|it| it.starts_with('/')) {
        let source = &text[..parts[1].len() + 2];
        parts.splice(..2, [source]);
    }
    let (source, target, options) = match *parts.as_slice() {
        _ if parts.contains(&"") => {
            let help = "write it like `SOURCE:TARGET` or `SOURCE:TARGET:ro`; is a variable in it not set?";
            context.error(&mount.at, "a part of this mount is empty", help);
            return None;
        }
        [target] => (None, target, None),
        [source, target] => (Some(source), target, None),
        [source, target, options] => (Some(source), target, Some(options)),
        _ => {
            let help = "write a path with a colon like `{ type: bind, source: PATH, target: /data }`";
            context.error(&mount.at, "this mount has more than two colons", help);
            return None;
        }
    };
    let is_bind =
        source.is_some_and(|source| source.starts_with(['.', '/', '~']) || paths::is_windows(source));
    let mut long = mount.map([("type", mount.literal(if is_bind { "bind" } else { "volume" }))]);
    if let Some(source) = source {
        long.set("source", mount.part(source));
    }
    long.set("target", mount.part(target));
    let mut bind = mount.map([]);
    for option in options.into_iter().flat_map(|options| options.split(',')) {
        match option {
            "ro" => long.set("read_only", mount.literal("true")),
            "rw" => drop(long.remove("read_only")),
            "nocopy" => long.set("volume", mount.map([("nocopy", mount.literal("true"))])),
            "cached" | "delegated" | "consistent" => long.set("consistency", mount.literal(option)),
            "z" | "Z" => bind.set("selinux", mount.literal(option)),
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                bind.set("propagation", mount.literal(option));
            }
            _ => {
                let help = "the usual options are `ro`, `rw`, `z`, `Z` and `nocopy`";
                context.warn(
                    &mount.at,
                    "an option of this mount is unknown, and is ignored as under Compose",
                    help,
                );
            }
        }
    }
    if is_bind || bind.entries().next().is_some() {
        long.set("bind", bind);
    }
    Some(long)
}

/// Expands `SOURCE[:TARGET[:PERMISSIONS]]`.
pub(super) fn device(device: &mut Node, context: &mut Context<'_>) {
    if let Some(text) = device.text() {
        if text.split(':').count() > 3 {
            let help = "write a path with a colon like `{ source: PATH, target: /dev/name }`";
            return context.error(&device.at, "this device has more than two colons", help);
        }
        let parts = ["source", "target", "permissions"].into_iter().zip(text.split(':'));
        device.value = device
            .map(parts.filter(|(_, part)| !part.is_empty()).map(|(key, part)| (key, device.part(part))))
            .value;
    }
    let Some(source) = device.text_at("source").map(str::to_owned) else {
        return context.error(&device.at, "this device has no `source`", "write it like `/dev/dri:/dev/dri`");
    };
    device.set_default("target", &source);
    device.set_default("permissions", "rwm");
}

/// Expands the name of a secret or config to a map. A relative target is below `folder`, if there is one.
pub(super) fn file(file: &mut Node, folder: Option<&str>, context: &mut Context<'_>) {
    if file.text().is_some() {
        file.value = file.map([("source", file.clone())]).value;
    }
    let Some(source) = file.text_at("source") else {
        return context.expected(file, "this item", "a name, or a map with `source`");
    };
    let target = file.text_at("target").filter(|target| !target.is_empty()).unwrap_or(source);
    if let Some(folder) = folder {
        let target = paths::clean(&Path::new(folder).join(target)).to_string_lossy().into_owned();
        file.set("target", file.get("target").unwrap_or(file).literal(target));
    }
    octal_mode(file, context);
}

/// Writes the `mode` of a map in octal digits. An integer of YAML is a number already, and a text has octal digits.
fn octal_mode(map: &mut Node, context: &mut Context<'_>) {
    let Some(mode) = map.get_mut("mode").filter(|mode| !mode.is_null()) else { return };
    let radix = if mode.is_integer { 10 } else { 8 };
    match mode.text().and_then(|text| u32::from_str_radix(text.trim_start_matches("0o"), radix).ok()) {
        Some(bits) => mode.set_text(format!("0{bits:o}")),
        None => context.expected(mode, "`mode`", "an octal number such as `0440`"),
    }
}
