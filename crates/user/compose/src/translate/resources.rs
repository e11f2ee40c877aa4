//! The limits and reservations of a container. As under Docker, there are none by default, and a limit reserves nothing.

use serde_json::{Value as Json, json};

use super::draft::Draft;
use super::field::Field;
use super::quantities;

pub(super) fn translate<'a>(service: Field<'a>, container: &mut Draft<'a>) {
    // 0 and -1 mean that there is no limit.
    let amount = |paths: [&str; 2], read: fn(Field<'a>) -> Option<u64>| {
        paths
            .into_iter()
            .filter_map(|path| service.get(path))
            .find_map(|field| Some((field, read(field).filter(|n| *n > 0)?)))
    };
    let memory = amount(["deploy.resources.limits.memory", "mem_limit"], Field::bytes);
    let reserved_memory = amount(["deploy.resources.reservations.memory", "mem_reservation"], Field::bytes);
    let cpu = amount(["deploy.resources.limits.cpus", "cpus"], milli_cpu).or_else(|| quota(service));
    let reserved_cpu =
        service.get("deploy.resources.reservations.cpus").and_then(|field| Some((field, milli_cpu(field)?)));
    let pids = amount(["deploy.resources.limits.pids", "pids_limit"], positive);
    for (path, limit) in [("resources.memory", memory), ("resources.pids", pids)] {
        match limit {
            Some((field, limit)) => container.set(path, limit, field),
            None => container.set(path, "unlimited", service),
        }
    }
    if let Some((field, cpu)) = cpu {
        container.set("resources.cpu", format!("{cpu}m"), field);
    }
    let nothing = |(field, _)| (field, 0);
    if let Some((field, bytes)) = reserved_memory.or(memory.map(nothing)) {
        container.set("resources.reserve.memory", bytes, field);
    }
    if let Some((field, cpu)) = reserved_cpu.or(cpu.map(nothing)) {
        container.set(
            "resources.reserve.cpu",
            if cpu == 0 { Json::from(0) } else { format!("{cpu}m").into() },
            field,
        );
    }
    if let Some(field) = service.get("shm_size")
        && let Some(bytes) = field.bytes().filter(|bytes| *bytes > 0)
    {
        container.set("shmSize", bytes, field);
    }
    for limit in service.map("ulimits") {
        let value = match limit.node.is_map() {
            true => json!({ "soft": limit.get("soft").map(ulimit), "hard": limit.get("hard").map(ulimit) }),
            false => ulimit(limit),
        };
        container.insert("ulimits", limit.key, value, limit);
    }
}

fn milli_cpu(field: Field<'_>) -> Option<u64> {
    field.parsed("a number of cores such as `0.5`", quantities::milli_cpu)
}

fn positive(field: Field<'_>) -> Option<u64> {
    u64::try_from(field.integer()?).ok().filter(|number| *number > 0)
}

/// Returns the thousandths of a core that `cpu_quota` allows.
fn quota(service: Field<'_>) -> Option<(Field<'_>, u64)> {
    const DEFAULT_PERIOD_US: u64 = 100_000;
    let field = service.get("cpu_quota")?;
    let period = service.get("cpu_period").and_then(positive).unwrap_or(DEFAULT_PERIOD_US);
    Some((field, positive(field)?.saturating_mul(1_000) / period))
}

fn ulimit(field: Field<'_>) -> Json {
    match field.integer() {
        Some(-1) | None => "unlimited".into(),
        Some(number) => number.into(),
    }
}
