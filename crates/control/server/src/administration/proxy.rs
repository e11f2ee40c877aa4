//! The settings of the proxies, and the certificate of the local CA.

use manager::Request;
use model::{
    HostName, Issuer, Listeners, MemberPart, Protocol, ProxySettings,
    listing::first_few,
    node::{check_label_value, is_label_name},
    reserved_ports,
};
use proto::v1;
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use store::RoutingChange;
use tonic::{Status, codegen::http::Uri};

use super::{
    ClusterService, acme_options,
    proxy_ports::{Obstacles, obstacles},
};
use crate::{access::Authorized, grpc_errors::invalid};

/// The most entries of each list of address ranges, and of the labels of nodes.
const MAX_ENTRIES: usize = 256;
/// The most programs or nodes that a message names.
const MAX_LISTED: usize = 5;
const MAX_URL_BYTES: usize = 2_048;
/// See RFC 5321, section 4.5.3.1.3.
const MAX_EMAIL_BYTES: usize = 254;
const MAX_ROOTS_BYTES: usize = 64 << 10;

impl ClusterService {
    pub(crate) async fn do_get_proxy(
        &self,
        _: Authorized<v1::GetProxyRequest>,
    ) -> Result<v1::GetProxyResponse, Status> {
        let state = self.state().await?;
        let (settings, has_routes) = (state.routing().settings(), state.routed_services().next().is_some());
        let nodes = state.nodes().filter(|node| has_routes && settings.runs_on(node));
        let acme = Some((&settings.acme.clone().without_secrets()).into());
        Ok(v1::GetProxyResponse {
            settings: Some(v1::ProxySettings { acme, ..(&**settings).into() }),
            addresses_ipv4: nodes.map(|node| node.info.address.to_bits()).collect(),
            local_authority: state.routing().account(&Issuer::Local).map(|account| account.public.clone()),
            kept_zones: state.routing().kept_zones().map(|zone| (&**zone).into()).collect(),
        })
    }

    pub(crate) async fn do_configure_proxy(
        &self,
        asked: Authorized<v1::ConfigureProxyRequest>,
    ) -> Result<v1::ConfigureProxyResponse, Status> {
        let v1::ConfigureProxyRequest { settings, force } = asked.into_inner();
        let settings = settings.ok_or_else(|| invalid("the request has no settings"))?;
        let knows_options = settings.acme.is_some();
        let mut settings = ProxySettings::try_from(settings).map_err(invalid)?;
        let state = self.state().await?;
        let stored = &state.routing().settings().acme;
        if knows_options {
            settings.acme.restore_secrets(stored)
        } else {
            settings.acme.clone_from(stored)
        }
        let members = state.members().filter(|member| member.part != MemberPart::Removed);
        let server_ports: Vec<u16> =
            members.filter_map(|member| reserved_ports::of_address(&member.address)).collect();
        check(&settings, &server_ports).map_err(invalid)?;
        let mut kept = state.routing().kept_zones().map(|zone| &zone.settings.zone);
        if let Some(zone) = kept.find(|zone| settings.acme.zones.iter().all(|it| it.name != **zone)) {
            let advice = format!("run `wharf proxy dns release {zone}` first");
            return Err(Status::failed_precondition(format!(
                "the cluster keeps the records of {zone}; {advice}"
            )));
        }
        if !force {
            acme_options::test_zones(&settings, stored).await.map_err(Status::failed_precondition)?;
        }
        let Obstacles { for_routes, others } = obstacles(&self.relays, &state, &settings).await;
        if !for_routes.is_empty() && !force {
            return Err(Status::failed_precondition(format!(
                "the settings are unchanged, because routes could fail: {}; solve that and try again, or choose other \
                 settings. With --force, they change at once, and the proxy gets each port when it is free",
                first_few(&for_routes, MAX_LISTED)
            )));
        }
        // Unchanged settings are stored too, because that makes the leader retry failed certificates.
        let request = Request::Routing(RoutingChange::Configure(settings));
        self.event_loop.write(request).await?;
        let all = first_few(for_routes.iter().chain(&others), MAX_LISTED);
        Ok(v1::ConfigureProxyResponse { warnings: Vec::from_iter((!all.is_empty()).then_some(all)) })
    }
}

fn check(settings: &ProxySettings, server_ports: &[u16]) -> Result<(), String> {
    let ProxySettings { listeners, nodes, acme_directory, acme_email, acme_roots, acme } = settings;
    let Listeners { http_port, https_port, trusted_proxies, proxy_protocol_from } = listeners;
    if http_port == https_port {
        return Err(format!(
            "the proxy cannot use port {http_port} for both HTTP and HTTPS; choose two ports"
        ));
    }
    let is_own =
        |port: &&u16| !reserved_ports::may_publish(**port, Protocol::Tcp) || server_ports.contains(port);
    if let Some(port) = [http_port, https_port].into_iter().find(is_own) {
        return Err(format!(
            "the proxy cannot use port {port}: wharf itself uses it on the hosts of this cluster; choose another port"
        ));
    }
    for (what, entries) in [
        ("trusted proxies", trusted_proxies.len()),
        ("senders of the PROXY protocol", proxy_protocol_from.len()),
        ("labels of nodes", nodes.len()),
    ] {
        if entries > MAX_ENTRIES {
            return Err(format!("the list of {what} has {entries} entries, and the limit is {MAX_ENTRIES}"));
        }
    }
    for (name, value) in nodes {
        // Unlike `wharf node label`, this accepts the labels that wharf sets itself.
        if !is_label_name(name) {
            return Err(format!(
                "\"{name:.80}\" is not the name of a label; `wharf get nodes -o wide` lists all"
            ));
        }
        check_label_value(value).map_err(|error| error.to_string())?;
    }
    check_directory(acme_directory)?;
    acme.domains_directory.as_deref().map_or(Ok(()), check_directory)?;
    acme_options::check(acme)?;
    acme_email.as_deref().map_or(Ok(()), check_email)?;
    acme_roots.as_deref().map_or(Ok(()), check_roots)
}

