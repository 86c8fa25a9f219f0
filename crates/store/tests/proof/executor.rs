//! Tasks, timers and wake-ups.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::{Duration, Instant};
use store::executor::{Executor, Notify, block_on, now, sleep, spawn, yield_now};

#[test]
fn timers_fire_in_order_on_the_simulated_clock() {
    let fired = Rc::new(RefCell::new(Vec::new()));
    Executor::simulated().block_on(async {
        let start = now();
        for seconds in [3000, 1000, u64::MAX, 2000] {
            let fired = fired.clone();
            spawn(async move {
                sleep(Duration::from_secs(seconds)).await;
                fired.borrow_mut().push((now() - start).as_secs());
            });
        }
        sleep(Duration::from_secs(4000)).await;
    });
    assert_eq!(*fired.borrow(), [1000, 2000, 3000]);
    assert_eq!(
        Rc::strong_count(&fired),
        1,
        "the last task ends with the executor"
    );
}

#[test]
fn a_busy_task_starves_no_timer() {
    let (start, pause) = (Instant::now(), Duration::from_millis(5));
    block_on(async {
        spawn(async {
            loop {
                yield_now().await;
            }
        });
        sleep(pause).await;
    });
    assert!(start.elapsed() >= pause);
}

#[test]
fn tasks_outlast_a_call_and_executors_nest() {
    let executor = Executor::new();
    let (task,) = executor.block_on(async {
        (spawn(async {
            block_on(async { 3 }) + spawn(async { 4 }).await
        }),)
    });
    assert_eq!(executor.block_on(task), 7);
}

#[test]
fn no_wake_up_between_threads_is_lost() {
    let (turn, changed) = (AtomicU32::new(0), Notify::new());
    let play = async |first: u32| {
        for mine in (first..4000).step_by(2) {
            changed.until(|| turn.load(SeqCst) == mine).await;
            turn.fetch_add(1, SeqCst);
            changed.notify_all();
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| block_on(play(0)));
        block_on(play(1));
    });
    assert_eq!(turn.into_inner(), 4000);
}
