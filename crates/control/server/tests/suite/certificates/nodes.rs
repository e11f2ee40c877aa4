//! The certificates and secrets of routes that nodes may read.

use model::{ContentId, ProxySettings};
use proto::v1;
use tonic::Code;

use super::{Site, listing::set_secret};
use crate::cluster::members_of;

async fn may_read(site: &Site, node: u64, content: ContentId) -> bool {
    let request = v1::GetValuesRequest { node, content: content.0 };
    match site.server.agents().await.get_values(request).await {
        Ok(answer) => !answer.into_inner().values.is_empty(),
        Err(status) if status.code() == Code::PermissionDenied => false,
        Err(status) => panic!("{status}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_nodes_with_a_proxy_read_the_contents_of_present_routes() {
    let site = Site::start().await;
    set_secret(&site, "staff", &[("ann", "open sesame")]).await;
    set_secret(&site, "unrelated", &[("key", "hunter2")]).await;
    let routes = "{host: shop.test, basicAuth: {secret: staff}}";
    site.apply(routes).await;
    site.until_valid().await;
    let state = site.state().await;
    let secret =
        |name: &str| state.value_sets().iter().find(|set| set.key.name.as_str() == name).unwrap().content;
    let certificate = state.routing().certificates().next().unwrap().issued.as_ref().unwrap().content;
    let readable = async |node| {
        let mut found = Vec::new();
        for content in [certificate, secret("staff"), secret("unrelated")] {
            found.push(may_read(&site, node, content).await);
        }
        found
    };
    assert_eq!(readable(1).await, [true, true, false]);
    assert_eq!(readable(9).await, [false; 3], "an unknown node");

    site.apply("{host: shop.test, tls: none}").await;
    assert_eq!(readable(1).await, [false; 3], "no route uses them");

    site.apply(routes).await;
    let nodes = [("edge".to_owned(), "yes".to_owned())].into();
    let settings = ProxySettings { nodes, ..ProxySettings::clone(state.routing().settings()) };
    let request = v1::ConfigureProxyRequest { settings: Some((&settings).into()), force: false };
    members_of(&site.server).await.configure_proxy(request).await.unwrap();
    assert_eq!(readable(1).await, [false; 3], "the node runs no proxy");
}
