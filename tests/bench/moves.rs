//! The interruption of the test application while its PostgreSQL database of 10 GB moves to another host.
//!
//! After the stop, both hosts read each changed file completely. PostgreSQL splits tables into files of 1 GiB, so the best
//! case only inserts rows, and the worst case changes a row in every file.

use std::{net::SocketAddr, time::Duration};

use tests::{
    Hosts,
    application::{self, Application, Edition, Failure, Pace, Payments},
    cli::Cli,
    http, wait_for,
};

const SOON: Duration = Duration::from_secs(120);

/// One row for each page. The changed pages of an unlogged table stay in memory until the server stops.
const FILL: &str = "
    CREATE UNLOGGED TABLE archive (content text) WITH (autovacuum_enabled = false);
    ALTER TABLE archive ALTER content SET STORAGE PLAIN;
    INSERT INTO archive SELECT repeat(md5(row::text), 250) FROM generate_series(1, 1250000) row";
const CHANGE_ALL_FILES: &str = "
    UPDATE archive SET content = 'changed'
    WHERE ctid = ANY (ARRAY(SELECT format('(%s,1)', page)::tid FROM generate_series(0, 1249999, 12500) page))";

pub(crate) fn run(rounds: Option<usize>) -> Result<(), String> {
    if rounds.is_some() {
        return Err("`moves` has no --rounds, because each move leaves a copy of 10 GB".to_owned());
    }
    let hosts = Hosts::of_dev(2);
    let application = Application::deploy(Cli::at_socket(&hosts.cluster.socket()), Edition::Small);
    let address = SocketAddr::new(hosts.address(1), application::PORT);
    wait_for("the application", SOON, || http::get_within(SOON, address, "/"));
    application.sql(FILL);
    print!(
        "size of the database: {}",
        application.sql("SELECT pg_size_pretty(pg_database_size('postgres'))")
    );

    let payments =
        Payments::start(address, Pace { clients: 1, pause: Duration::from_millis(100), ..Pace::FAST });
    let measure = |what: &str| {
        let failed = payments.during(what, || {
            hosts.cluster.ok(&["volume", "move", "postgres-data", "--wait"]);
        });
        println!("from the first to the last failed request: {:.1?}", Failure::span(&failed));
    };
    measure("a move with inserts");
    assert_eq!(application.sql(CHANGE_ALL_FILES), "UPDATE 100\n");
    measure("a move with changes in all files");
    payments.end().verify(&http::get_within(SOON, address, "/paid")?);
    let counts = application.sql("SELECT count(*), count(*) FILTER (WHERE content = 'changed') FROM archive");
    assert_eq!(counts, "1250000|100\n");
    hosts.end();
    Ok(())
}
