//! How the limit of open files is divided between clients, peers, probes and the server's own files.

use super::ServeError;
use rusd_messages::MemoryBudget;
use tokio::sync::Semaphore;

/// Connections of other members: each needs a few, and one for every renewal of a lease that it forwards at a time. The
/// least of them are among the reserved files.
const PEER_CONNECTIONS_MIN: usize = 64;
const PEER_CONNECTIONS_MAX: usize = 768;
/// Files kept back from connections: the log, the engine, the listeners (V-11).
pub(super) const RESERVED_FILES: u64 = 150;

/// A sixteenth of the files of this process, within bounds.
pub(super) fn peer_connection_limit() -> usize {
    let share = rusd_process::open_files_limit().and_then(|limit| usize::try_from(limit / 16).ok());
    share
        .unwrap_or(usize::MAX)
        .clamp(PEER_CONNECTIONS_MIN, PEER_CONNECTIONS_MAX)
}

/// Connections over the limit: once for the client listeners, and once for the metrics listeners. The least of them are
/// among the reserved files.
const RESERVE_CONNECTIONS_MIN: usize = 4;
const RESERVE_CONNECTIONS_MAX: usize = 64;

/// A 64th of the files of this process, within bounds.
pub(super) fn reserve_connections() -> usize {
    let share = rusd_process::open_files_limit().and_then(|limit| usize::try_from(limit / 64).ok());
    share
        .unwrap_or(usize::MAX)
        .clamp(RESERVE_CONNECTIONS_MIN, RESERVE_CONNECTIONS_MAX)
}

/// How many client connections the open files and the memory limit always allow.
pub(super) fn connection_limit(budget: &MemoryBudget) -> Result<usize, ServeError> {
    Ok(connections_by_files(budget)?.min(budget.clients.connections))
}

/// How many more they allow while memory is ample.
pub(super) fn extra_connections(budget: &MemoryBudget) -> usize {
    let most = connections_by_files(budget)
        .unwrap_or(0)
        .min(budget.clients.connections_max);
    most.saturating_sub(budget.clients.connections)
}

fn connections_by_files(budget: &MemoryBudget) -> Result<usize, ServeError> {
    match rusd_process::open_files_limit() {
        None => Ok(Semaphore::MAX_PERMITS),
        Some(limit) if limit <= RESERVED_FILES => Err(ServeError::OpenFiles { limit }),
        Some(limit) => Ok(usize::try_from(limit - RESERVED_FILES)
            .unwrap_or(usize::MAX)
            .saturating_sub(peer_connection_limit() - PEER_CONNECTIONS_MIN)
            .saturating_sub(2 * (reserve_connections() - RESERVE_CONNECTIONS_MIN))
            .saturating_sub(rusd_process::Pools::for_machine(budget).later_files())
            .min(Semaphore::MAX_PERMITS)),
    }
}
