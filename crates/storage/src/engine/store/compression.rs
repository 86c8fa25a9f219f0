//! Records, compressed one by one against a sample of their kind.
//!
//! ```text
//!   stored := 0 value
//!           | n length lz4      n - 1 is the dictionary (0: the empty one); length is that of the value, a varint
//! ```
//!
//! A record has little in common with itself and much with its neighbours. Compressed together, they would all be
//! expanded for every get. So each refers to a *dictionary*: earlier records, one behind the other. Now and then a
//! sample is taken, and the dictionary that suits it best is used from there on. The sample before competes too, and
//! becomes a dictionary if it wins by far. Dictionaries never change or go; a rewrite of the engine begins anew.

use std::sync::OnceLock;

use prost::encoding::{decode_varint, encode_varint};

use super::lz4::{self, Encoder};

const PLAIN: u8 = 0;
const DICTIONARIES_MAX: usize = 32;
/// A sample has at least so many bytes.
const SAMPLE_BYTES: usize = 16 << 10;
/// It also has so many values, if they fit.
const SAMPLE_VALUES: usize = 4;
/// LZ4 looks back no further.
const SAMPLE_BYTES_MAX: usize = 64 << 10;
/// The pause between two samples doubles up to so many times their size, so that a new engine soon has a dictionary.
const PAUSE_SAMPLES_MAX: usize = 256;
/// The first dictionaries need only a small gain. The other places are kept for other kinds of values.
const DICTIONARIES_EASY: u8 = 8;
/// Below this there is nothing to gain.
const VALUE_BYTES_MIN: usize = 32;
/// No block of LZ4 expands to more than so many times its length.
const EXPANSION_MAX: usize = 255;
/// A read copies a dictionary for this many large values in a row. The copy costs about what it saves for one pod.
const STREAK_MIN: u8 = 3;

/// The dictionaries, numbered from 1. Readers take no lock.
#[derive(Default)]
pub struct Dictionaries([OnceLock<Box<[u8]>>; DICTIONARIES_MAX]);

impl Dictionaries {
    fn get(&self, number: u8) -> Option<&[u8]> {
        match number.checked_sub(1) {
            None => Some(&[]),
            Some(index) => Some(self.0.get(usize::from(index))?.get()?),
        }
    }

    /// The number that the next one gets, if there is room for it.
    pub fn next_number(&self) -> Option<u8> {
        (1..=DICTIONARIES_MAX as u8).find(|number| self.get(*number).is_none())
    }

    /// Adds the next one.
    pub fn push(&self, dictionary: &[u8]) {
        if let Some(free) = self.0.iter().find(|slot| slot.get().is_none()) {
            free.get_or_init(|| dictionary.into());
        }
    }

    /// Appends the value to `out`; `None` if what is stored makes no sense.
    pub fn expand(&self, stored: &[u8], out: &mut Vec<u8>) -> Option<()> {
        if let [PLAIN, value @ ..] = stored {
            out.extend_from_slice(value);
            return Some(());
        }
        let (number, length, block) = split(stored)?;
        lz4::decode(block, self.get(number)?, length, out)
    }
}

/// The dictionary's number, the length and the block of a compressed value.
fn split(stored: &[u8]) -> Option<(u8, usize, &[u8])> {
    let (&tag, mut block) = stored.split_first()?;
    let number = tag.checked_sub(1)?;
    let length = usize::try_from(decode_varint(&mut block).ok()?).ok()?;
    (length / EXPANSION_MAX <= block.len()).then_some((number, length, block))
}

/// Expands the values of one read. If several large ones in a row share a dictionary, it copies that dictionary, and
/// expands further ones [directly after the copy](lz4::decode_adjoined).
pub(super) struct Expander<'a> {
    dictionaries: &'a Dictionaries,
    /// The dictionary `copied`, and the last value that was expanded with it. At most 128 KiB.
    window: Vec<u8>,
    copied: Option<u8>,
    /// The dictionary of the last large value, and how many in a row have used it.
    streak: (u8, u8),
}

