//! Four shards in a directory: written, opened again, and read in order.

use store::PartitionConfig;
use store_sharded::{Routing, Sharded};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let base = tempfile::tempdir()?;
    let dir = base.path().join("fruit");
    let config = PartitionConfig::default().cache_size(256);

    store::wait(async {
        let db = Sharded::create(&dir, Routing::hash(4)?, config)?;
        db.put(b"plum", b"blue").await?;
        db.put(b"apple", b"green").await?;
        db.put(b"cherry", b"red").await?;
        db.close().await?;

        let db = Sharded::open(&dir, config)?;
        assert_eq!(db.get(b"plum").await?.as_deref(), Some(&b"blue"[..]));
        let mut scan = db.scan(b"a", Some(b"d")).await?;
        while scan.advance().await? {
            let (key, value) = (scan.key().escape_ascii(), scan.value().escape_ascii());
            println!(
                "{key} is {value}, in shard {}",
                db.routing().shard_of(scan.key())
            );
        }
        Ok(db.close().await?)
    })
}
