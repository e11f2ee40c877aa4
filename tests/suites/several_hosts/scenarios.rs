//! The scenarios of `tests/scenario`, with their arguments for each suite.

use std::process::Command;

use tests::cluster::output_of;

/// Runs a scenario, which starts its own hosts.
fn passes(scenario: &str, arguments: &[&str]) {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scenario"));
    let output = output_of(command.args([scenario, "--wharf"]).arg(tests::program()).args(arguments));
    assert_eq!(output.code, 0, "{}{}", output.stdout, output.stderr);
}

mod needs_oracle {
    use super::*;

    #[test]
    #[ignore = "it takes a quarter of an hour, and needs Docker: tests/run long"]
    fn checks_and_repairs_leave_clients_no_worse_off_than_under_docker() {
        passes("no-harm", &[]);
    }
}

#[test]
fn postgres_block_chooses_its_repairs_and_checks_its_versions() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios/failover/block_units.py");
    let output = output_of(Command::new("python3").args(["-B", script]));
    assert_eq!(output.code, 0, "{}{}", output.stdout, output.stderr);
}

mod needs_postgres {
    use super::*;

    #[test]
    fn failover_of_postgres_loses_no_commit_with_the_power_of_the_primary() {
        passes("failover", &["--rounds", "1"]);
    }

    mod full {
        use super::*;

        #[test]
        fn postgres_members_repair_themselves_and_follow_the_guide_for_a_major_upgrade() {
            passes("daily-use", &[]);
        }
    }

    mod waiting {
        use super::*;

        #[test]
        #[ignore = "it takes half an hour: tests/run long"]
        fn failover_of_postgres_needs_no_person_in_each_kind_of_fault() {
            passes("failover", &["--first", "1", "--rounds", "14"]);
        }
    }

    mod needs_backups {
        use super::*;

        #[test]
        #[ignore = "it takes a quarter of an hour, and needs MinIO: tests/run long"]
        fn failover_guide_adopts_and_restores_a_database_with_minio() {
            passes("failover", &["--data", "100"]);
        }

        mod full {
            use super::*;

            #[test]
            fn garage_keeps_uploads_through_updates_and_losses() {
                passes("uploads", &[]);
            }
        }
    }
}

mod needs_sites {
    use super::*;

    #[test]
    fn site_gets_certificates_through_dns() {
        passes("dns-challenges", &[]);
    }

    #[test]
    fn site_gets_dns_records_at_both_providers() {
        passes("dns-records", &["providers"]);
    }

    mod full {
        use super::*;

        #[test]
        fn site_moves_from_nginx_without_a_failed_request() {
            passes("move-site", &[]);
        }

        #[test]
        fn site_moves_away_from_lost_and_drained_hosts_in_dns() {
            passes("dns-records", &["failures"]);
        }

        #[test]
        fn site_moves_to_a_recovered_cluster_only_on_request() {
            passes("dns-records", &["recovery"]);
        }
    }
}

mod full {
    use super::*;

    mod needs_oracle {
        use super::*;

        /// These seeds have a folder of a host, a `VOLUME`, a shared named volume, and each action on local folders.
        #[test]
        fn oracle_finds_no_silent_difference_from_docker_compose() {
            passes("oracle", &["--first", "2251", "--sequences", "4"]);
        }

        #[test]
        fn oracle_explains_each_difference_that_a_program_sees() {
            passes("surroundings", &[]);
        }

        mod needs_daemons {
            #[test]
            fn entrypoints_of_real_daemons_log_the_same_lines_as_under_docker() {
                super::passes("entrypoints", &[]);
            }
        }
    }

    /// The programs must stop within the default grace period, so they need both processors.
    mod exclusive {
        use super::*;

        mod needs_programs {
            use super::*;

            #[test]
            fn real_programs_stop_cleanly_and_keep_their_writes_in_each_step() {
                passes("programs", &[]);
            }

            #[test]
            fn bad_releases_of_real_programs_end_with_the_old_site() {
                passes("bad-releases", &[]);
            }

