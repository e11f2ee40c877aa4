//! `wharf cluster authority`: shows and rotates the certificate authority (CA).

use std::time::Duration;

use client::{Client, ClusterClient, views};
use proto::v1;

use crate::{
    args::Authority,
    exit::{Code, Failure},
    output::{
        clock::{self, Clock},
        print, say,
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const REPUBLISH: &str = "if the dashboard is published, it needs `wharf ui publish` after the rotation";

pub async fn run(connection: &Client, verb: Authority) -> Result<Code, Failure> {
    let client = &mut connection.cluster();
    match verb {
        Authority::Status(format) => {
            let seen = views::authority(get_authority(client).await?);
            print(&format.output.render(&seen, || described(&seen))?)?;
            Ok(Code::Done)
        }
        Authority::Certificate => {
            print(&get_authority(client).await?.certificates)?;
            Ok(Code::Done)
        }
        Authority::Rotate { no_wait } => {
            let before = get_authority(client).await?;
            client.rotate_authority(v1::RotateAuthorityRequest {}).await?;
            match no_wait {
                true => {
                    say(
                        "the rotation of the CA has started; follow it with `wharf cluster authority status`",
                    );
                    say(REPUBLISH);
                }
                false => follow(&mut connection.patient().cluster(), &before).await?,
            }
            Ok(Code::Done)
        }
        Authority::Abandon => {
            client.abandon_rotation(v1::AbandonRotationRequest {}).await?;
            say("the rotation is cancelled; the CA remains unchanged");
            Ok(Code::Done)
        }
    }
}

/// Prints each step of a rotation once, with the hosts that it waits for. The rotation continues if this is
/// interrupted.
async fn follow(client: &mut ClusterClient, before: &v1::GetAuthorityResponse) -> Result<(), Failure> {
    let mut printed = String::new();
    loop {
        let seen = views::authority(get_authority(client).await?);
        let now = match &seen.rotation {
            None if seen.ca == before.pin => {
                return Err(Failure::new("the rotation was cancelled; the CA remains unchanged"));
            }
            None => {
                say(format_args!(
                    "the new CA is {}; earlier join tokens, access tokens and values of WHARF_CLUSTER no longer work",
                    seen.ca
                ));
                say(REPUBLISH);
                return Ok(());
            }
            Some(rotation) => step(rotation),
        };
        if now != printed {
            say(&now);
            printed = now;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn step(rotation: &views::Rotation) -> String {
    let doing = match rotation.new_ca_signs {
        false => "hosts are starting to trust the new CA",
        true => "hosts are getting certificates from the new CA",
    };
    match rotation.waits_for.join(", ") {
        none if none.is_empty() => doing.to_owned(),
        hosts => format!("{doing}; waiting for {hosts}"),
    }
}

async fn get_authority(client: &mut ClusterClient) -> Result<v1::GetAuthorityResponse, Failure> {
    Ok(client.get_authority(v1::GetAuthorityRequest {}).await?.into_inner())
}

fn described(seen: &views::Authority) -> String {
    let until = Clock::at(clock::now()).expiry(Some(seen.expires_at.0));
    let mut text = format!("CA         {}\nexpires    {until}\n", seen.ca);
    match &seen.rotation {
        None => text += "rotation   none\n",
        Some(rotation) => {
            let other = if rotation.new_ca_signs { "old CA" } else { "new CA" };
            text += &format!("{other:<9}  {}\nrotation   {}\n", rotation.other_ca, step(rotation));
        }
    }
    text
}
