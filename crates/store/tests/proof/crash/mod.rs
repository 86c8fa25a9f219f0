//! The crash simulation.
//!
//! | what happens | what a partition may do |
//! |---|---|
//! | kills and power failures | open to a prefix with all that was acknowledged |
//! | `EIO`, `ENOSPC` | fail with that error; then the same |
//! | a page rots at rest | hold everything, report damage, or say that it fell back to a prefix |
//! | the device lies about a write or a flush | report damage, or open to any prefix: a lost write may not show |
//!
//! The seeds are fixed. `STORE_TEST_SEEDS=5000..90000` runs others, and a failure says which one repeats it.

mod oracle;
mod planted;
mod workload;
mod world;

pub use workload::MODES;

use oracle::Violation;
use planted::Bug;
use std::io::ErrorKind;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use store::Error;
use store::block::simulated::{Fault, Survivors};
use store::block::{DeviceKind, PAGE_BYTES};
use store::executor::{Executor, block_on};
use world::World;

const ALL: usize = usize::MAX;

fn simulate(
    seeds: Range<u64>,
    rung: DeviceKind,
    story: impl Fn(&mut World) -> Result<(), Violation>,
) {
    let seeds = std::env::var("STORE_TEST_SEEDS").map_or(seeds, |text| {
        let (start, end) = text
            .split_once("..")
            .expect("STORE_TEST_SEEDS is a range, such as 7..8");
        start.parse().unwrap()..end.parse().unwrap()
    });
    let (mut images, mut height) = (0, 0);
    for seed in seeds.clone() {
        let mut world = World::new(seed, rung);
        let outcome = catch_unwind(AssertUnwindSafe(|| story(&mut world)));
        assert!(
            matches!(outcome, Ok(Ok(()))),
            "STORE_TEST_SEEDS={seed}..{}: {outcome:?}",
            seed + 1
        );
        images += world.images;
        height = height.max(world.height_max);
    }
    println!("seeds {seeds:?} on {rung}: {images} images, trees of up to {height} levels");
    assert!(
        seeds.count() < 100 || height >= 3,
        "the workload has become too small"
    );
}

/// Each process but the first recovers from a kill or a power failure, and may meet either while it does.
fn crashes(world: &mut World, images: usize) -> Result<(), Violation> {
    for _ in 0..2 {
        world.run_process()?;
        world.run_process()?;
        world.fail_power(images)?;
    }
    Ok(())
}

/// Runs processes until one of `faults` has struck.
fn suffer(world: &mut World, faults: [Fault; 4]) -> Result<Fault, Violation> {
    let (fault, spared_max) = (faults[world.rng.usize(..4)], 4 << world.rng.u32(..4));
    for _ in 0..100 {
        world.device.inject(fault, world.rng.u64(..spared_max));
        world.run_process()?;
        if world.device.heal() {
            return Ok(fault);
        }
    }
    panic!("{fault:?} never strikes");
}

fn is_damage(violation: &Violation) -> bool {
    matches!(
        violation,
        Violation::FellBack | Violation::Failed(Error::Corrupt { .. })
    )
}

#[test]
fn every_prefix_at_every_moment_keeps_what_was_acknowledged() {
    simulate(0..24, DeviceKind::Memory, |world| crashes(world, ALL));
}

#[test]
fn random_crashes_keep_what_was_acknowledged() {
    simulate(1000..2200, DeviceKind::Memory, |world| crashes(world, 4));
}

#[test]
fn errors_of_the_device_lose_nothing_that_was_acknowledged() {
    simulate(3000..3600, DeviceKind::Memory, |world| {
        world.run_process()?;
        world.excuses = |violation| {
            matches!(violation, Violation::Failed(Error::Io(error))
                if error.kind() == ErrorKind::StorageFull || error.to_string().ends_with("(os error 5)"))
        };
        let fault = suffer(
            world,
            [
                Fault::ReadError,
                Fault::ShortWrite,
                Fault::FlushError,
                Fault::NoSpace,
            ],
        )?;
        world.excuses = |_| false;
        world.examine(world.image(), world.device.now())?;
        if fault == Fault::FlushError {
            // The file device has the kernel forget what it could not write.
            let survivors = Survivors::Sectors(world.rng.u64(..));
            world.restart(world.device.now(), survivors);
        }
        world.run_process()?;
        world.fail_power(6)
    });
}

#[test]
fn a_device_that_lies_never_yields_a_state_that_never_was() {
    simulate(4000..4600, DeviceKind::Memory, |world| {
        Executor::simulated().block_on(world.work())?;
        world.excuses = |violation| is_damage(violation) || matches!(violation, Violation::Lost);
        suffer(
            world,
            [
                Fault::DroppedFlush,
                Fault::LostWrite,
                Fault::MisdirectedWrite,
                Fault::BitRot,
            ],
        )?;
        world.fail_power(6)?;
        world.run_process()?;
        world.fail_power(2)
    });
}

#[test]
fn rot_in_any_page_is_harmless_or_reported() {
    simulate(5000..5060, DeviceKind::Memory, |world| {
        Executor::simulated().block_on(world.work())?;
        world.excuses = is_damage;
        let intact = world.image();
        intact.written().try_for_each(|page| {
            let (mut image, reach) = (
                intact.clone(),
                if world.rng.bool() { 128 } else { PAGE_BYTES },
            );
            image.page_mut(page)[world.rng.usize(..reach)] ^= 1 << world.rng.u32(..8);
            world.examine(image, world.device.now())
        })
    });
}

/// The writes go to a real file and are recorded as they complete; each image is written to another and opened there.
#[test]
fn power_failures_replayed_on_real_files_keep_what_was_acknowledged() {
    for (first, rung) in [
        (6000, DeviceKind::DirectFixed),
        (6003, DeviceKind::Direct),
        (6006, DeviceKind::Buffered),
    ] {
        simulate(first..first + 3, rung, |world| {
            (0..2).try_for_each(|_| block_on(world.work()).and_then(|()| world.fail_power(15)))
        });
    }
}

#[test]
fn planted_bugs_are_found() {
    for bug in [
        Bug::SkipFlush,
        Bug::MetaFirst,
        Bug::ReuseEarly,
        Bug::UnsyncedLog,
    ] {
        let is_found = |seed: &u64| {
            let mut world = World::new(*seed, DeviceKind::Memory);
            Executor::simulated().block_on(world.work()).unwrap();
            world.bug = Some(bug);
            if bug != Bug::UnsyncedLog {
                // These have to be found by the harm that they do to the tree.
                world.excuses = |violation| !is_damage(violation);
            }
            crashes(&mut world, 8).is_err()
        };
        let found = (0..30).filter(is_found).count();
        println!("{bug:?}: found by {found} of 30 seeds");
        assert!(found >= 5, "{bug:?}");
    }
}

#[test]
fn a_seed_decides_everything() {
    let run = || {
        let mut world = World::new(2, DeviceKind::Memory);
        crashes(&mut world, 0).unwrap();
        let image = world.image();
        image
            .written()
            .map(|page| *image.page(page))
            .collect::<Vec<_>>()
    };
    assert!(run().len() > 10 && run() == run());
}