impl<'a> Expander<'a> {
    pub(super) fn new(dictionaries: &'a Dictionaries) -> Self {
        Self {
            dictionaries,
            window: Vec::new(),
            copied: None,
            streak: (0, 0),
        }
    }

    /// The value, in memory of its own and of its size. `None` if what is stored is invalid.
    pub(super) fn owned(&mut self, stored: &[u8]) -> Option<Vec<u8>> {
        if let Some(value) = self.in_window(stored) {
            return Some(value.to_vec());
        }
        let mut value = Vec::new();
        self.dictionaries.expand(stored, &mut value).map(|()| value)
    }

    /// The value where it is stored, in the window, or in `buffer`. `None` if what is stored is invalid.
    pub(super) fn view<'v>(
        &'v mut self,
        stored: &'v [u8],
        buffer: &'v mut Vec<u8>,
    ) -> Option<&'v [u8]> {
        if let [PLAIN, value @ ..] = stored {
            return Some(value);
        }
        let dictionaries = self.dictionaries;
        if let Some(value) = self.in_window(stored) {
            return Some(value);
        }
        buffer.clear();
        dictionaries.expand(stored, buffer).map(|()| &buffer[..])
    }

    /// `None` if the window does not suit the value, or if the value is invalid.
    fn in_window(&mut self, stored: &[u8]) -> Option<&[u8]> {
        let (number, length, block) = split(stored)?;
        if number == 0 || !lz4::ADJOINED_BYTES.contains(&length) {
            return None;
        }
        let dictionary = self.dictionaries.get(number)?;
        self.streak = match self.streak {
            (last, count) if last == number => (number, count.saturating_add(1)),
            _ => (number, 1),
        };
        if self.copied != Some(number) {
            if self.streak.1 < STREAK_MIN {
                return None;
            }
            self.window.clear();
            let bytes = SAMPLE_BYTES_MAX + lz4::ADJOINED_BYTES.end();
            self.window.reserve_exact(bytes);
            self.window.extend_from_slice(dictionary);
            self.copied = Some(number);
        }
        self.window.truncate(dictionary.len());
        lz4::decode_adjoined(block, length, &mut self.window)?;
        Some(&self.window[dictionary.len()..])
    }
}

/// Makes `out` the value as it is stored without compression.
pub fn plain(value: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.push(PLAIN);
    out.extend_from_slice(value);
}

/// A dictionary, ready to compress with.
struct Prepared {
    number: u8,
    encoder: Option<Encoder>,
}

impl Prepared {
    fn new(number: u8, dictionary: &[u8]) -> Self {
        let encoder = Encoder::new(dictionary);
        Self { number, encoder }
    }

    fn compress(&mut self, value: &[u8], out: &mut Vec<u8>) {
        out.clear();
        out.push(self.number + 1);
        encode_varint(value.len() as u64, out);
        let encoded = self.encoder.as_mut().and_then(|lz4| lz4.encode(value, out));
        if encoded.is_none() || out.len() > value.len() {
            plain(value, out);
        }
    }

    /// How many bytes it makes of a sample.
    fn tried(mut self, sample: &[Vec<u8>]) -> (usize, Self) {
        let (mut bytes, mut out) = (0, Vec::new());
        for value in sample {
            self.compress(value, &mut out);
            bytes += out.len();
        }
        (bytes, self)
    }
}

impl Default for Prepared {
    fn default() -> Self {
        Self::new(0, &[])
    }
}

/// The writer's side: it chooses the dictionary.
#[derive(Default)]
pub struct Compressor {
    chosen: Prepared,
    sample: Vec<Vec<u8>>,
    sample_bytes: usize,
    sample_before: Vec<u8>,
    pause_bytes: usize,
    pause_left_bytes: usize,
}

