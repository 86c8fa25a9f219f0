//! The write scheduler: golden scripts, a simulated cluster, and floods on a real member.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod bursts;
mod cluster;
mod floods;
mod runner;
mod simulation;

use rusd_api::{ClientId, ClientKey, ConnectionId};

fn key(client: u64, connection: u64) -> ClientKey {
    ClientKey {
        client: ClientId(client),
        connection: ConnectionId(connection),
    }
}

rusd_kit::run_dir!("tests/fairness/scripts", runner::Runner::new(), [
    canceled_writes
    express_lane
    floor
    full_queue
    held_writes
    lost_writes
    turns
    window
]);
