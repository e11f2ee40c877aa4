//! The argument of `wharf add`.

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Block {
    /// PostgreSQL with a primary and two standbys, and automatic failover
    Postgres,
    /// S3 storage with a copy of each object on three hosts
    Garage,
}
