//! Leads routes to the port that their image exposes, as Traefik does.

use model::{ImagePort, ImageRef, Name, NodeFacts, Port, Route, Service, ServiceSpec, probe::ProbePort};

use crate::{Codec, Manager};

impl<C: Codec> Manager<C> {
    /// Changes the ports of the routes that ask for it. Returns the image if its facts are needed first.
    pub(crate) fn follow_image_port(
        &self,
        spec: &mut ServiceSpec,
        existing: Option<&Service>,
        facts: &NodeFacts,
    ) -> Option<ImageRef> {
        let ServiceSpec { routes, template, .. } = spec;
        let declared = template.ports.clone();
        let mut placeholders = Vec::new();
        for route in routes.iter_mut().filter(|route| route.image_port != ImagePort::Never) {
            let Some(image) = template.main.image.digest.as_ref().and_then(|digest| facts.images.get(digest))
            else {
                return Some(template.main.image.clone());
            };
            let Some(stated) = route.port_in(&declared, &declared) else { continue };
            let exposed = image.as_ref().and_then(|image| image.port);
            let Some(port) = exposed.or_else(|| port_of_earlier_image(existing?)) else { continue };
            if port == stated || route.image_port == ImagePort::IfLower && port > stated {
                continue;
            }
            if existing.is_some_and(|service| self.works_at(service, route, stated)) {
                route.image_port = ImagePort::Never;
                continue;
            }
            route.port = Some(ProbePort::Number(port));
            placeholders.extend((route.image_port == ImagePort::Always).then_some(stated));
            if route.port_in(&template.ports, &template.ports).is_none() {
                let name = Name::new(&format!("image-{port}")).expect("it is a name");
                template.ports.push(Port::new(name, port));
            }
        }
        placeholders
            .retain(|number| routes.iter().all(|route| route.port_in(&declared, &declared) != Some(*number)));
        template.ports.retain(|port| port.publish.is_some() || !placeholders.contains(&port.port));
        None
    }

    /// Whether the route was deployed with this port regardless of the image, and no replica has that port closed.
    fn works_at(&self, service: &Service, route: &Route, port: u16) -> bool {
        let (state, ServiceSpec { routes, template, .. }) = (self.proposed_state(), &*service.spec);
        let is_same = |earlier: &Route| {
            earlier.name() == route.name()
                && earlier.image_port == ImagePort::Never
                && earlier.port_in(&template.ports, &template.ports) == Some(port)
        };
        let has_worked =
            state.revisions(&service.key).any(|revision| revision.status == model::RevisionStatus::Stable);
        has_worked
            && routes.iter().any(is_same)
            && state
                .replicas_of(&service.key)
                .all(|replica| self.observed.closed_port(state, replica, routes) != Some(port))
    }
}

/// The fallback for an image that is not built yet, or whose ports no agent reports.
fn port_of_earlier_image(service: &Service) -> Option<u16> {
    let found =
        service.spec.template.ports.iter().find(|port| port.name.as_str() == format!("image-{}", port.port));
    found.map(|port| port.port)
}
