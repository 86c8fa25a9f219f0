//! The task that writes the log, one frame at a time.

use super::groups::Duty;
use super::{Shared, frame};
use crate::executor::{sleep, yield_now};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

pub(super) struct Writer(pub(super) Arc<Shared>);

impl Writer {
    pub(super) async fn run(self) {
        if let Err(error) = self.serve().await {
            self.end(error);
        }
    }

    async fn serve(&self) -> io::Result<()> {
        let duty = || self.0.groups.lock().duty();
        loop {
            let present = duty();
            let mut changed = pin!(self.0.to_writer.until(|| duty() != present));
            match present {
                Duty::Rest => changed.await,
                Duty::WriteWithin(interval) => {
                    let mut due = pin!(sleep(interval));
                    poll_fn(|context| match due.as_mut().poll(context) {
                        Poll::Pending => changed.as_mut().poll(context),
                        ready => ready,
                    })
                    .await;
                    self.0.groups.lock().hurry();
                }
                Duty::Write => self.write_group().await?,
                Duty::End => return Ok(()),
            }
        }
    }

    async fn write_group(&self) -> io::Result<()> {
        let region = self.0.groups.lock().region;
        let Some(group) = self.0.groups.lock().take() else {
            return Ok(());
        };
        for (position, part) in region.frames(group.start, group.records.len()) {
            let frame = frame::encode(region.salt, position, &group.records, part);
            let write = match &*self.0.device.lock() {
                Some(device) => device.write_durable(region.page_of(position), Arc::new(frame)),
                None => return Ok(()),
            };
            write.await?;
        }
        self.0.groups.lock().written(&group);
        self.0.from_writer.notify_all();
        // Those just answered join the next group. Otherwise writers would settle into two groups that take turns.
        yield_now().await;
        Ok(())
    }

    fn end(&self, reason: io::Error) {
        self.0.groups.lock().close();
        self.0.device.lock().take();
        self.0.end.get_or_init(|| reason);
        self.0.from_writer.notify_all();
    }
}

/// Nobody is left waiting, even if the executor goes first.
impl Drop for Writer {
    fn drop(&mut self) {
        self.end(io::Error::new(io::ErrorKind::BrokenPipe, "closed"));
    }
}
