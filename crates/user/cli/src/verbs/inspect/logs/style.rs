//! The format of log lines: with the name of the replica, unless only one replica is selected.

use client::views;
use model::{Name, ReplicaId, Timestamp};
use owo_colors::{AnsiColors, OwoColorize};
use proto::v1;

use crate::{
    args::{self, Output},
    output::{
        clock::{self, Clock},
        shows_colours,
    },
};

const COLOURS: [AnsiColors; 6] = [
    AnsiColors::Cyan,
    AnsiColors::Green,
    AnsiColors::Yellow,
    AnsiColors::Magenta,
    AnsiColors::Blue,
    AnsiColors::BrightRed,
];

pub(super) struct Style {
    /// Services in this namespace are shown without it.
    namespace: Name,
    /// The service of lines that do not contain one.
    service: String,
    /// The namespace of lines that do not contain one.
    service_namespace: Name,
    output: Output,
    /// Whether a single replica is selected. Its lines have no prefix, so that programs can parse them.
    one_replica: bool,
    container_named: bool,
    docker_names: Option<compose::ContainerNames>,
    /// Whether the lines are those of an access log, which have the name of a node instead of a container.
    is_access_log: bool,
    /// Present if times are shown.
    clock: Option<Clock>,
    colours: bool,
}

impl Style {
    pub(super) fn new(args: &args::Logs, namespace: &Name) -> Style {
        let only = match &args.targets[..] {
            [only] => Some(only),
            _ => None,
        };
        Style {
            namespace: namespace.clone(),
            service: only.map(|only| only.service.to_string()).unwrap_or_default(),
            service_namespace: only
                .and_then(|only| only.namespace.clone())
                .unwrap_or_else(|| namespace.clone()),
            output: args.format.output.clone(),
            one_replica: args.style.no_log_prefix
                || args.replica.is_some()
                || only.is_some_and(|only| only.slot.is_some()),
            container_named: args.style.no_log_prefix || args.container.is_some(),
            docker_names: args.docker_names.clone().filter(|_| !args.style.no_log_prefix),
            is_access_log: args.access,
            clock: args.timestamps.then(|| Clock::at(clock::now())),
            colours: shows_colours() && !args.style.no_color,
        }
    }

    /// Formats a line. The text of the container remains unchanged, including colours.
    pub(super) fn render(&self, line: &v1::LogLine) -> Vec<u8> {
        if let Some(item) = self.output.is_data().then(|| self.data(line)).flatten() {
            return item.into_bytes();
        }
        let is_main = line.container == "main" || self.container_named;
        let origin = match (self.one_replica, is_main) {
            _ if self.is_access_log => Some(line.container.clone()),
            _ if self.docker_names.is_some() => self.docker_prefix(line),
            (true, true) => None,
            (true, false) => Some(line.container.clone()),
            (false, true) => Some(self.replica(line)),
            (false, false) => Some(format!("{}/{}", self.replica(line), line.container)),
        };
        let mut out = Vec::with_capacity(line.text.len() + 64);
        if let Some(origin) = origin {
            let prefix = format!("{origin} |");
            let service =
                line.service.iter().flat_map(|key| key.name.bytes()).map(usize::from).sum::<usize>();
            let colour = COLOURS[(line.slot as usize + service) % COLOURS.len()];
            let prefix = if self.colours { prefix.color(colour).to_string() } else { prefix };
            out.extend_from_slice(prefix.as_bytes());
            out.push(b' ');
        }
        if let Some(clock) = &self.clock {
            out.extend_from_slice(clock.exact_time(Timestamp(line.unix_ns / 1_000_000)).as_bytes());
            out.push(b' ');
        }
        out.extend_from_slice(&line.text);
        out.push(b'\n');
        out
    }

    fn data(&self, line: &v1::LogLine) -> Option<String> {
        let namespace = self.service_namespace.as_str();
        match self.is_access_log {
            true => self.output.stream_item(&views::access_line(line, &self.service, namespace)),
            false => self.output.stream_item(&views::log_line(line, &self.service, namespace)),
        }
    }

    /// Returns the name of the container under Docker, which puts two spaces before the bar.
    fn docker_prefix(&self, line: &v1::LogLine) -> Option<String> {
        let names = self.docker_names.as_ref()?;
        let sidecar = line.container.parse().ok().filter(|_| line.container != "main");
        let service = line.service.as_ref().map_or(&self.service, |key| &key.name);
        Some(format!("{} ", names.short(&sidecar.or(service.parse().ok())?, line.slot)))
    }

    /// Returns the name of the replica: `web.2`, or `shop/web.2` in another namespace.
    fn replica(&self, line: &v1::LogLine) -> String {
        let service = match &line.service {
            None => self.service.clone(),
            Some(key) if key.namespace == self.namespace.as_str() => key.name.clone(),
            Some(key) => format!("{}/{}", key.namespace, key.name),
        };
        match line.slot {
            // Logs of earlier agent versions do not contain the slot.
            0 => format!("{service}.{}", ReplicaId(line.replica)),
            slot => format!("{service}.{slot}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(container: &str) -> v1::LogLine {
        v1::LogLine { slot: 2, container: container.to_owned(), text: "hi".into(), ..v1::LogLine::default() }
    }

    fn shown(one_replica: bool, line: &v1::LogLine) -> String {
        let style = Style {
            namespace: "default".parse().expect("a name"),
            service: "web".to_owned(),
            service_namespace: "default".parse().expect("a name"),
            output: Output::Table,
            one_replica,
            container_named: false,
            docker_names: None,
            is_access_log: false,
            clock: Some(Clock::utc(Timestamp(0))),
            colours: false,
        };
        String::from_utf8_lossy(&style.render(line)).into_owned()
    }

    #[test]
    fn prefixes_lines_with_the_replica_unless_one_is_selected() {
        assert_eq!(shown(false, &line("main")), "web.2 | 1970-01-01T00:00:00.000+00:00 hi\n");
        assert_eq!(shown(false, &line("proxy")), "web.2/proxy | 1970-01-01T00:00:00.000+00:00 hi\n");
        assert_eq!(shown(true, &line("main")), "1970-01-01T00:00:00.000+00:00 hi\n");
        assert_eq!(shown(true, &line("proxy")), "proxy | 1970-01-01T00:00:00.000+00:00 hi\n");
    }

    #[test]
    fn prefixes_lines_with_their_own_service_if_there_are_several() {
        let of = |namespace: &str| v1::LogLine {
            service: Some(v1::ServiceKey { namespace: namespace.to_owned(), name: "api".to_owned() }),
            ..line("main")
        };
        assert!(shown(false, &of("default")).starts_with("api.2 | "));
        assert!(shown(false, &of("shop")).starts_with("shop/api.2 | "));
    }
}
