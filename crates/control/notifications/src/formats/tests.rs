//! The requests, checked against the documented rules of each service.

use model::{Author, JobIdentity, Millis};
use proptest::prelude::*;

use super::*;
use crate::examples::{problem, receiver};

const AT: Timestamp = Timestamp(1_700_000_000_000);

fn message(notices: Vec<Notice>) -> Notification {
    Notification { id: 255, at: AT, notices, omitted: 0 }
}

fn body_of(format: ReceiverFormat, message: &Notification, now: Timestamp) -> Value {
    serde_json::from_slice(request(&receiver(format), message, now).unwrap().body()).unwrap()
}

/// The test vector of the libraries of Standard Webhooks.
#[test]
fn the_signature_matches_the_reference() {
    let secret = SecretText(["whsec", "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"].join("_"));
    let signed = signature(&secret, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, r#"{"test": 2432232314}"#);
    assert_eq!(signed.unwrap(), "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
}

#[test]
fn a_retried_webhook_has_the_same_id_and_body_and_a_new_signature() {
    let hook = receiver(ReceiverFormat::Webhook { signing_secret: SecretText("whsec_AAAA".to_owned()) });
    let message = message(vec![problem("web\t2")]);
    let [first, second] = [AT, AT + Millis(600_000)].map(|now| request(&hook, &message, now).unwrap());
    assert_eq!(first.body(), second.body());
    assert_eq!(second.headers()["webhook-id"], "msg_00000000000000ff");
    assert_eq!(second.headers()["webhook-timestamp"], "1700000600");
    assert_ne!(first.headers()["webhook-signature"], second.headers()["webhook-signature"]);
    let notice = json!({
        "event": "problem.began", "problem": {"id": "web", "kind": "crash-loop", "severity": "critical"},
        "subject": "service shop/web", "namespace": "shop", "service": "web",
        "text": "exit code 1", "command": "wharf logs shop/web", "author": null,
    });
    let data = json!({
        "receiver": "team", "title": "wharf: service shop/web: crash loop", "dashboard": "https://wharf.test/",
        "notices": [notice], "omitted": 0,
    });
    assert_eq!(
        serde_json::from_slice::<Value>(first.body()).unwrap(),
        json!({"type": "wharf.notification", "timestamp": "2023-11-14T22:13:20Z", "data": data})
    );
}

#[test]
fn chat_messages_have_the_reason_the_author_the_command_and_the_time_if_late() {
    let job = Some(JobIdentity::new("https://ci.test", "acme/shop", "0123456789abcdef", "<!channel>"));
    let author = Some(Author { name: "ci".to_owned(), job, is_ci: true, commit: None });
    let one = message(vec![Notice { author, ..problem("web") }]);
    assert_eq!(
        body_of(ReceiverFormat::Slack, &one, AT)["text"],
        "*wharf: service shop/web: crash loop*\n```\nexit code 1\n\
         Deployed by ci (acme/shop, 0123456789ab, &lt;!channel&gt;)\n$ wharf logs shop/web\n```\n<https://wharf.test/>"
    );
    let ended = Notice { event: NoticeEvent::Ended, ..problem("db") };
    let many = Notification { omitted: 3, ..message(vec![problem("web"), ended]) };
    assert_eq!(
        body_of(ReceiverFormat::Discord, &many, AT + Millis(60_000))["content"],
        "**wharf: 1 new problem, 1 problem resolved, and 3 more**\n```\n\
         This message is from 2023-11-14T22:13:20Z.\n\n\
         service shop/web: crash loop\nexit code 1\n$ wharf logs shop/web\n\n\
         resolved: service shop/db: crash loop\nIt was: exit code 1\n$ wharf logs shop/db\n\n\
         ... and 3 more\n$ wharf status\n```\n<https://wharf.test/>"
    );
}

#[test]
fn a_login_in_the_address_becomes_a_header_and_the_query_is_kept() {
    let sent = |format| {
        let address = SecretText("https://ann:p%40ss@chat.test:8443/a?thread_id=1".to_owned());
        let request = request(&Receiver { address, ..receiver(format) }, &message(vec![problem("web")]), AT);
        let (head, _) = request.unwrap().into_parts();
        format!("{} {} {}", head.method, head.uri, head.headers[AUTHORIZATION].to_str().unwrap())
    };
    let (address, basic) = ("https://chat.test:8443/a?thread_id=1", "Basic YW5uOnBAc3M=");
    assert_eq!(sent(ReceiverFormat::Ping { every: Millis(1) }), format!("GET {address} {basic}"));
    assert_eq!(sent(ReceiverFormat::Discord), format!("POST {address}&wait=true {basic}"));
    let token = Some(SecretText("tk_1".to_owned()));
    assert_eq!(sent(ReceiverFormat::Ntfy { token }), format!("POST {address} Bearer tk_1"));
}

/// Notices with the longest texts that a survey passes on, full of markup.
fn notices() -> impl Strategy<Value = Vec<Notice>> {
    let text = |max_bytes| {
        let markup = r"(```|`|<!channel>|@everyone|<https://a\.test\|b>|\[a\]\(https://b\.test\)|=\?UTF-8\?|\n|\*|😀😀😀|.){1,150}";
        markup.prop_map(move |text| text::one_line(&text, max_bytes))
    };
    let notice = (text(600), text(250), text(250), text(200)).prop_map(|(text, subject, command, job)| {
        let job = Some(JobIdentity::new("", &job, &job, &job));
        let author = Some(Author { name: "ci".to_owned(), job, is_ci: true, commit: None });
        Notice { text, subject, command, author, ..problem("web") }
    });
    prop::collection::vec(notice, 1..6)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn text_of_users_stays_text_within_the_limits_of_each_service(notices in notices()) {
        let (message, late) = (message(notices), AT + Millis(60_000));
        let discord = body_of(ReceiverFormat::Discord, &message, late);
        let slack = body_of(ReceiverFormat::Slack, &message, late);
        let (content, text) = (discord["content"].as_str().unwrap(), slack["text"].as_str().unwrap());
        prop_assert!(content.encode_utf16().count() <= 2_000 && text.chars().count() <= 4_000);
        prop_assert_eq!(&discord["allowed_mentions"], &json!({"parse": []}));
        for markdown in [content, text] {
            let (headline, _) = markdown.split_once("\n```\n").unwrap();
            prop_assert!(!headline.trim_matches('*').contains(['@', '<', '[', '*', '\n']));
            prop_assert_eq!(markdown.matches('`').count(), 6);
        }
        prop_assert_eq!(text.matches('<').count(), 1);
        let ntfy = request(&receiver(ReceiverFormat::Ntfy { token: None }), &message, late).unwrap();
        prop_assert!(ntfy.body().len() < 4_096 && !ntfy.headers()["x-title"].to_str().unwrap().contains("=?"));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn a_request_goes_to_the_server_that_was_checked_and_has_no_login_in_its_address(
        address in r"https?://([a-z%:@.]{0,6}@)?(a\.test|10\.0\.0\.1|\[::1\])(:[0-9]{1,5})?[/?#]?[!-~]{0,12}",
    ) {
        let Some(checked) = registry::parse_url(&address) else { return Ok(()) };
        let receiver = Receiver { address: SecretText(address), ..receiver(ReceiverFormat::Discord) };
        let request = request(&receiver, &message(vec![problem("web")]), AT).unwrap();
        let place = |uri: &Uri| (uri.host().map(str::to_owned), uri.port_u16(), uri.path().to_owned());
        prop_assert_eq!(place(request.uri()), place(&checked));
        prop_assert!(!request.uri().authority().unwrap().as_str().contains('@'));
    }
}

#[test]
fn telegram_gets_a_form_with_the_chat_and_escaped_text() {
    let address =
        SecretText("https://chat.test/bot1:a/sendMessage?chat_id=-7&message_thread_id=2".to_owned());
    let notice = Notice {
        text: "</pre>&chat_id=1".to_owned(),
        failing_routes: vec!["shop.test".to_owned()],
        ..problem("web")
    };
    let sent =
        request(&Receiver { address, ..receiver(ReceiverFormat::Telegram) }, &message(vec![notice]), AT)
            .unwrap();
    assert_eq!(sent.uri(), "https://chat.test/bot1:a/sendMessage");
    let fields = str::from_utf8(sent.body()).unwrap().split('&');
    let text = "text=<b>wharf: requests to shop.test fail: service shop/web: crash loop</b>\n\
                <pre>&lt;/pre&gt;&amp;chat_id=1\n$ wharf logs shop/web</pre>\nhttps://wharf.test/";
    assert_eq!(
        Vec::from_iter(fields.map(|field| percent_decode_str(field).decode_utf8_lossy())),
        ["chat_id=-7", "message_thread_id=2", "parse_mode=HTML", text]
    );
}

#[test]
fn teams_gets_a_card_of_limited_size_without_markdown() {
    let notice = Notice { text: "[a](https://b.test)".to_owned(), ..problem("web") };
    let body = body_of(ReceiverFormat::Teams, &message(vec![notice; 50]), AT);
    let card = &body["attachments"][0]["content"];
    assert_eq!(
        card["body"][2]["inlines"][0],
        json!({"type": "TextRun", "text": "[a](https://b.test)", "weight": "default"})
    );
    assert_eq!(body["attachments"][0].get("contentUrl"), Some(&Value::Null));
    assert_eq!(card["actions"][0]["url"], "https://wharf.test/");
    assert!(body.to_string().len() < 28_000);
}
