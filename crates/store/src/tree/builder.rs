//! Makes a tree, left to right and bottom-up, from records and from subtrees of the old tree.
//!
//! Every subtree has a *separator*: a key that is above all keys to its left and not above any of its own. A branch has
//! that of its first child.

use super::output::Output;
use super::row::{Row, common_bytes};
use crate::page::PageRef;
use crate::page::meta::Root;
use crate::page::node::{self, Cell};

/// What the separator of the next leaf is made from.
enum Left {
    /// The last key of the leaf before it.
    Key(Vec<u8>),
    /// A separator of the old tree, which still holds.
    Separator(Vec<u8>),
    /// An adopted subtree, whose last key is not known.
    Subtree,
}

pub(super) struct Builder {
    /// By level. What a row holds is to the left of what the rows below it hold.
    rows: Vec<Row>,
    left: Left,
}

impl Builder {
    pub fn new() -> Self {
        Self {
            rows: Vec::new(),
            left: Left::Separator(Vec::new()),
        }
    }

    pub fn push_record(&mut self, record: Cell, output: &mut Output) {
        self.push(0, record, output);
    }

    /// Takes over a subtree as it is, unless that would leave a node to its left underfull.
    pub fn adopt(&mut self, separator: &[u8], subtree: Root, output: &mut Output) -> bool {
        for level in 0..=subtree.level.into() {
            if self.row(level).is_underfull() {
                return false;
            }
            self.rows[level].balance();
            self.drain(level, output);
        }
        self.push_child(subtree.level.into(), separator, subtree.pointer, output);
        self.left = Left::Subtree;
        true
    }

    /// Notes that the subtree with this separator is taken apart.
    pub fn enter(&mut self, separator: Vec<u8>) {
        if let Left::Subtree = self.left {
            self.left = Left::Separator(separator);
        }
    }

    /// The right edge is not balanced: it is where appends go on, and they are to leave full nodes behind.
    pub fn finish(mut self, output: &mut Output) -> Option<Root> {
        let mut level = 0;
        loop {
            let top = self.rows.iter().rposition(|row| row.len() > 0)?;
            if level > 0 && level == top && self.rows[top].len() == 1 {
                let pointer = PageRef::decode(self.rows[top].cell(0).payload);
                return Some(Root {
                    pointer,
                    level: (top - 1) as u8,
                });
            }
            self.drain(level, output);
            level += 1;
        }
    }

    fn row(&mut self, level: usize) -> &mut Row {
        if self.rows.len() <= level {
            self.rows.resize_with(level + 1, Row::default);
        }
        &mut self.rows[level]
    }

    fn push(&mut self, level: usize, cell: Cell, output: &mut Output) {
        let count = self.row(level).push(cell);
        if count > 0 {
            self.emit(level, count, output);
        }
    }

    fn push_child(&mut self, level: usize, key: &[u8], child: PageRef, output: &mut Output) {
        self.push(
            level + 1,
            Cell {
                key,
                payload: &child.encode(),
                overflows: false,
            },
            output,
        );
    }

    fn drain(&mut self, level: usize, output: &mut Output) {
        for count in self.rows[level]
            .remainder()
            .into_iter()
            .filter(|count| *count > 0)
        {
            self.emit(level, count, output);
        }
    }

    /// Makes a node of the first `count` cells of a row.
    fn emit(&mut self, level: usize, count: usize, output: &mut Output) {
        let row = &mut self.rows[level];
        let pointer = output.node(level as u8, |page| {
            node::encode(
                page,
                level as u8,
                row.prefix(0..count),
                (0..count).map(|at| row.cell(at)),
            );
        });
        let mut separator = row.cell(0).key.to_vec();
        if level == 0 {
            match std::mem::replace(&mut self.left, Left::Key(row.cell(count - 1).key.to_vec())) {
                Left::Key(last) => separator.truncate(common_bytes(&last, &separator) + 1),
                Left::Separator(old) => separator = old,
                Left::Subtree => {}
            }
        }
        row.remove(count);
        self.push_child(level, &separator, pointer, output);
    }
}
