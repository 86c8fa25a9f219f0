//! Shards as the files of a directory.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use store::block::file::FileBlockDevice;
use store::{Handle, Partition, PartitionConfig};

use crate::error::of_shard;
use crate::{Error, Result, Routing, Sharded};

const ROUTING: &str = "ROUTING";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    Create,
    Open,
}

impl Sharded {
    /// Makes the directory `dir`, which must not exist, with empty shards. `config` is that of each. It blocks until
    /// they are durable; a directory that is left without its file `ROUTING` holds no data, and can be removed.
    pub fn create(
        dir: impl AsRef<Path>,
        routing: Routing,
        config: PartitionConfig,
    ) -> Result<Self> {
        let dir = dir.as_ref();
        fs::create_dir(dir).map_err(of_file(dir))?;
        let sharded = Self::start(dir, routing, config, Start::Create)?;
        write_routing(dir, sharded.routing()).map_err(of_file(dir))?;
        Ok(sharded)
    }

    /// Opens what [`create`](Self::create) has made. It blocks while the shards recover.
    pub fn open(dir: impl AsRef<Path>, config: PartitionConfig) -> Result<Self> {
        let path = dir.as_ref().join(ROUTING);
        let damaged = || io::Error::new(ErrorKind::InvalidData, "damaged, or of another version");
        let routing = fs::read(&path).and_then(|bytes| Routing::decode(&bytes).ok_or_else(damaged));
        Self::start(
            dir.as_ref(),
            routing.map_err(of_file(&path))?,
            config,
            Start::Open,
        )
    }

    fn start(dir: &Path, routing: Routing, config: PartitionConfig, start: Start) -> Result<Self> {
        let shards = (0..routing.shards()).map(|shard| spawn(dir, shard, config, start));
        let shards = shards.collect::<Result<_>>()?;
        Self::from_handles(routing, shards)
    }
}

fn spawn(dir: &Path, shard: usize, config: PartitionConfig, start: Start) -> Result<Handle> {
    let name = format!("shard-{shard:03}");
    let path = dir.join(&name);
    if start == Start::Open {
        // The device would make it.
        fs::metadata(&path).map_err(of_file(&path))?;
    }
    let open = async move || {
        let device = FileBlockDevice::open(path, 0)?;
        match start {
            Start::Create => Partition::create_with(device, config).await,
            Start::Open => Partition::open_with(device, config).await,
        }
    };
    Handle::spawn(&name, open).map_err(of_shard(shard))
}

fn write_routing(dir: &Path, routing: &Routing) -> io::Result<()> {
    let temporary = dir.join(ROUTING).with_extension("tmp");
    let mut file = File::create_new(&temporary)?;
    file.write_all(&routing.encode())?;
    file.sync_all()?;
    fs::rename(temporary, dir.join(ROUTING))?;
    File::open(dir)?.sync_all()?;
    File::open(dir.join(".."))?.sync_all()
}

fn of_file(path: &Path) -> impl FnOnce(io::Error) -> Error {
    |error| Error::File {
        path: path.to_owned(),
        error,
    }
}
