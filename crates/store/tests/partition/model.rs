//! Whatever is done to a partition, it and its snapshots answer as a `BTreeMap` and its clones do.

use std::collections::BTreeMap;
use std::rc::Rc;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use store::block::memory::MemoryBlockDevice;
use store::executor::{block_on, yield_now};
use store::{Batch, MAX_KEY_BYTES, Partition, PartitionConfig, Snapshot, WalMode};

use crate::{account, create, records};

const KEYS: u16 = 600;

type Model = BTreeMap<Vec<u8>, Rc<[u8]>>;

#[derive(Clone, Copy, Debug)]
enum Shape {
    Short,
    /// Keys that begin with each other, end in zeros, or are empty.
    Nested,
    /// Long separators with little in common, which make a tree of few records high.
    Long,
    /// Long prefixes that end abruptly.
    Clustered,
}

impl Shape {
    fn key(self, number: u16) -> Vec<u8> {
        let padded = |group: u16, bytes| {
            [
                &(number / group).to_be_bytes()[..],
                &vec![7; bytes],
                &number.to_be_bytes(),
            ]
            .concat()
        };
        match self {
            Self::Short => number.to_be_bytes().to_vec(),
            Self::Nested => format!("{:b}", number + 1)
                .bytes()
                .skip(1)
                .flat_map(|bit| [(bit & 1) * 255; 3])
                .collect(),
            Self::Long => padded(5, MAX_KEY_BYTES - 4),
            Self::Clustered => padded(50, usize::from(number / 50 % 3) * 500),
        }
    }
}

/// Puts, or without a length deletes, of evenly spaced keys.
#[derive(Clone, Debug)]
struct Run {
    first: u16,
    count: usize,
    stride: usize,
    value_bytes: Option<usize>,
}

#[derive(Clone, Debug)]
enum Op {
    Write(Vec<Run>),
    Load(Run),
    Read(u16, Option<u16>),
    Snapshot,
    Release(usize),
    /// Lets a commit get some of its way.
    Yield,
    Flush,
    Compact,
    Reopen {
        closes: bool,
    },
}

fn runs() -> impl Strategy<Value = Run> {
    let edges = select(&[0, 1024, 1025, 4095, 4096, 4097, 32768, 32769, 70_000][..]);
    let bytes = prop_oneof![
        0..40_usize,
        0..1025_usize,
        900..1025_usize,
        1025..6000_usize,
        edges
    ];
    let count = prop_oneof![1..4_usize, 1..40_usize, 1..600_usize];
    let first = prop_oneof![1 => Just(0), 5 => 0..KEYS];
    (
        first,
        count,
        select(&[1, 1, 2, 37][..]),
        option::weighted(0.65, bytes),
    )
        .prop_map(|(first, count, stride, value_bytes)| Run {
            first,
            count: count.min(300_000 / (value_bytes.unwrap_or(0) + 1)),
            stride,
            value_bytes,
        })
}

fn ops() -> impl Strategy<Value = Op> {
    prop_oneof![
        10 => vec(runs(), 0..4).prop_map(Op::Write),
        1 => runs().prop_map(Op::Load),
        4 => (0..KEYS, option::of(0..KEYS)).prop_map(|(start, end)| Op::Read(start, end)),
        2 => Just(Op::Snapshot),
        1 => (0..2_usize).prop_map(Op::Release),
        2 => Just(Op::Yield),
        4 => Just(Op::Flush),
        1 => Just(Op::Compact),
        1 => any::<bool>().prop_map(|closes| Op::Reopen { closes }),
    ]
}

fn configs() -> impl Strategy<Value = PartitionConfig> {
    let modes = select(&[WalMode::None, WalMode::PerOp][..]);
    (
        select(&[0, 8, 100, 4096][..]),
        select(&[20_000, 200_000, 1 << 22][..]),
        modes,
    )
        .prop_map(|(pages, bytes, mode)| {
            PartitionConfig::default()
                .cache_size(pages)
                .write_buffer_bytes(bytes)
                .wal_mode(mode)
                .wal_pages(64)
        })
}

struct World {
    db: Partition,
    device: MemoryBlockDevice,
    config: PartitionConfig,
    shape: Shape,
    model: Model,
    snapshots: Vec<(Snapshot, Model)>,
    values_made: u32,
}

