//! Sends the messages of the manager and the requests for relay streams to one agent.
//!
//! A request never overtakes a message that the manager has sent before it. An agent that is asked for the status of its
//! proxy therefore has all earlier changes of the directory, and commands can use the answer to wait for a change.

use proto::v1::{self, server_message::Message};
use tokio::sync::mpsc;
use tonic::Status;

use crate::{
    event_loop::{Stopped, ToAgent},
    grpc_errors::stopped,
};

type Item = Result<v1::ServerMessage, Status>;

/// Returns the reason for the end of the session, unless the agent is gone. Drops `opening` after the first message of
/// the manager.
pub(super) async fn send_messages(
    from_event_loop: &mut mpsc::UnboundedReceiver<ToAgent>,
    requests: &mut mpsc::Receiver<Item>,
    to_agent: &mpsc::Sender<Item>,
    opening: impl Send,
) -> Option<Status> {
    let mut opening = Some(opening);
    loop {
        let (mut messages, mut request) = (Vec::new(), None);
        tokio::select! {
            message = from_event_loop.recv() => match message {
                Some(message) => messages.push(message),
                None => return Some(stopped(Stopped)),
            },
            Some(received) = requests.recv() => {
                messages.extend(std::iter::from_fn(|| from_event_loop.try_recv().ok()));
                request = Some(received);
            }
        }
        for message in messages {
            let message = match message {
                ToAgent::Dispatch(dispatch) => Message::Dispatch((&dispatch).into()),
                ToAgent::Directory(update) => Message::Directory((&*update).into()),
                ToAgent::VolumeOrders(orders) => Message::Volumes((&orders).into()),
                ToAgent::Trial(request) => Message::Trial((&request).into()),
                ToAgent::HeartbeatReply(answer) => match answer.take() {
                    Some(reply) => Message::Heard(reply.into()),
                    None => continue,
                },
                ToAgent::Close(reason) => return Some(Status::unavailable(reason)),
            };
            to_agent.send(Ok(v1::ServerMessage { message: Some(message) })).await.ok()?;
            drop(opening.take());
        }
        if let Some(request) = request {
            to_agent.send(request).await.ok()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn request_follows_all_earlier_messages_to_a_slow_agent() {
        let (manager, mut from_event_loop) = mpsc::unbounded_channel();
        let ((relays, mut requests), (to_agent, mut agent)) = (mpsc::channel(1), mpsc::channel(1));
        (0..500).for_each(|_| manager.send(ToAgent::VolumeOrders(Default::default())).unwrap());
        let open = v1::ServerMessage { message: Some(Message::Open(v1::Open::default())) };
        relays.send(Ok(open.clone())).await.unwrap();
        tokio::spawn(async move { send_messages(&mut from_event_loop, &mut requests, &to_agent, ()).await });
        let mut earlier = 0;
        while agent.recv().await.unwrap().unwrap() != open {
            earlier += 1;
        }
        assert_eq!(earlier, 500);
    }
}
