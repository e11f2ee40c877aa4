//! The output of `wharf describe namespace`: its settings, its use beside each limit, and its network policy.

use client::{
    display::{self, text_or_dash},
    namespaces::NamespaceView,
    policy, views,
};

use super::Page;
use crate::output::clock::Clock;

pub fn namespace(found: &NamespaceView, clock: &Clock) -> String {
    let (mut page, view) = (Page::default(), views::namespace(found));
    page.title(&format!("namespace {}", found.name));
    if found.declared.is_some() {
        page.indented(&manifest::yaml(&view.manifest));
    }
    if let Some(preview) = &view.status.preview {
        page.line(format_args!("  is a preview, with the settings of namespace {}:", preview.of));
        page.indented(&manifest::yaml(&preview.spec));
    }
    status(&mut page, found, clock);
    uses(&mut page, found);
    let callers = match found.settings().and_then(|settings| settings.allow_from.as_deref()) {
        None => vec!["everybody may connect".to_owned()],
        Some(rules) => policy::numbered(rules).chain(["all others are refused".to_owned()]).collect(),
    };
    page.list("Callers of services without allowFrom", callers);
    page.fact("applies to", text_or_dash(&display::users(&found.without_rules)));
    page.0
}

fn status(page: &mut Page, found: &NamespaceView, clock: &Clock) {
    page.heading("Status");
    page.fact("services", found.services);
    if let Some(declared) = &found.declared {
        page.fact("created", format_args!("{} ago", clock.age(declared.created_at)));
        page.fact("changed", format_args!("{} ago", clock.age(declared.changed_at)));
        if let Some(previews) = &declared.allowance.previews {
            page.fact("previews", format_args!("{} of {}", found.previews, previews.max));
        }
    }
    let restricted = match found.restricted_by.as_deref() {
        None => "no",
        Some("grants") => "yes, it has grants",
        Some("ci") => "yes, the role ci can or could act in it; it has no grants",
        Some(_) => "yes",
    };
    page.fact("restricted", restricted);
    match found.expires_at {
        _ if found.is_clearing => page.fact("deletion", "in progress"),
        Some(at) => {
            page.fact("deletion", format_args!("in {}, unless it is deployed again", clock.until(at)))
        }
        None => {}
    }
}

fn uses(page: &mut Page, found: &NamespaceView) {
    if found.uses.is_empty() {
        return;
    }
    page.heading("Use and limits");
    for (quantity, of) in &found.uses {
        let mut text = quantity.show(of.used);
        match of.limit {
            Some(limit) if of.used > limit => {
                text += &format!(" of {}, above the limit", quantity.show(limit))
            }
            Some(limit) => text += &format!(" of {}", quantity.show(limit)),
            None => text += ", no limit",
        }
        if !of.unlimited.is_empty() {
            text += &format!("; not counted, because unlimited: {}", of.unlimited.join(", "));
        }
        page.line(format_args!("  {:<15} {text}", quantity.as_str()));
    }
}
