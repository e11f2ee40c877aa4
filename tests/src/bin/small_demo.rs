//! The web server of the demo image without the rest of wharf, so that the clusters of tests copy little.

fn main() -> std::process::ExitCode {
    hello::run()
}
