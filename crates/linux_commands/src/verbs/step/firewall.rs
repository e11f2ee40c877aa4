//! Permanent rules in ufw and firewalld, with which the other hosts reach the server of this one.

use std::net::Ipv4Addr;

use cli::{Failure, steps::Firewall};
use model::reserved_ports::SERVERS;

use crate::services::output_of;

pub(super) async fn active() -> Option<Firewall> {
    if output_of("ufw", &["status"]).await.is_ok_and(|it| it.starts_with("Status: active")) {
        Some(Firewall::Ufw)
    } else {
        output_of("firewall-cmd", &["--state"]).await.ok().map(|_| Firewall::Firewalld)
    }
}

pub(super) async fn allow(firewall: Firewall, sources: &[Ipv4Addr]) -> Result<(), Failure> {
    for source in sources {
        match firewall {
            Firewall::Ufw => {
                let rule = format!("allow from {source} to any port {SERVERS} proto tcp comment wharf");
                output_of("ufw", &Vec::from_iter(rule.split(' '))).await?;
            }
            Firewall::Firewalld => {
                let rule = format!(
                    "--add-rich-rule=rule family=ipv4 source address={source} port port={SERVERS} protocol=tcp accept"
                );
                // A reload would drop the temporary rules of other programs.
                output_of("firewall-cmd", &["--permanent", &rule]).await?;
                output_of("firewall-cmd", &[&rule]).await?;
            }
        }
    }
    Ok(())
}
