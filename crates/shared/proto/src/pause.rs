//! The cause of a paused rollout. Releases below feature level 22 store only a text, which is classified here.

use model::PauseCause;

use crate::v1;

pub fn to_wire(cause: PauseCause) -> i32 {
    i32::from(match cause {
        PauseCause::Failure => v1::PauseCause::Unspecified,
        PauseCause::ErrorRate => v1::PauseCause::ErrorRate,
        PauseCause::User => v1::PauseCause::User,
        PauseCause::Release => v1::PauseCause::Release,
    })
}

pub fn from_wire(cause: v1::PauseCause, reason: &str) -> PauseCause {
    match cause {
        v1::PauseCause::ErrorRate => PauseCause::ErrorRate,
        v1::PauseCause::User => PauseCause::User,
        v1::PauseCause::Release => PauseCause::Release,
        v1::PauseCause::Unspecified if reason.starts_with("too many 5xx responses") => PauseCause::ErrorRate,
        v1::PauseCause::Unspecified if reason == "by a user" => PauseCause::User,
        v1::PauseCause::Unspecified => PauseCause::Failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_of_earlier_releases_get_a_cause_that_no_longer_depends_on_their_text() {
        for (stored, cause) in [
            ("too many 5xx responses: 90% of 100 requests", PauseCause::ErrorRate),
            ("by a user", PauseCause::User),
            ("default/web.1@2 exited 1", PauseCause::Failure),
        ] {
            assert_eq!(from_wire(v1::PauseCause::Unspecified, stored), cause);
            assert_eq!(from_wire(to_wire(cause).try_into().unwrap(), "other words"), cause);
        }
    }
}