impl World {
    /// Applies `run` to the model, and adds it to `batch`.
    fn expand(&mut self, run: &Run, batch: &mut Batch) {
        for number in (run.first..KEYS).step_by(run.stride).take(run.count) {
            let key = self.shape.key(number);
            if let Some(bytes) = run.value_bytes {
                self.values_made += 1;
                let value = &self.values_made.to_le_bytes()[..3].repeat(bytes / 3 + 1)[..bytes];
                batch.put(&key, value);
                self.model.insert(key, value.into());
            } else {
                batch.delete(&key);
                self.model.remove(&key);
            }
        }
    }

    async fn apply(mut self, op: Op) -> Self {
        let mut batch = Batch::new();
        match op {
            Op::Write(runs) => {
                runs.iter().for_each(|run| self.expand(run, &mut batch));
                self.db.batch(&batch).await.unwrap();
            }
            Op::Load(run) => {
                self.expand(
                    &Run {
                        value_bytes: run.value_bytes.or(Some(1)),
                        ..run
                    },
                    &mut batch,
                );
                let sorted: BTreeMap<_, _> = batch
                    .iter()
                    .map(|(key, value)| (key, value.unwrap()))
                    .collect();
                self.db.bulk_load(sorted).await.unwrap();
            }
            Op::Read(start, end) => self.compare(start, end).await,
            Op::Snapshot => self
                .snapshots
                .push((self.db.snapshot().unwrap(), self.model.clone())),
            Op::Release(at) if at < self.snapshots.len() => drop(self.snapshots.remove(at)),
            Op::Release(_) | Op::Yield => yield_now().await,
            Op::Flush => {
                self.db.flush().await.unwrap();
                assert_eq!(self.db.stats().keys, self.model.len() as u64);
                assert!(self.db.stats().pending_pages == 0 || !self.snapshots.is_empty());
            }
            Op::Compact => self.db.compact().await.unwrap(),
            Op::Reopen { closes } => {
                self.compare(0, None).await;
                self.snapshots.clear();
                if closes {
                    self.db.close().await
                } else {
                    self.db.sync().await
                }
                .unwrap();
                drop(self.db);
                self.db = Partition::open_with(self.device.clone(), self.config)
                    .await
                    .unwrap();
                assert!(!self.db.recovery().fell_back);
            }
        }
        self
    }

    async fn compare(&self, first: u16, end: Option<u16>) {
        let (start, end) = (self.shape.key(first), end.map(|end| self.shape.key(end)));
        let now = self.db.snapshot().unwrap();
        let earlier = self
            .snapshots
            .iter()
            .map(|(snapshot, model)| (snapshot, model));
        for (snapshot, model) in earlier.chain([(&now, &self.model)]) {
            let within = model
                .range(start.clone()..)
                .take_while(|(key, _)| end.as_ref().is_none_or(|end| *key < end));
            let mut expected: Vec<_> = within
                .map(|(key, value)| (key.clone(), value.to_vec()))
                .collect();
            assert!(records(snapshot.scan(&start, end.as_deref()).await).await == expected);
            expected.reverse();
            assert!(records(snapshot.scan_back(&start, end.as_deref()).await).await == expected);
            for key in (first % 17..KEYS)
                .step_by(17)
                .map(|number| self.shape.key(number))
            {
                assert!(
                    snapshot.get(&key).await.unwrap().as_deref()
                        == model.get(&key).map(|value| &**value)
                );
            }
        }
    }
}

proptest! {
    #[test]
    fn a_partition_and_its_snapshots_are_ordered_maps(
        config in configs(),
        shape in select(&[Shape::Short, Shape::Nested, Shape::Long, Shape::Clustered][..]),
        ops in vec(ops(), 1..60),
    ) {
        block_on(async {
            let (db, device) = create(config).await;
            let (model, snapshots) = Default::default();
            let mut world = World { db, device, config, shape, model, snapshots, values_made: 0 };
            let mut checked = 0;
            for op in ops.into_iter().chain([Op::Reopen { closes: true }, Op::Read(0, None)]) {
                world = world.apply(op).await;
                let generation = world.db.stats().generation;
                if std::mem::replace(&mut checked, generation) != generation {
                    account(&world.db).await;
                }
            }
        });
    }
}
