//! Exhaustive checks of what rusd adds to Raft. `docs/dev/models.md` has the bounds and the assumptions.

mod admission;
mod check;
mod early_apply;
mod follower_read;
mod forwarded_renewal;
mod log;
mod older_copy;
mod peer_keys;
mod raft;
mod read_lease;
mod reproposal;
