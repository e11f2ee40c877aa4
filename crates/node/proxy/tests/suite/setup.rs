//! A proxy with one service. Replica `n` has the address 127.0.0.n and the revision `n`, counted from 1.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::{Arc, Mutex},
};

use model::{
    ContentId, ListedRoute, ListedService, Name, ProxiedService, ProxyConfig, RevisionNumber, Route,
    ServiceKey, Tls,
};
use proxy::{AccessRecord, Limits, Options, Proxy, Scheme};
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use crate::wire::{Wire, eventually};

pub struct Setup {
    pub proxy: Proxy,
    pub http: SocketAddr,
    pub https: SocketAddr,
    pub listeners: BTreeMap<u8, TcpListener>,
    /// The ready replicas. This and the next two fields take effect with [`Setup::apply`].
    pub ready: Vec<u8>,
    pub service: ListedService,
    pub config: ProxyConfig,
    pub log: Arc<Mutex<Vec<AccessRecord>>>,
    responses: BTreeMap<u64, (u64, u64)>,
}

pub fn address(replica: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, replica)
}

impl Setup {
    /// Starts with the route `http://shop.test/` to replica 1.
    pub fn new() -> Setup {
        Setup::with(1, Limits::default())
    }

    pub fn with(threads: usize, limits: Limits) -> Setup {
        let log = Arc::<Mutex<Vec<AccessRecord>>>::default();
        let records = log.clone();
        let access_log =
            Some(Arc::new(move |record: &AccessRecord| records.lock().unwrap().push(record.clone())) as _);
        let proxy = Proxy::start_with(Options { threads, access_log }, limits).unwrap();
        let bind = |replica| TcpListener::bind((address(replica), 0)).unwrap();
        let (plain, secure) = (bind(1), bind(1));
        let (http, https) = (plain.local_addr().unwrap(), secure.local_addr().unwrap());
        proxy.listen(vec![(Scheme::Http, plain), (Scheme::Https, secure)]);
        let listeners = (1..=3).map(|replica| (replica, bind(replica))).collect();
        let (service, config, responses) = Default::default();
        let mut setup =
            Setup { proxy, http, https, listeners, ready: vec![1], service, config, log, responses };
        setup.add_route("shop.test", "/");
        setup.apply();
        setup
    }

    pub fn add_route(&mut self, host: &str, path: &str) -> &mut ListedRoute {
        let port = |listener: &TcpListener| listener.local_addr().unwrap().port();
        self.service.routes.push(ListedRoute {
            route: Route { path: path.to_owned(), tls: Tls::Off, ..Route::new(host.parse().unwrap()) },
            ports: self
                .listeners
                .iter()
                .map(|(n, listener)| (RevisionNumber((*n).into()), port(listener)))
                .collect(),
            is_preview: false,
            pages: None,
            names: Vec::new(),
            certificate: None,
            users: None,
            challenge: None,
        });
        self.service.routes.last_mut().unwrap()
    }

    pub fn add_values(&mut self, values: &[(&str, &str)]) -> Option<ContentId> {
        let id = ContentId(self.config.values.len() as u64 + 1);
        self.config
            .values
            .insert(id, values.iter().map(|(key, text)| ((*key).to_owned(), (*text).into())).collect());
        Some(id)
    }

    /// Changes the first route, and applies the configuration.
    pub fn change(&mut self, change: impl FnOnce(&mut Route)) {
        change(&mut self.service.routes[0].route);
        self.apply();
    }

    pub fn set_ready(&mut self, ready: &[u8]) {
        self.ready = ready.to_vec();
        self.apply();
    }

    /// Moves a replica to a port that refuses connections, and returns the socket that reserves this port. Another test
    /// could get the port of a closed listener.
    #[must_use]
    pub fn refuse_connections(&mut self, replica: u8) -> std::os::fd::OwnedFd {
        let socket =
            rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)
                .unwrap();
        rustix::net::bind(&socket, &SocketAddr::from((address(replica), 0))).unwrap();
        let port = SocketAddr::try_from(rustix::net::getsockname(&socket).unwrap()).unwrap().port();
        self.listeners.remove(&replica);
        self.service.routes[0].ports.insert(RevisionNumber(replica.into()), port);
        self.apply();
        socket
    }

    pub fn apply(&mut self) -> Vec<String> {
        let key = ServiceKey { namespace: Name::new("default").unwrap(), name: Name::new("shop").unwrap() };
        let backends = self.ready.iter().map(|n| (address(*n), RevisionNumber((*n).into()))).collect();
        self.config.services.insert(key, ProxiedService { listed: Arc::new(self.service.clone()), backends });
        self.proxy.configure(self.config.clone())
    }

    pub fn client(&self) -> Wire {
        Wire::to(self.http)
    }

    /// Returns a connection that is waiting at some replica.
    pub fn pending(&self) -> Option<(u8, Wire)> {
        self.listeners.iter().find_map(|(replica, listener)| {
            listener.set_nonblocking(true).unwrap();
            Some((*replica, Wire::new(listener.accept().ok()?.0)))
        })
    }

    /// Waits for the next connection to any replica.
    #[track_caller]
    pub fn accept_any(&self) -> (u8, Wire) {
        let mut found = None;
        eventually(true, || self.pending().map(|pending| found = Some(pending)).is_some());
        found.unwrap()
    }

    #[track_caller]
    pub fn accept(&self, replica: u8) -> Wire {
        let (found, wire) = self.accept_any();
        assert_eq!(found, replica);
        wire
    }

    /// Waits until the reports so far add up to these revisions, totals and failures.
    #[track_caller]
    pub fn expect_responses(&mut self, expected: &[(u64, u64, u64)]) {
        eventually(expected.to_vec(), || {
            // A report without responses says that requests are running.
            for report in self.proxy.take_responses().into_iter().filter(|report| report.total > 0) {
                let sums = self.responses.entry(report.revision.0).or_default();
                *sums = (sums.0 + report.total, sums.1 + report.failed);
            }
            self.responses.iter().map(|(revision, (total, failed))| (*revision, *total, *failed)).collect()
        });
    }
}
