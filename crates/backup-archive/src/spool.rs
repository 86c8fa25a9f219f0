//! Uploads a base snapshot so that the member never waits for the store.
//!
//! What the upload holds, a pinned state or a spool file, belongs to a thread that makes no request. That thread asks
//! its guard ten times a second, and lets go when the guard fails.

use crate::base::{Prepared, Written};
use crate::scratch::{Guard, Scratch};
use crate::{ArchiveError, Objects, Result};
use flume::SendTimeoutError;
use std::io::{self, BufWriter, Seek, Write};
use std::path::Path;
use std::time::Duration;

const PIECE_BYTES: usize = 256 << 10;
const GUARD_INTERVAL: Duration = Duration::from_millis(100);

/// A base snapshot in an unnamed local file, compressed and encrypted.
pub struct Spooled {
    file: std::fs::File,
    written: Written,
    guard: Guard,
}

/// A writer that asks a guard before each write.
struct Asking<'a, W>(W, &'a dyn Fn() -> Result<()>);

impl<W: Write> Write for Asking<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.1)().map_err(io::Error::other)?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// The sending end of a pipe. It asks the guard while the other end does not read.
struct Pipe<'a>(flume::Sender<Vec<u8>>, &'a Guard);

impl Write for Pipe<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(PIECE_BYTES);
        let mut piece = bytes[..count].to_vec();
        loop {
            (self.1)().map_err(io::Error::other)?;
            match self.0.send_timeout(piece, GUARD_INTERVAL) {
                Ok(()) => return Ok(count),
                Err(SendTimeoutError::Timeout(back)) => piece = back,
                Err(SendTimeoutError::Disconnected(_)) => {
                    return Err(io::Error::other("the upload has ended"));
                }
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Uploads what `produce` writes on another thread.
fn pump<T: Send>(
    (objects, name): (&dyn Objects, &str),
    (guard, check): (&Guard, &dyn Fn() -> Result<()>),
    produce: impl FnOnce(&mut dyn Write) -> Result<T> + Send,
) -> Result<T> {
    let (sender, pieces) = flume::bounded(2);
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("backup-spool".to_owned());
        let producer = thread.spawn_scoped(scope, move || {
            let mut output = BufWriter::with_capacity(PIECE_BYTES, Pipe(sender, guard));
            let produced = produce(&mut output)?;
            output.flush().map_err(ArchiveError::local)?;
            Ok(produced)
        });
        let (mut producer, mut produced) = (Some(producer.map_err(ArchiveError::local)?), None);
        let sent = objects.stream(name, &mut |output| {
            for piece in pieces.iter() {
                check()?;
                output.write_all(&piece).map_err(ArchiveError::local)?;
            }
            let ended = producer.take().map(|it| {
                it.join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            });
            produced = ended.transpose()?;
            Ok(())
        });
        drop(pieces);
        sent?;
        produced.ok_or_else(|| ArchiveError::local("the store has not taken the object"))
    })
}

impl Prepared {
    /// Writes it to a file in `dir`, and releases the pinned state. `guard` watches the disk until the file is gone.
    pub fn spool(
        self,
        dir: &Path,
        guard: Guard,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<Spooled> {
        let scratch = Scratch::new(dir);
        let mut file = scratch.file()?;
        let mut output = BufWriter::with_capacity(PIECE_BYTES, Asking(&mut file, &*guard));
        let written = self.seal(&mut output, check)?;
        output.flush().map_err(|error| scratch.unwritable(error))?;
        drop(output);
        file.rewind().map_err(|error| scratch.unwritable(error))?;
        Ok(Spooled {
            file,
            written,
            guard,
        })
    }

    /// Uploads it from the pinned state, which is released as soon as `guard` fails.
    pub fn upload(
        self,
        objects: &dyn Objects,
        guard: &Guard,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<Written> {
        let name = self.name();
        pump((objects, &name), (guard, check), |output| {
            self.seal(output, &|| Ok(()))
        })
    }
}

impl Spooled {
    /// Uploads the file, and deletes it. `check` is called between steps, and aborts it by failing.
    pub fn upload(self, objects: &dyn Objects, check: &dyn Fn() -> Result<()>) -> Result<Written> {
        let Self {
            mut file,
            written,
            guard,
        } = self;
        let copy =
            move |output: &mut dyn Write| io::copy(&mut file, output).map_err(ArchiveError::local);
        pump((objects, &written.base.name()), (&guard, check), copy)?;
        Ok(written)
    }
}