impl Compressor {
    /// Makes `out` the value as it is stored. A new dictionary is given to `keep` first, and used if that succeeds.
    pub fn compress<E>(
        &mut self,
        value: &[u8],
        dictionaries: &Dictionaries,
        out: &mut Vec<u8>,
        keep: impl FnOnce(u8, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        if value.len() < VALUE_BYTES_MIN {
            plain(value, out);
            return Ok(());
        }
        if self.completes_sample(value) {
            self.choose(dictionaries, keep)?;
        }
        self.chosen.compress(value, out);
        Ok(())
    }

    fn completes_sample(&mut self, value: &[u8]) -> bool {
        self.pause_left_bytes = self.pause_left_bytes.saturating_sub(value.len());
        if self.pause_left_bytes == 0 {
            let room = SAMPLE_BYTES_MAX - self.sample_bytes;
            let sampled = &value[..value.len().min(room).min(SAMPLE_BYTES_MAX / 2)];
            self.sample.push(sampled.to_vec());
            self.sample_bytes += sampled.len();
        }
        self.sample_bytes >= SAMPLE_BYTES && self.sample.len() >= SAMPLE_VALUES
            || self.sample_bytes == SAMPLE_BYTES_MAX
    }

    fn choose<E>(
        &mut self,
        dictionaries: &Dictionaries,
        keep: impl FnOnce(u8, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let sample = std::mem::take(&mut self.sample);
        let candidate = std::mem::replace(&mut self.sample_before, sample.concat());
        let sample_bytes = std::mem::take(&mut self.sample_bytes);
        self.pause_bytes =
            (2 * self.pause_bytes).clamp(SAMPLE_BYTES, PAUSE_SAMPLES_MAX * sample_bytes);
        self.pause_left_bytes = self.pause_bytes;

        let known =
            (0..).map_while(|number| Some(Prepared::new(number, dictionaries.get(number)?)));
        let tried = known.map(|known| known.tried(&sample));
        let (best_bytes, best) = tried.min_by_key(|(bytes, _)| *bytes).unwrap_or_default();
        self.chosen = best;
        if let Some(number) = dictionaries.next_number() {
            let (bytes, new) = Prepared::new(number, &candidate).tried(&sample);
            let eighths = if number <= DICTIONARIES_EASY { 7 } else { 6 };
            if bytes < best_bytes * eighths / 8 {
                keep(number, &candidate)?;
                dictionaries.push(&candidate);
                self.chosen = new;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Writes values of which the last quarter is their own, and the rest that of their kind, until there have been
    /// two samples of them. Returns how long the last one is stored.
    fn write(kind: u64, dictionaries: &Dictionaries, kept: Result<(), ()>) -> usize {
        let mut random = StdRng::seed_from_u64(kind);
        let mut value: [u8; 1024] = random.random();
        let (mut compressor, mut stored) = (Compressor::default(), Vec::new());
        for _ in 0..60 {
            random.fill(&mut value[768..]);
            if compressor
                .compress(&value, dictionaries, &mut stored, |_, _| kept)
                .is_ok()
            {
                let mut expanded = Vec::new();
                dictionaries.expand(&stored, &mut expanded).unwrap();
                assert_eq!(expanded, value);
            }
        }
        stored.len()
    }

    #[test]
    fn each_kind_gets_one_dictionary() {
        let dictionaries = Dictionaries::default();
        for kind in [1, 2, 1, 2] {
            assert!(write(kind, &dictionaries, Ok(())) < 300);
        }
        assert_eq!(dictionaries.next_number(), Some(3));
    }

    #[test]
    fn a_dictionary_covers_all_of_a_large_object() {
        let (mut random, dictionaries) = (StdRng::seed_from_u64(1), Dictionaries::default());
        let (mut compressor, mut stored) = (Compressor::default(), Vec::new());
        let mut value: [u8; 20_000] = random.random();
        for _ in 0..20 {
            random.fill(&mut value[..1000]);
            let keep = |_, _: &[u8]| Ok::<(), ()>(());
            (compressor.compress(&value, &dictionaries, &mut stored, keep)).unwrap();
            let mut expanded = Vec::new();
            dictionaries.expand(&stored, &mut expanded).unwrap();
            assert!(expanded == value);
        }
        assert!(stored.len() < 2000, "{}", stored.len());
    }

    #[test]
    fn a_dictionary_that_was_not_kept_is_not_used() {
        assert_eq!(write(1, &Dictionaries::default(), Err(())), 1025);
    }

    #[test]
    fn without_room_the_dictionaries_there_are_go_on_serving() {
        let dictionaries = Dictionaries::default();
        (1..DICTIONARIES_MAX).for_each(|_| dictionaries.push(b"other"));
        let shrinks = [1, 2, 1].map(|kind| write(kind, &dictionaries, Ok(())) < 300);
        assert_eq!(shrinks, [true, false, true]);
    }

    /// The library has other ways for short and long values, and for those that lie next to each other.
    #[test]
    fn no_value_depends_on_the_one_before() {
        let mut random = StdRng::seed_from_u64(1);
        let text: Vec<u8> = (0..300_000).map(|_| random.random_range(0..3)).collect();
        let dictionaries = Dictionaries::default();
        dictionaries.push(&text[..SAMPLE_BYTES]);
        dictionaries.push(&text[..SAMPLE_BYTES_MAX]);
        let limits = [4 << 10, 64 << 10].map(|it| [it - 1, it, it + 1]);
        let mut expander = Expander::new(&dictionaries);
        for number in 0..3 {
            let mut prepared = Prepared::new(number, dictionaries.get(number).unwrap());
            let mut start = 0;
            for round in 0..2000 {
                let length = random.random_range(0..200_000) >> random.random_range(0..14);
                let length = *limits.as_flattened().get(round).unwrap_or(&length);
                let (value, mut stored, mut expanded) = (&text[start..][..length], vec![], vec![]);
                prepared.compress(value, &mut stored);
                dictionaries.expand(&stored, &mut expanded).unwrap();
                assert!(expanded == value);
                assert!(expander.owned(&stored).unwrap() == value);
                assert!(expander.view(&stored, &mut expanded).unwrap() == value);
                start = (start + length) % 100_000;
            }
        }
    }

    #[test]
    fn the_window_follows_a_streak_and_survives_invalid_values() {
        let (mut random, dictionaries) = (StdRng::seed_from_u64(1), Dictionaries::default());
        let kinds = [(1, 9000), (2, 5000)].map(|(number, bytes)| {
            let value: Vec<u8> = (0..bytes).map(|_| random.random()).collect();
            let mut stored = Vec::new();
            dictionaries.push(&value);
            Prepared::new(number, &value).compress(&value, &mut stored);
            (value, stored)
        });
        let mut expander = Expander::new(&dictionaries);
        let copied = [1, 2, 1, 1, 1, 2, 1, 2, 2, 2].map(|number| {
            let (value, stored) = &kinds[number - 1];
            let found = expander.owned(stored).unwrap();
            assert!(found == *value && found.capacity() == value.len());
            expander.copied.unwrap_or(0)
        });
        assert_eq!(copied, [0, 0, 0, 0, 1, 1, 1, 1, 1, 2]);
        let [(_, longer), (value, stored)] = &kinds;
        assert!((0..stored.len()).all(|cut| expander.owned(&stored[..cut]).is_none()));
        // Its match begins before the shorter dictionary.
        let misplaced = [&stored[..1], &longer[1..]].concat();
        assert!(expander.owned(&misplaced).is_none());
        assert!(expander.in_window(stored).unwrap() == value);
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        let expand = |stored: &[u8]| Dictionaries::default().expand(stored, &mut Vec::new());
        let mut stored = Vec::new();
        Prepared::default().compress(&[7; 100], &mut stored);
        assert!(expand(&stored).is_some());
        assert!((0..stored.len()).all(|cut| expand(&stored[..cut]).is_none()));
        assert!(expand(&[&[2], &stored[1..]].concat()).is_none());
        assert!(expand(b"\x01\xff\xff\xff\xff\xff\xff\xff\x7f").is_none());
    }
}
