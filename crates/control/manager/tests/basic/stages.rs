//! The words of scripts that concern canary and blue-green rollouts.
//!
//! ```text
//! apply #1 web steps=10,50 | apply #1 web keep=60     steps that await promotion, or blue-green with `keep` in seconds
//! promote #1 web [full] | abort #1 web
//! n1 counts web 1=0/900 2=50/100                      a proxy reports the failed and all responses of revisions
//! ```

use manager::Request;
use model::{BlueGreen, CanaryStep, Millis, ProxyReport, Responses, RevisionNumber, ServiceSpec, Strategy};

use crate::spec::key;

/// Sets a field of a spec; `None` if the field is unknown.
pub(crate) fn set(spec: &mut ServiceSpec, name: &str, value: &str) -> Option<()> {
    let step = |share: &str| CanaryStep { traffic: share.parse().unwrap(), pause: None };
    spec.update.strategy = match name {
        "steps" => Strategy::Canary(value.split(',').map(step).collect()),
        "keep" => {
            let keep = Millis::from_secs(value.parse().ok()?);
            Strategy::BlueGreen(BlueGreen { keep, ..BlueGreen::default() })
        }
        _ => return None,
    };
    Some(())
}

pub(crate) fn request(verb: &str, words: &[&str]) -> Option<Request> {
    match (verb, words) {
        ("promote", [service, flags @ ..]) => {
            Some(Request::Promote { service: key(service), full: flags == ["full"] })
        }
        ("abort", [service]) => {
            Some(Request::Abort { service: key(service), downgrades: Default::default() })
        }
        _ => None,
    }
}

pub(crate) fn report(service: &str, counts: &[&str]) -> ProxyReport {
    let read = |word: &&str| {
        let numbers: Vec<u64> = word.split(['=', '/']).map(|number| number.parse().unwrap()).collect();
        let revision = RevisionNumber(numbers[0]);
        Responses { service: key(service), revision, failed: numbers[1], total: numbers[2] }
    };
    ProxyReport { responses: counts.iter().map(read).collect(), ..ProxyReport::default() }
}