/// ACME requires HTTPS (RFC 8555, section 6.1). All users can read the URL, so it must not contain a password.
fn check_directory(url: &str) -> Result<(), String> {
    let parsed = url.parse::<Uri>().ok().filter(|uri| uri.scheme_str() == Some("https"));
    let authority = parsed.as_ref().and_then(Uri::authority);
    match authority.filter(|it| !it.host().is_empty() && !it.as_str().contains('@')) {
        Some(_) if url.len() <= MAX_URL_BYTES => Ok(()),
        Some(_) | None => Err(format!(
            "the ACME directory must be an https URL without a user name and with at most {MAX_URL_BYTES} bytes, such \
             as {}",
            ProxySettings::LETS_ENCRYPT
        )),
    }
}

/// The address becomes a `mailto` URL, which must name one recipient and no header (RFC 8555, section 7.3).
fn check_email(address: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".+-_'=".contains(&byte);
    let is_valid = address.split_once('@').is_some_and(|(user, domain)| {
        let is_domain = HostName::new(domain).is_ok_and(|host| host.wildcard_parent().is_none());
        !user.is_empty() && user.bytes().all(is_plain) && is_domain
    });
    match is_valid && address.len() <= MAX_EMAIL_BYTES {
        true => Ok(()),
        false => Err("the ACME email must be one address, such as admin@example.com".to_owned()),
    }
}

fn check_roots(pem: &str) -> Result<(), String> {
    if pem.len() > MAX_ROOTS_BYTES {
        return Err(format!(
            "the CA of the ACME server has {} bytes, and the limit is {MAX_ROOTS_BYTES}; include only its root certificate",
            pem.len()
        ));
    }
    if pem.contains("PRIVATE KEY-----") {
        return Err(
            "the CA of the ACME server contains a private key, which all users could read; include only \
                    certificates"
                .to_owned(),
        );
    }
    let mut roots = RootCertStore::empty();
    let mut certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
    let are_valid = certificates.all(|read| read.is_ok_and(|der| roots.add(der).is_ok()));
    match are_valid && !roots.is_empty() {
        true => Ok(()),
        false => Err("the CA of the ACME server must be valid certificates in PEM, each beginning with \
                      `-----BEGIN CERTIFICATE-----`"
            .to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(change: impl FnOnce(&mut ProxySettings)) -> String {
        let mut settings = ProxySettings::default();
        change(&mut settings);
        check(&settings, &[7_500]).err().unwrap_or_default()
    }

    #[test]
    fn refuses_equal_ports_those_of_wharf_and_invalid_lists() {
        assert_eq!(problem(|it| it.listeners.https_port = 8_443), "");
        assert!(problem(|it| it.listeners.https_port = 80).contains("both HTTP and HTTPS"));
        for port in [reserved_ports::SERVERS, reserved_ports::RESOLVER, 7_500] {
            assert!(problem(|it| it.listeners.http_port = port).contains("wharf itself"), "{port}");
        }
        let ranges = vec!["10.0.0.0/8".parse().unwrap(); MAX_ENTRIES + 1];
        assert!(problem(|it| it.listeners.trusted_proxies = ranges).contains("the limit is 256"));
        assert!(problem(|it| it.nodes = [("a b".into(), "c".into())].into()).contains("name of a label"));
    }

    #[test]
    fn accepts_only_https_urls_and_single_email_addresses() {
        assert_eq!(check_directory("https://127.0.0.1:14000/dir"), Ok(()));
        let long = format!("https://ca.test/{}", "a".repeat(MAX_URL_BYTES));
        for url in ["", "ca.test", "http://ca.test/dir", "https://", "https://me:pw@ca.test/", &long] {
            assert!(check_directory(url).is_err(), "{url}");
        }
        assert_eq!(check_email("ops+acme@example.com"), Ok(()));
        for address in ["", "ops", "@a.de", "a@", "a@b.de,c@d.de", "a b@c.de", "a@b.de?cc=x", "mailto:a@b.de"]
        {
            assert!(check_email(address).is_err(), "{address}");
        }
    }

    #[test]
    fn accepts_only_certificates_as_roots() {
        let key = rcgen::KeyPair::generate().unwrap();
        let pem = rcgen::CertificateParams::default().self_signed(&key).unwrap().pem();
        assert_eq!(check_roots(&format!("# two\n{pem}{pem}")), Ok(()));
        assert!(check_roots(&format!("{pem}{}", key.serialize_pem())).unwrap_err().contains("private key"));
        let damaged = format!("{pem}-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
        for wrong in ["", "text", &damaged, &pem.repeat(1_000)] {
            assert!(check_roots(wrong).is_err(), "{wrong:.40}");
        }
    }
}
