//! Shows retention the objects that an outline omits, a few pages at a time.

use super::{Lister, log};
use crate::{Inventory, Result};

/// Each has a cursor of its own, so that the locked objects of one do not delay the others.
const FOLDERS: [&str; 3] = ["intent", "log", "note"];
/// For each folder and step. An uploader adds at most about 600 objects to a folder between two steps.
const STEP_OBJECTS: usize = 2_000;

#[derive(Clone, Debug, Default)]
struct Cursor {
    timeline: u32,
    after: String,
    /// Only a token gets past empty pages.
    token: Option<String>,
}

/// A position in a round through all timelines. The default is the oldest object.
#[derive(Clone, Debug, Default)]
pub struct Sweep([Cursor; FOLDERS.len()]);

impl Lister<'_> {
    /// Adds the next objects of a round to an outline. If pages are short or empty, each folder gets as many as the
    /// outline has taken. So the round speeds up when obsolete objects make listings longer.
    pub fn sweep(&mut self, inventory: &mut Inventory, sweep: &mut Sweep) -> Result<()> {
        let pages_max = self.pages();
        for (folder, cursor) in FOLDERS.iter().zip(&mut sweep.0) {
            let mut objects = 0;
            for _ in 0..pages_max {
                let mut timelines = inventory
                    .listed_from
                    .range(cursor.timeline..)
                    .map(|it| *it.0);
                let (Some(timeline), later) = (timelines.next(), timelines.next()) else {
                    *cursor = Cursor::default();
                    break;
                };
                if timeline != cursor.timeline {
                    *cursor = Cursor {
                        timeline,
                        ..Cursor::default()
                    };
                }
                // After a failure the name takes the place of the token, which may have expired.
                let (prefix, token) = (format!("{timeline:08}/{folder}/"), cursor.token.take());
                let page = self.pages.fetch(&prefix, &cursor.after, token.as_deref())?;
                page.objects.iter().for_each(|it| inventory.add(it));
                let last = page.objects.iter().rev().find_map(log::parse);
                if *folder == "log" {
                    inventory.swept_through = last
                        .or(inventory.swept_through)
                        .filter(|_| page.next.is_some());
                }
                if let Some(last) = page.objects.last() {
                    cursor.after.clone_from(&last.name);
                }
                cursor.token = page.next;
                if cursor.token.is_none() {
                    *cursor = Cursor {
                        timeline: later.unwrap_or(u32::MAX),
                        ..Cursor::default()
                    };
                }
                objects += page.objects.len();
                if objects >= STEP_OBJECTS {
                    break;
                }
            }
            if cursor.timeline == u32::MAX {
                *cursor = Cursor::default();
            }
        }
        inventory.sort();
        Ok(())
    }
}