            mod needs_oracle {
                #[test]
                #[ignore = "it checks only the scenario's own expectations, and needs Docker: tests/run long"]
                fn real_programs_log_the_expected_lines_under_docker() {
                    super::passes("programs", &["--docker"]);
                }
            }
        }
    }
}

mod needs_optimized {
    use super::*;

    #[test]
    #[ignore = "it needs both processors and an optimized program: tests/run long"]
    fn fleet_of_fifty_hosts_survives_a_rollout_and_the_loss_of_five_hosts_and_the_leader() {
        passes("fleet", &[]);
    }
}

mod needs_wordpress {
    use super::*;

    #[test]
    #[ignore = "it needs the packages of WordPress and MariaDB: tests/run long"]
    fn wordpress_keeps_a_post_and_an_upload() {
        passes("wordpress", &[]);
    }

    mod needs_oracle {
        use super::*;

        #[test]
        #[ignore = "it needs Docker and the packages of WordPress and MariaDB: tests/run long"]
        fn wordpress_in_local_folders_moves_from_docker_and_restores_the_same_files() {
            passes("move-folders", &[]);
        }
    }
}

mod needs_backends {
    use super::*;

    #[test]
    #[ignore = "it needs the packages of PostgreSQL, RabbitMQ and etcd: tests/run long"]
    fn backends_keep_their_data_through_the_commands_of_compose() {
        passes("backends", &[]);
    }
}

mod needs_backups {
    use super::*;

    /// Together, these seeds take every kind of step.
    #[test]
    #[ignore = "it takes a quarter of an hour, and needs MinIO: tests/run long"]
    fn life_of_a_project_with_backups_in_minio_matches_the_model() {
        passes("life", &["--first", "2267", "--sequences", "6"]);
    }

    mod needs_redis {
        use super::*;

        mod full {
            use super::*;

            #[test]
            fn volumes_fail_over_together_after_a_power_loss() {
                passes("volume-failover", &["--small", "--rounds", "1", "--data", "1"]);
            }

            #[test]
            fn volumes_fail_over_after_a_failed_disk_and_a_death_in_a_reboot() {
                passes("volume-failover", &["--small", "--first", "10", "--rounds", "2", "--data", "1"]);
            }
        }

        /// One test with all rounds would exceed the limit of an hour.
        mod needs_wordpress {
            use super::*;

            #[test]
            #[ignore = "it takes half an hour, and needs WordPress and MinIO: tests/run long"]
            fn volumes_fail_over_without_a_person_unless_their_backup_is_old() {
                passes("volume-failover", &["--rounds", "10"]);
            }

            #[test]
            #[ignore = "it takes half an hour, and needs WordPress and MinIO: tests/run long"]
            fn volumes_fail_over_with_the_default_times_and_stay_in_short_faults() {
                passes("volume-failover", &["--first", "10", "--rounds", "5", "--hiccups"]);
            }
        }
    }
}

mod needs_applications {
    use super::*;

    mod waiting {
        use super::*;

        #[test]
        #[ignore = "it takes half an hour, and needs gunicorn and PostgreSQL: tests/run long"]
        fn outside_client_fails_only_while_wharf_reports_a_problem() {
            passes("outages", &["--part", "1/2"]);
        }

        #[test]
        #[ignore = "it takes half an hour, and needs gunicorn and PostgreSQL: tests/run long"]
        fn outside_client_fails_only_while_wharf_reports_a_problem_in_the_other_faults() {
            passes("outages", &["--part", "2/2"]);
        }

        #[test]
        #[ignore = "it takes half an hour, and needs gunicorn and PostgreSQL: tests/run long"]
        fn outside_client_with_rare_errors_causes_no_problem_and_no_rollback() {
            passes("calm", &[]);
        }

        mod needs_backups {
            use super::*;

            #[test]
            #[ignore = "it needs PostgreSQL and MinIO: tests/run long"]
            fn outside_client_follows_the_guides_with_minio() {
                passes("follow", &[]);
            }
        }
    }
}
