//! Usage as `rusdctl` and `rusdutl` order and print it.

use crate::rusdpb::{Rates, Size};
use crate::text::{self, key_text};
use serde::Serialize;
use std::cmp::{Ordering, Reverse};

/// The rows of a table without `--limit`.
const TABLE_ROWS: usize = 50;

impl Rates {
    /// Orders by operations per second, then by watchers.
    pub fn busiest_first(&self, other: &Self) -> Ordering {
        let operations = |it: &Self| it.reads + it.writes + it.watch_events;
        let by_operations = operations(other).total_cmp(&operations(self));
        by_operations.then(other.watchers.cmp(&self.watchers))
    }
}

impl Size {
    /// Keeps the `count` largest by bytes plus history, largest first. Those of equal size keep their order.
    pub fn keep_largest(sizes: &mut Vec<Self>, count: usize) {
        sizes.sort_by_key(|size| Reverse(size.bytes.saturating_add(size.history_bytes)));
        sizes.truncate(count);
    }
}

/// A key or a prefix in JSON.
#[derive(Debug, Serialize)]
pub struct JsonPrefix {
    prefix: String,
    /// The exact bytes, if they are not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix_hex: Option<String>,
    is_key: bool,
}

impl JsonPrefix {
    /// `is_key` says that `prefix` is one key.
    pub fn new(prefix: &[u8], is_key: bool) -> Self {
        let hex = |_| prefix.iter().map(|byte| format!("{byte:02x}")).collect();
        Self {
            prefix: String::from_utf8_lossy(prefix).into_owned(),
            prefix_hex: str::from_utf8(prefix).err().map(hex),
            is_key,
        }
    }
}

#[derive(Serialize)]
struct JsonSize {
    #[serde(flatten)]
    prefix: JsonPrefix,
    keys: u64,
    bytes: u64,
    history_bytes: u64,
    leased_keys: u64,
}

/// The largest children of a prefix.
#[derive(Debug)]
pub struct Listing {
    /// The whole prefix.
    pub total: Size,
    children: Vec<Size>,
    limit: usize,
    examined: u64,
}

impl Listing {
    /// `limit` is the flag `--limit`. 0 means all children, which is also the default for JSON.
    pub fn new(limit: Option<usize>, is_json: bool) -> Self {
        let limit = match limit {
            None if !is_json => TABLE_ROWS,
            None | Some(0) => usize::MAX,
            Some(limit) => limit,
        };
        Self {
            total: Size::default(),
            children: Vec::new(),
            limit,
            examined: 0,
        }
    }

    /// The most children that it keeps.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Adds the largest of `examined` further children.
    pub fn add(&mut self, children: impl IntoIterator<Item = Size>, examined: u64) {
        self.children.extend(children);
        self.examined = self.examined.saturating_add(examined);
        if self.children.len() / 2 >= self.limit {
            Size::keep_largest(&mut self.children, self.limit);
        }
    }

    /// A JSON array of the children.
    pub fn json(mut self) -> Result<String, String> {
        Size::keep_largest(&mut self.children, self.limit);
        let rows = self.children.iter().map(|size| JsonSize {
            prefix: JsonPrefix::new(&size.prefix, size.is_key),
            keys: size.keys,
            bytes: size.bytes,
            history_bytes: size.history_bytes,
            leased_keys: size.leased_keys,
        });
        text::json(&rows.collect::<Vec<_>>())
    }

    /// A table of the children, the sum of those that are left out, and the total.
    pub fn table(mut self) -> String {
        Size::keep_largest(&mut self.children, self.limit);
        let numbers = |it: &Size| [it.bytes, it.history_bytes, it.keys, it.leased_keys];
        let row = |[bytes, history, keys, leased]: [u64; 4], name| {
            let size = |bytes| text::bytes(i64::try_from(bytes).unwrap_or(i64::MAX));
            [
                size(bytes),
                size(history),
                keys.to_string(),
                leased.to_string(),
                name,
            ]
        };
        let mut rows = vec![["SIZE", "HISTORY", "KEYS", "LEASED", "PREFIX"].map(String::from)];
        let mut rest = numbers(&self.total);
        for child in &self.children {
            rows.push(row(numbers(child), key_text(&child.prefix)));
            rest = std::array::from_fn(|at| rest[at].saturating_sub(numbers(child)[at]));
        }
        let others = self.examined.saturating_sub(self.children.len() as u64);
        if others > 0 {
            rows.push(row(rest, format!("({others} more; see --limit)")));
        }
        let name = format!("total {}", key_text(&self.total.prefix));
        rows.push(row(numbers(&self.total), name));
        text::table(&rows)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn listing(limit: Option<usize>) -> Listing {
        let size = |prefix: &'static [u8], keys, bytes, history_bytes| Size {
            prefix: prefix.into(),
            keys,
            bytes,
            history_bytes,
            ..Size::default()
        };
        let mut listing = Listing::new(limit, true);
        listing.total = size(b"/", 6, 3030, 4096);
        listing.add(
            [size(b"/a/", 1, 10, 0), size(b"/b\x1b\xff/", 2, 3000, 0)],
            2,
        );
        listing.add([size(b"/c/", 3, 20, 4096)], 1);
        listing
    }

    #[test]
    fn a_table_has_the_largest_children_and_adds_up() {
        let expected = "\
SIZE     HISTORY  KEYS  LEASED  PREFIX
20 B     4.0 KiB  3     0       /c/
2.9 KiB  0 B      2     0       /b\\u001b\\xff/
10 B     0 B      1     0       (1 more; see --limit)
3.0 KiB  4.0 KiB  6     0       total /
";
        assert_eq!(listing(Some(2)).table(), expected);
    }

    #[test]
    fn json_has_every_child_and_its_exact_bytes() {
        let json: serde_json::Value = serde_json::from_str(&listing(None).json().unwrap()).unwrap();
        assert_eq!(
            (&json[2]["prefix"], &json[2]["bytes"]),
            (&"/a/".into(), &10.into())
        );
        assert_eq!(json[1]["prefix_hex"], "2f621bff2f");
    }
}
