//! The real actor and its threads, with a mocked member and a directory.

use crate::cluster::{apply, config, empty_machine, put};
use rusd_backup::{Member, Sample, Settings};
use rusd_backup_archive::segment::{Entry, Mark, Segment};
use rusd_backup_archive::{Access, Catalog, Objects, Recipients, Result, Store, base, time};
use rusd_messages::{Clock, Reply, Stop, Tick};
use rusd_proto::ids::RequestId;
use rusd_proto::request::encode;
use rusd_state::StateMachine;
use rusd_storage::ReadAt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

struct Mock {
    state: Mutex<(StateMachine, Vec<Entry>)>,
    hold: AtomicU64,
    clock: Clock,
}

impl Mock {
    fn write(&self) {
        let (machine, log) = &mut *self.state.lock().unwrap();
        let number = log.len() as u64 + 1;
        let entry = Entry {
            term: 1,
            is_conf_change: false,
            data: encode(RequestId(number), put(number, number, 0)),
        };
        apply(machine, &entry);
        log.push(entry);
    }
}

impl Member for Mock {
    fn sample(&self) -> Sample {
        let (machine, log) = &*self.state.lock().unwrap();
        Sample {
            mark: Mark {
                index: log.len() as u64,
                time_ms: time::now_ms(),
                revision: machine.keys().revision().0,
                keys: machine.sizes().keys,
                since_ms: 0,
            },
            leader: Some(1),
            members: 1,
            ..Sample::default()
        }
    }

    fn hold(&self, index: u64) {
        self.hold.store(index, Ordering::SeqCst);
    }

    fn entries(&self, after: u64, through: u64, _: u64) -> Result<Option<Vec<Entry>>> {
        Ok(Some(
            self.state.lock().unwrap().1[after as usize..through as usize].to_vec(),
        ))
    }

    fn commit_index(&self) -> Option<u64> {
        Some(self.sample().mark.index)
    }

    fn describe(&self, _: &mut Segment) {}

    fn pin(&self) -> Result<base::Source> {
        Ok(base::Source {
            snapshot: rusd_etcd_files::snapshot_of(&self.state.lock().unwrap().0).unwrap(),
            digest: Default::default(),
            time_ms: time::now_ms(),
        })
    }

    fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }
}

#[test]
fn the_actor_holds_the_log_at_once_and_uploads_what_follows() {
    let directory = tempfile::tempdir().unwrap();
    let location = format!("file://{}", directory.path().display())
        .parse()
        .unwrap();
    let store = Store::open(&location, Access::Restore).unwrap();
    let member = Arc::new(Mock {
        state: Mutex::new((empty_machine(), Vec::new())),
        hold: AtomicU64::new(u64::MAX),
        clock: Clock::start(),
    });
    member.write();
    let system = actix::System::new();
    let arbiter = system.block_on(async { actix::Arbiter::new() });
    let settings = Settings {
        config: config(),
        location,
        recipients: Recipients::default(),
        lower_priority: || {},
    };
    let (mailbox, ports) = rusd_backup::mailbox();
    rusd_backup::start(
        mailbox,
        &arbiter.handle(),
        settings,
        Default::default(),
        member.clone(),
    )
    .unwrap();
    assert_eq!(member.hold.load(Ordering::SeqCst), 0);
    let (_sender, pause) = flume::bounded::<()>(0);
    let reaches = |index| {
        (0..6_000).any(|_| {
            let _coalesced = ports.tick.tell(Tick { now_ms: 0 });
            let _timeout = pause.recv_timeout(Duration::from_millis(10));
            let windows = Catalog::new(store.list(None).unwrap()).windows();
            windows.iter().any(|window| window.end.index == index)
        })
    };
    assert!(reaches(1));
    (0..99).for_each(|_| member.write());
    assert!(reaches(100));
    let (reply, stopped) = Reply::channel();
    ports.stop.tell(Stop { reply }).unwrap();
    stopped.wait().unwrap();
    arbiter.stop();
}
