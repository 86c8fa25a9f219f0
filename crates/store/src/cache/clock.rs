//! Which pages are cached, and which has to go next.
//!
//! There are three clocks. Pages that a scan read or a commit wrote are on *probation*, and push out each other rather
//! than the *main* pages, unless a get has asked for them by the time the hand comes round. *Branches* go last, so that
//! a get costs one read even if the cache holds little else.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

use super::map::PageMap;
use super::{Access, Content, Frame, Wanted};
use crate::block::Buffer;
use crate::page::PageId;

/// How many turns of the hand a page can save up.
const USES_MAX: u8 = 3;

#[derive(Clone, Copy, PartialEq)]
enum Class {
    Probation,
    Main,
    Branches,
}

struct Entry {
    frame: Frame,
    content: Content,
    ticket: u32,
    uses: AtomicU8,
    class: Class,
}

#[derive(Default)]
struct Clock {
    /// The hand is at the front. A page that is removed leaves its place behind, with a ticket that no entry has.
    places: VecDeque<(PageId, u32)>,
    pages: usize,
}

pub(crate) struct Table {
    entries: PageMap<Entry>,
    clocks: [Clock; 3],
    /// Pages that the running commit replaces. They make way for their successors.
    pub(super) doomed: Vec<PageId>,
    last_ticket: u32,
}

impl Table {
    pub(super) fn new(shard_bits: u32) -> Self {
        Self {
            entries: PageMap::new(shard_bits),
            clocks: Default::default(),
            doomed: Vec::new(),
            last_ticket: 0,
        }
    }

    #[inline]
    pub fn get(&self, wanted: Wanted, access: Access) -> Option<&Frame> {
        let entry = self
            .entries
            .get(wanted.id)
            .filter(|entry| entry.content == wanted.content)?;
        // A count that is lost in a race does no harm, and the entry of a hot page is only read.
        let uses = entry.uses.load(Relaxed);
        if access == Access::Point && uses < USES_MAX {
            entry.uses.store(uses + 1, Relaxed);
        }
        Some(&entry.frame)
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn insert(&mut self, Wanted { id, content }: Wanted, frame: Frame, access: Access) {
        self.remove(id);
        let class = match (content, access) {
            (Content::Node { level: 1.., .. }, _) => Class::Branches,
            (_, Access::Point) => Class::Main,
            (_, Access::Sequential) => Class::Probation,
        };
        self.last_ticket = self.last_ticket.wrapping_add(1);
        let ticket = self.last_ticket;
        self.entries.insert(
            id,
            Entry {
                frame,
                content,
                ticket,
                uses: AtomicU8::new(0),
                class,
            },
        );
        self.clocks[class as usize].places.push_back((id, ticket));
        self.clocks[class as usize].pages += 1;
    }

    pub(super) fn remove(&mut self, id: PageId) -> Option<Frame> {
        let entry = self.entries.remove(id)?;
        let clock = &mut self.clocks[entry.class as usize];
        clock.pages -= 1;
        if clock.places.len() > 2 * clock.pages {
            clock.places.retain(|(id, ticket)| {
                self.entries
                    .get(*id)
                    .is_some_and(|entry| entry.ticket == *ticket)
            });
        }
        Some(entry.frame)
    }

    /// Takes the frame of some page; `None` if all are pinned.
    pub(super) fn evict(&mut self) -> Option<Buffer> {
        use Class::{Branches, Main, Probation};
        while let Some(id) = self.doomed.pop() {
            if let Some(buffer) = self.remove(id).and_then(Arc::into_inner) {
                return Some(buffer);
            }
        }
        let [probation, main, branches] = self.clocks.each_ref().map(|clock| clock.pages);
        let order = if branches > 7 * (probation + main) {
            [Branches, Probation, Main]
        } else if probation > self.len() / 8 {
            [Probation, Main, Branches]
        } else {
            [Main, Probation, Branches]
        };
        // The main clock once more, for what has only just passed probation.
        order
            .into_iter()
            .chain([Main])
            .find_map(|class| self.turn(class))
    }

    fn turn(&mut self, class: Class) -> Option<Buffer> {
        for _ in 0..self.clocks[class as usize].places.len() * usize::from(USES_MAX + 1) {
            let (id, ticket) = self.clocks[class as usize].places.pop_front()?;
            let Some(entry) = self
                .entries
                .get_mut(id)
                .filter(|entry| entry.ticket == ticket)
            else {
                continue;
            };
            let uses = entry.uses.get_mut();
            if *uses == 0 && Arc::strong_count(&entry.frame) == 1 {
                return self.remove(id).and_then(Arc::into_inner);
            }
            if *uses > 0 && class == Class::Probation {
                entry.class = Class::Main;
                self.clocks[Class::Probation as usize].pages -= 1;
                self.clocks[Class::Main as usize].pages += 1;
            }
            *uses = uses.saturating_sub(1);
            self.clocks[entry.class as usize]
                .places
                .push_back((id, ticket));
        }
        None
    }
}
