//! Whatever can go wrong in members and between them, one thing after the other, while clients write, read and watch on
//! all of them. In the end everything that they were told has to be explained by one store.
//!
//! `RUSD_TEST_SIZE` says for how many seconds, `RUSD_TEST_MEMBERS` on how many members, and `RUSD_TEST_SEED` repeats
//! a run's choices.

use crate::behaviour::{first_write, hash, insist, read};
use crate::load::Load;
use crate::support::PATIENCE;
use crate::support::cluster::Cluster;
use crate::support::relay::Flow;
use crate::tenant::Tenant;
use crate::transfer::{SHORT_LOG, leave_behind, lose_storage};
use crate::watcher::Watcher;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rusd_history::{Event, by_key, by_revision};
use std::time::{Duration, Instant};
use tokio::sync::watch;

const SECONDS: u64 = 10;
/// Requests that must be answered between two faults.
const BETWEEN: usize = 50;

/// What goes wrong, until it is mended.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// kill -9 of one, or of several at once.
    Kill(usize),
    /// SIGTERM of one.
    Stop,
    /// SIGSTOP of one.
    Pause,
    /// The disk of one stands still.
    Hang,
    /// The disk of one fails, which ends it.
    Break,
    /// One is killed, and its storage engine spoilt.
    LoseStorage,
    /// One is cut off until it needs a snapshot.
    FallBehind,
    /// The majority and the others do not hear each other: of three, one is alone.
    Split(Flow),
    /// Nobody hears it.
    Mute(Flow),
    /// It hears nobody.
    Deafen(Flow),
    /// Two do not hear each other, and all others hear both.
    Part(Flow),
    /// One of two does not hear the other.
    PartOneWay(Flow),
    /// Nobody hears anybody.
    Shatter(Flow),
}

/// What is there twice happens twice as often.
const FAULTS: &[Fault] = &[
    Fault::Kill(1),
    Fault::Kill(1),
    Fault::Kill(2),
    Fault::Kill(3),
    Fault::Stop,
    Fault::Pause,
    Fault::Pause,
    Fault::Hang,
    Fault::Hang,
    Fault::Break,
    Fault::LoseStorage,
    Fault::FallBehind,
    Fault::FallBehind,
    Fault::FallBehind,
    Fault::Split(Flow::Cut),
    Fault::Split(Flow::Held),
    Fault::Mute(Flow::Cut),
    Fault::Mute(Flow::Held),
    Fault::Deafen(Flow::Cut),
    Fault::Deafen(Flow::Held),
    Fault::Part(Flow::Cut),
    Fault::Part(Flow::Held),
    Fault::PartOneWay(Flow::Cut),
    Fault::PartOneWay(Flow::Held),
    Fault::Shatter(Flow::Cut),
];

impl Fault {
    /// It happens to the first of these members, or to the first few.
    fn begin(self, cluster: &mut Cluster, members: &[usize]) {
        let (one, others) = members.split_at(1);
        let (minority, majority) = members.split_at((members.len() - 1) / 2);
        let relay = &cluster.relay;
        match self {
            Self::Split(flow) => relay.set_between(minority, majority, flow),
            Self::Mute(flow) => relay.set(one, others, flow),
            Self::Deafen(flow) => relay.set(others, one, flow),
            Self::Part(flow) => relay.set_between(one, &others[..1], flow),
            Self::PartOneWay(flow) => relay.set(one, &others[..1], flow),
            Self::Shatter(flow) => relay.set(members, members, flow),
            Self::Kill(count) => members[..count]
                .iter()
                .for_each(|member| cluster.kill(*member)),
            Self::LoseStorage => lose_storage(cluster, one[0]),
            Self::FallBehind => relay.isolate(one[0], Flow::Cut),
            Self::Stop => drop(cluster.stop(one[0])),
            Self::Pause => cluster.pause(one[0]),
            Self::Hang => cluster.hang_disk(one[0]),
            Self::Break => cluster.break_disk(one[0]),
        }
    }

    /// All is as before.
    fn end(self, cluster: &mut Cluster, members: &[usize]) {
        match self {
            Self::Kill(count) => members[..count]
                .iter()
                .for_each(|member| cluster.launch(*member)),
            Self::Stop => cluster.launch(members[0]),
            Self::LoseStorage => cluster.restart(members[0]),
            Self::Pause => cluster.resume(members[0]),
            Self::Hang => cluster.mend_disk(members[0]),
            Self::Break => {
                // Unless it had nothing to write.
                cluster.kill(members[0]);
                cluster.mend_disk(members[0]);
                cluster.launch(members[0]);
            }
            _ => cluster.relay.heal(),
        }
    }
}

/// Has a member that is cut off get a snapshot, and breaks in at some moment of that.
async fn disturb_a_snapshot(cluster: &mut Cluster, members: &[usize], rng: &mut StdRng) {
    leave_behind(cluster, members[0]).await;
    cluster.relay.heal();
    tokio::time::sleep(Duration::from_millis(rng.random_range(0..500))).await;
    let fault = *[Fault::Kill(1), Fault::Kill(3), Fault::Split(Flow::Cut)]
        .choose(rng)
        .unwrap();
    fault.begin(cluster, members);
    fault.end(cluster, members);
}

/// Has a member compact what all watchers have seen, and defragment, whatever comes of it. Returns that revision.
async fn tidy(cluster: &Cluster, member: usize, watchers: &[Watcher]) -> i64 {
    let revision = watchers.iter().map(Watcher::reached).min().unwrap();
    let mut client = cluster.client(member).await;
    tokio::spawn(async move {
        let _may_fail = (
            client.compact(revision, None).await,
            client.defragment().await,
        );
    });
    revision
}

