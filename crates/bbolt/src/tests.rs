//! Writer and reader against each other. That bbolt itself agrees with both, `tests/go/backup` shows.
#![allow(clippy::unwrap_used)]

use crate::page::{BRANCH, Header};
use crate::{ReadError, Reader, WriteError, Writer};

type Records = Vec<(Vec<u8>, Vec<u8>)>;

fn records(count: usize, key_bytes: usize, value_bytes: usize) -> Records {
    let record = |n| {
        (
            format!("{n:0key_bytes$}").into_bytes(),
            vec![n as u8; value_bytes],
        )
    };
    (0..count).map(record).collect()
}

fn write(records: &Records) -> Vec<u8> {
    let (mut writer, mut body) = (Writer::default(), Vec::new());
    for (key, value) in records {
        writer.put(key, value).unwrap();
        body.extend(writer.take());
    }
    writer.end_bucket(b"full").unwrap();
    writer.end_bucket(b"empty").unwrap();
    let (head, rest) = writer.finish().unwrap();
    let file = [head.encode(), body, rest].concat();
    assert_eq!(file.len() as u64, head.file_bytes());
    file
}

fn read(file: Vec<u8>) -> Result<Records, ReadError> {
    let (reader, mut records) = (Reader::open(&file)?, Vec::new());
    for bucket in reader.buckets()? {
        reader.scan(&bucket, |key, value| {
            records.push((key.to_vec(), value.to_vec()));
            Ok::<_, ReadError>(())
        })?;
    }
    Ok(records)
}

fn branches(file: &[u8]) -> impl Iterator<Item = Header> {
    let behind = |page: &Header| {
        Header::read(&file[(page.number as usize + page.overflow as usize + 1) * 4096..])
    };
    std::iter::successors(Header::read(file), behind).filter(|page| page.kind == BRANCH)
}

#[test]
fn trees_of_every_shape_are_read_back_and_no_branch_has_one_child() {
    let deep = (0..70).map(|count| (count, 1900, 1900));
    for (count, key, value) in deep.chain([(20_000, 17, 30), (9, 32 << 10, 0), (3, 1, 1 << 20)]) {
        let records = records(count, key, value);
        let file = write(&records);
        assert!(branches(&file).all(|branch| branch.count >= 2), "{count}");
        assert!(read(file).unwrap() == records, "{count}");
    }
}

#[test]
fn values_of_half_a_page_waste_little() {
    assert!(write(&records(1000, 17, 2100)).len() < 2_500_000);
}

#[test]
fn reserved_pages_suffice_and_few_stay_free() {
    let sizes = (0..4200).step_by(97).chain([4046, 4047, 70_000]);
    let cases =
        sizes.flat_map(|size| [0, 1, 2, 2_000_000 / (size + 33)].map(|count| (count, size)));
    for (count, size) in cases {
        let (mut writer, records) = (Writer::default(), records(count, 17, size));
        writer.end_bucket(b"empty").unwrap();
        let head = writer.reserve(count as u64, (count * (17 + size)) as u64, 18);
        for (key, value) in &records {
            writer.put(key, value).unwrap();
        }
        writer.end_bucket(b"full").unwrap();
        let (found, pages) = writer.finish().unwrap();
        assert_eq!(found, head, "{count} of {size}");
        assert!(pages.len() <= count * (33 + size) * 103 / 100 + 6 * 4096);
        assert!(read([head.encode(), pages].concat()).unwrap() == records);
    }
}

#[test]
fn what_bbolt_cannot_hold_is_refused() {
    let mut writer = Writer::default();
    assert_eq!(writer.put(b"", b""), Err(WriteError::Order));
    writer.put(b"b", b"").unwrap();
    assert_eq!(writer.put(b"b", b""), Err(WriteError::Order));
    assert_eq!(
        writer.put(&[b'c'; 40_000], b""),
        Err(WriteError::TooLarge(40_000, 0))
    );
}

#[test]
fn either_meta_will_do() {
    for (damaged, is_read) in [(&[0][..], true), (&[1], true), (&[0, 1], false)] {
        let mut file = write(&records(3, 1, 1));
        damaged.iter().for_each(|page| file[page * 4096 + 40] ^= 1);
        assert_eq!(read(file).is_ok(), is_read);
    }
}

#[test]
fn damage_is_named() {
    let file = write(&records(100, 8, 100));
    let branch = branches(&file).next().unwrap().number as usize;
    let (leaf, first_child) = (3 * 4096, branch * 4096 + 24);
    for (at, byte, reason) in [
        (leaf, 9, "wrong page ID"),
        (leaf + 8, 4, "neither"),
        (leaf + 10, 1, "invalid offset"),
        (leaf + 15, 1, "ends outside"),
        (leaf + 16, 1, "mixes"),
        (first_child, 200, "lies outside"),
        (first_child, 4, "out of order"),
        (first_child, branch as u8, "more than once"),
    ] {
        let mut file = file.clone();
        file[at] = byte;
        let error = read(file).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    assert!(matches!(
        read(file[..leaf].to_vec()),
        Err(ReadError::Short { .. })
    ));
}

#[test]
fn a_scan_continues_after_any_key() {
    let records = records(700, 300, 10);
    let file = write(&records);
    let reader = Reader::open(&file).unwrap();
    let buckets = reader.buckets().unwrap();
    let bucket = buckets.iter().find(|found| found.name == b"full").unwrap();
    for (at, (after, _)) in records.iter().enumerate() {
        let mut rest = records[at + 1..].iter();
        let scanned = reader.scan_after(bucket, after, |key, _| {
            assert_eq!(key, rest.next().unwrap().0);
            Ok::<_, ReadError>(())
        });
        scanned.unwrap();
        assert_eq!(rest.len(), 0);
    }
}
