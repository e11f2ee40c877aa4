//! Receivers of notifications: who manages them, where the leader connects for them, and that they stay secret.

use std::{
    convert::Infallible,
    fs,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use hyper::{Response, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use model::{Reach, Receiver, ReceiverFormat, ReceiverKey, SecretText, Severity, Timestamp};
use proto::v1::{self, AccessRole, control_client::ControlClient, notifications_client::NotificationsClient};
use raft_log::codec::decode_snapshot;
use tokio::net::TcpListener;
use tonic::{Code, Request, Status, transport::Channel};

use crate::{
    encryption::{SECRET, shows_secret},
    founded::{Founded, bearer, with},
    rescue::taken,
};

const PRIVATE_ANSWER: &str = "internal page";

struct User {
    channel: Channel,
    token: String,
}

impl User {
    async fn new(founded: &Founded, name: &str, role: AccessRole, namespaces: &[&str]) -> User {
        let token = founded.token(name, role, namespaces, None).await;
        User { channel: founded.over_tls(&token).await, token: bearer(&token) }
    }

    fn client(&self) -> NotificationsClient<Channel> {
        NotificationsClient::new(self.channel.clone())
    }

    fn sends<T>(&self, message: T) -> Request<T> {
        with(message, &[("authorization", &self.token)])
    }

    async fn put(&self, receiver: &Receiver) -> Result<bool, Code> {
        let request = self.sends(v1::PutReceiverRequest { receiver: Some(receiver.into()) });
        let answer = self.client().put_receiver(request).await.map_err(|status| status.code())?;
        Ok(answer.into_inner().replaced)
    }

    async fn test(&self, receiver: &Receiver) -> Result<String, Status> {
        let request = self.sends(v1::TestReceiverRequest { key: Some((&receiver.key).into()) });
        Ok(self.client().test_receiver(request).await?.into_inner().answer)
    }

    /// Returns the keys, after checking that the answer contains no secret.
    async fn list(&self) -> Vec<String> {
        let answer = self.client().list_receivers(self.sends(Default::default())).await.unwrap().into_inner();
        let text = String::from_utf8_lossy(&tonic_prost::prost::Message::encode_to_vec(&answer)).into_owned();
        assert!(!text.contains(SECRET) && !text.contains("whsec_"), "{text}");
        let key = |one: Option<v1::Receiver>| Receiver::try_from(one.unwrap()).unwrap().key.to_string();
        answer.receivers.into_iter().map(|one| key(one.receiver)).collect()
    }

    async fn count_successes(&self) -> usize {
        let answer = self.client().list_receivers(self.sends(Default::default())).await.unwrap().into_inner();
        answer.receivers.iter().filter(|one| one.last_success_at_unix_ms.is_some()).count()
    }

    /// Returns the numbers of deleted and kept receivers.
    async fn clear_shop(&self) -> (u32, u32) {
        let request = self.sends(v1::ClearNamespaceRequest { name: "shop".to_owned(), ..Default::default() });
        let answer = ControlClient::new(self.channel.clone()).clear_namespace(request).await.unwrap();
        (answer.get_ref().receivers, answer.get_ref().kept_receivers)
    }
}

fn receiver(namespace: Option<&str>, name: &str, server: &str) -> Receiver {
    Receiver {
        key: ReceiverKey { namespace: namespace.map(|it| it.parse().unwrap()), name: name.parse().unwrap() },
        format: ReceiverFormat::Webhook { signing_secret: SecretText(format!("whsec_{}", "A".repeat(32))) },
        address: SecretText(format!("http://{server}/{SECRET}")),
        includes_previews: false,
        announces_deploys: false,
        least_severity: Severity::Critical,
        ca: None,
        dashboard: None,
        reach: Reach::Anywhere,
        declared_at: Timestamp(0),
    }
}

/// Starts a server on the loopback interface. Returns its port, and the number of its connections.
async fn private_server() -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, connections) = (listener.local_addr().unwrap().port(), Arc::new(AtomicUsize::new(0)));
    let counted = connections.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::SeqCst);
            let answer = service_fn(async |request: hyper::Request<hyper::body::Incoming>| {
                http_body_util::BodyExt::collect(request.into_body()).await.unwrap();
                Ok::<_, Infallible>(Response::new(PRIVATE_ANSWER.to_owned()))
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), answer));
        }
    });
    (port, connections)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_of_a_namespace_manages_only_its_receivers_and_reaches_no_private_address() {
    let founded = Founded::start().await;
    let admin = User::new(&founded, "admin", AccessRole::Admin, &[]).await;
    let shop = User::new(&founded, "shop", AccessRole::Admin, &["shop", "shop-a-*"]).await;
    let (port, connections) = private_server().await;
    let (by_name, by_number) = (format!("localhost:{port}"), format!("127.0.0.1:{port}"));

    let team = receiver(Some("shop"), "team", &by_name);
    let with_previews = Receiver { includes_previews: true, ..team.clone() };
    for foreign in
        [receiver(None, "ops", &by_name), receiver(Some("bank"), "ops", &by_name), with_previews.clone()]
    {
        assert_eq!(shop.put(&foreign).await, Err(Code::PermissionDenied), "{foreign:?}");
    }
    assert_eq!(shop.put(&receiver(Some("shop"), "team", &by_number)).await, Err(Code::InvalidArgument));
    let with_pattern = User::new(&founded, "previews", AccessRole::Admin, &["shop", "shop-*"]).await;
    assert_eq!(with_pattern.put(&with_previews).await, Ok(false));
    assert_eq!(shop.put(&team).await, Ok(true));
    for user in [&shop, &admin] {
        assert_eq!(user.test(&team).await.unwrap_err().code(), Code::FailedPrecondition);
    }
    assert_eq!(connections.load(Ordering::SeqCst), 0);

    assert_eq!(admin.put(&team).await, Ok(true));
    assert_eq!(admin.count_successes().await, 0);
    assert_eq!(admin.test(&team).await.unwrap(), format!("200 OK: {PRIVATE_ANSWER}"));
    assert_eq!(admin.count_successes().await, 1);
    assert!(!shop.test(&team).await.unwrap().contains(PRIVATE_ANSWER));
    let ops = receiver(None, "ops", &by_number);
    assert_eq!(admin.put(&ops).await, Ok(false));
    assert_eq!(shop.test(&ops).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(admin.list().await, ["ops", "shop/team"]);
    assert_eq!(shop.list().await, ["shop/team"]);

    let deployer = User::new(&founded, "deployer", AccessRole::Deployer, &["shop"]).await;
    assert_eq!(deployer.clear_shop().await, (0, 1));
    assert_eq!(shop.clear_shop().await, (1, 0));
    assert_eq!(admin.list().await, ["ops"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_of_receivers_are_in_backups_but_not_in_readable_files() {
    let founded = Founded::start().await;
    let admin = User::new(&founded, "admin", AccessRole::Admin, &[]).await;
    let first = receiver(None, "ops", &format!("127.0.0.1:{}", private_server().await.0));
    let format = ReceiverFormat::Webhook { signing_secret: SecretText(String::new()) };
    let without_secret = Receiver { format, announces_deploys: true, ..first.clone() };
    assert_eq!(admin.put(&without_secret).await, Err(Code::InvalidArgument));
    assert_eq!(admin.put(&first).await, Ok(false));
    assert_eq!(admin.put(&without_secret).await, Ok(true));

    let state = decode_snapshot(&taken(&founded.server).await.state).unwrap();
    let stored = state.receiver(&first.key).unwrap();
    assert_eq!(**stored, Receiver { announces_deploys: true, declared_at: stored.declared_at, ..first });
    assert!(!format!("{stored:?} {:?}", v1::Receiver::from(&**stored)).contains(SECRET));
    assert_eq!(shows_secret(&founded.server.home.data), [""; 0]);
    let audit = fs::read_to_string(founded.server.home.data.join("audit.log")).unwrap();
    assert!(audit.contains(r#"["ops","webhook"]"#) && !audit.contains("whsec_A"), "{audit}");
}
