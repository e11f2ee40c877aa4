//! Traefik's rules as rules of routes, which have one host and the notation of version 3.

use model::{
    HostName,
    route_rule::{Call, Pattern, Rule, RuleError, Text},
};

/// The meaning of a rule at one host.
pub(super) struct Specialized {
    pub(super) rule: Rule,
    /// The error of a matcher without a translation. `rule` then covers all requests that the router may match.
    pub(super) doubt: Option<RuleError>,
}

pub(super) fn for_host(text: &str, host: &str) -> Result<Specialized, RuleError> {
    let mut doubt = None;
    let rule = Rule::parse_with(text, &mut |call| {
        Ok(meaning(call, host).unwrap_or_else(|error| {
            doubt = Some(error);
            constant(!call.is_negated)
        }))
    })?;
    Ok(Specialized { rule, doubt })
}

/// Returns the hosts that a rule names.
pub(super) fn hosts(text: &str) -> Vec<HostName> {
    let mut named = Vec::new();
    let parsed = Rule::parse_with(text, &mut |call| {
        if ["host", "hostheader"].contains(&call.name) && !call.is_negated {
            named.extend(
                call.arguments.iter().filter(|name| !name.contains('*')).flat_map(|name| HostName::new(name)),
            );
        }
        Ok(Rule::ALWAYS)
    });
    parsed.map_or(Vec::new(), |_| named)
}

/// Whether a rule has hosts, and otherwise only paths and addresses.
pub(super) fn is_plain(text: &str) -> bool {
    let only_plain = Rule::parse_with(text, &mut |call| match call.name {
        "host" | "hostheader" | "path" | "pathprefix" | "clientip" if !call.is_negated => Ok(Rule::ALWAYS),
        _ => Err(RuleError::Syntax),
    });
    only_plain.is_ok() && !text.contains(['{', '*']) && !hosts(text).is_empty()
}

/// Returns the `path` of the route for one alternative of a rule.
pub(super) fn path_of(rule: &Rule) -> &str {
    let is_segment = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.chars().all(|c| c.is_ascii_alphanumeric() || "-._~@:,=+".contains(c))
    };
    let paths = rule.conditions().iter().filter_map(|condition| match condition {
        Rule::Path(Text::Exact(path) | Text::Prefix(path)) => Some(path.trim_end_matches('/')),
        _ => None,
    });
    paths
        .filter(|path| !path.is_empty() && path.split('/').skip(1).all(is_segment))
        .max_by_key(|path| path.len())
        .unwrap_or("/")
}

/// Converts a rule of version 1, such as `Host:a.example,b.example;PathPrefix:/api`.
pub(super) fn of_first_version(text: &str) -> String {
    let call = |part: &str| {
        let (name, arguments) = part.split_once(':').unwrap_or((part, ""));
        format!(
            "{}(`{}`)",
            name.trim().trim_end_matches("Strip"),
            Vec::from_iter(super::split_list(arguments)).join("`, `")
        )
    };
    Vec::from_iter(text.split(';').filter(|part| !part.trim().is_empty()).map(call)).join(" && ")
}

fn constant(holds: bool) -> Rule {
    if holds { Rule::ALWAYS } else { Rule::NEVER }
}

/// Version 2 allows several arguments, and templates such as `/users/{id:[0-9]+}`.
fn meaning(Call { name, arguments, .. }: Call<'_>, host: &str) -> Result<Rule, RuleError> {
    let is_host = |pattern: &str| Ok(constant(pattern.parse::<Pattern>()?.0.is_match(host)));
    let single = |argument: &&str| match (
        name,
        template(argument, if name == "hostregexp" { "[^.]+" } else { "[^/]+" }),
    ) {
        ("host" | "hostheader", _) => {
            Ok(constant(*argument == "*" || HostName::new(argument).is_ok_and(|name| name.matches(host))))
        }
        ("hostregexp", Some(pattern)) => is_host(&format!("(?i)^{pattern}$")),
        ("hostregexp", None) => is_host(argument),
        ("path", Some(pattern)) => Rule::matcher("pathregexp", &[&format!("^{pattern}$")]),
        ("pathprefix", Some(pattern)) => Rule::matcher("pathregexp", &[&format!("^{pattern}")]),
        ("pathprefix", None) if *argument == "/" => Ok(Rule::ALWAYS),
        ("query", Some(_)) => Err(RuleError::Matcher(name.to_owned())),
        ("query", None) => Rule::matcher(name, &Vec::from_iter(argument.splitn(2, '='))),
        _ => Rule::matcher(name, &[argument]),
    };
    let each = || arguments.iter().map(single).collect::<Result<Vec<_>, _>>();
    match name {
        "query" if arguments[0].contains('=') => Ok(Rule::all(&each()?)),
        "header" | "headers" | "headerregexp" | "headersregexp" | "query" | "queryregexp" => {
            Rule::matcher(&name.replace("headers", "header"), arguments)
        }
        _ => Ok(Rule::any(&each()?)),
    }
}

/// Returns the regular expression of a text with `{name}` or `{name:pattern}`. `None` for other texts.
fn template(text: &str, default: &str) -> Option<String> {
    let (before, rest) = text
        .split_once('{')
        .filter(|(_, rest)| !rest.trim_start_matches(char::is_numeric).starts_with([',', '}']))?;
    let mut depth = 1;
    let (variable, after) = rest.split_once(|c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        depth == 0
    })?;
    let pattern = variable.split_once(':').map_or(default, |(_, pattern)| pattern);
    let after = template(after, default).unwrap_or_else(|| regex_lite::escape(after));
    Some(format!("{}(?:{pattern}){after}", regex_lite::escape(before)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specializes_the_rules_of_all_versions_for_a_host() {
        for (text, expected) in [
            ("(Host(`A.test`) || Host(`b`, \"c\")) && PathPrefix(`/x`) || Host(`b`)", "PathPrefix(`/x`)"),
            ("HostRegexp(`{any:.+}.test`) && Path(`/u/{id:[0-9]{2}}`)", "PathRegexp(`^/u/(?:[0-9]{2})$`)"),
            (
                "Query(`a=1`, `b=2`) && Headers(`K`, `v`)",
                "Query(`a`, `1`) && Query(`b`, `2`) && Header(`k`, `v`)",
            ),
            (&of_first_version("Host:a.test, b;PathPrefixStrip:/x"), "PathPrefix(`/x`)"),
        ] {
            assert_eq!(for_host(text, "a.test").unwrap().rule.to_string(), expected);
        }
    }

    #[test]
    fn an_unknown_matcher_widens_a_rule_whether_it_is_negated_or_not() {
        for text in ["Path(`/x`) && Country(`fr`)", "Path(`/x`) && !Country(`fr`)"] {
            let found = for_host(text, "a.test").unwrap();
            assert!(found.doubt.is_some() && found.rule.to_string() == "Path(`/x`)", "{text}");
        }
    }
}