/// Lets things go wrong until the time is over. Returns the revision through which history may be compacted.
async fn torment(
    cluster: &mut Cluster,
    load: &Load,
    watchers: &[Watcher],
    rng: &mut StdRng,
    time: Duration,
) -> i64 {
    let (began, mut compacted) = (Instant::now(), 1);
    while began.elapsed() < time {
        // Half of all faults begin with the leader.
        let first = match rng.random() {
            true => cluster.leader().await,
            false => rng.random_range(0..cluster.size()),
        };
        let members: Vec<usize> = (0..cluster.size())
            .map(|n| (first + n) % cluster.size())
            .collect();
        let fault = *FAULTS.choose(rng).unwrap();
        // Now and then for longer than members wait for each other.
        let longest_ms = if rng.random_ratio(1, 8) {
            12_000
        } else {
            3_000
        };
        let lasts = Duration::from_millis(rng.random_range(100..longest_ms));
        println!(
            "{:?}: {fault:?} of {members:?} for {lasts:?}",
            began.elapsed()
        );
        if rng.random_ratio(1, 3) {
            compacted = tidy(cluster, *members.choose(rng).unwrap(), watchers).await;
        }
        fault.begin(cluster, &members);
        tokio::time::sleep(lasts).await;
        if fault == Fault::FallBehind {
            disturb_a_snapshot(cluster, &members, rng).await;
        }
        fault.end(cluster, &members);
        let ended = Instant::now();
        let goes_on = load.goes_on(BETWEEN, PATIENCE).await;
        assert!(
            goes_on,
            "the cluster does not recover from {fault:?} of {members:?}"
        );
        println!("{BETWEEN} answers after {:?}", ended.elapsed());
    }
    compacted
}

/// Every member has the same, and its watcher saw it all.
async fn agreed(cluster: &Cluster, watchers: Vec<Watcher>, compacted: i64) -> Vec<Event> {
    // Hashes depend on it, and the last compaction may still be on its way.
    let _done_already = cluster
        .patient_client(0)
        .await
        .compact(compacted, None)
        .await;
    let newest = cluster
        .patient_client(0)
        .await
        .get("any", None)
        .await
        .unwrap();
    let revision = newest.header().unwrap().revision();
    let mut hashes = Vec::new();
    let mut histories = Vec::new();
    for (member, watcher) in watchers.into_iter().enumerate() {
        hashes.push(hash(&mut cluster.patient_client(member).await, revision).await);
        let urls = watch::channel(cluster.urls()[member..=member].to_vec()).1;
        let afterwards = Watcher::start_behind(compacted, urls, 0)
            .through(revision)
            .await;
        let meanwhile = watcher.through(revision).await;
        assert!(
            meanwhile
                .iter()
                .filter(|event| event.revision > compacted)
                .eq(&afterwards),
            "the watcher of member {member} saw something else"
        );
        histories.push(meanwhile);
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    assert!(
        histories.iter().all(|history| *history == histories[0]),
        "histories differ"
    );
    histories.swap_remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn kv_r06_kv_r14_w_12_w_20_faults_do_not_show() {
    let seed = rusd_kit::given_seed().unwrap_or_else(rand::random);
    let time = Duration::from_secs(rusd_kit::given_size().unwrap_or(SECONDS));
    println!("seed {seed}, for {time:?}");
    let mut rng = StdRng::seed_from_u64(seed);
    let size: usize = std::env::var("RUSD_TEST_MEMBERS").map_or(3, |it| it.parse().unwrap());
    let mut cluster = Cluster::start_on(true, size, &SHORT_LOG);
    let tenant = Tenant::start(cluster.urls());
    let watchers: Vec<_> = cluster
        .urls()
        .iter()
        .map(|url| Watcher::start(url))
        .collect();
    let load = Load::start(&watch::channel(cluster.urls().to_vec()).1, &mut rng);
    let compacted = torment(&mut cluster, &load, &watchers, &mut rng, time).await;
    println!("{} leases ended in time", tenant.end().await);
    let operations = load.end().await;
    let history = agreed(&cluster, watchers, compacted).await;
    let unanswered = operations
        .iter()
        .filter(|operation| operation.answer.is_none())
        .count();
    println!(
        "{} operations, {unanswered} unanswered, {} writes",
        operations.len(),
        history.len()
    );
    by_revision::check(&operations, &history).unwrap_or_else(|violation| panic!("{violation}"));
    by_key::check(&operations).unwrap_or_else(|violation| panic!("{violation}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn o_08_writes_go_on_whatever_happens_to_the_leader() {
    let mut cluster = Cluster::on_fragile_disks(3);
    let of_one = |fault: &Fault| {
        !matches!(
            fault,
            Fault::Kill(2..) | Fault::Shatter(_) | Fault::FallBehind
        )
    };
    let different = FAULTS.chunk_by(|one, next| one == next).map(|same| same[0]);
    for (fault, n) in different.filter(of_one).zip(0..) {
        let leader = cluster.leader().await;
        let members = [leader, (leader + 1) % 3, (leader + 2) % 3];
        insist(&cluster, &members, "k", &format!("{n}")).await;
        fault.begin(&mut cluster, &members);
        let took = first_write(&cluster, &members[1..]).await;
        println!("{fault:?} of the leader: a write is acknowledged after {took:?}");
        let found = read(&mut cluster.patient_client(members[2]).await, "k").await;
        assert_eq!(found, Some(format!("{n}")));
        fault.end(&mut cluster, &members);
        let took = first_write(&cluster, &members[..1]).await;
        println!("and on the member itself {took:?} after it was mended");
    }
}
