//! The order of a role's permissions and of a user's roles: how etcd searches them, and where a new permission goes.
//!
//! Permissions are sorted by key alone, and a later grant looks only at the first one with its key. So the order among
//! equal keys is part of the state, and has to be etcd's. It is what Go (1.19 and later) leaves of them, which sorts
//! by pattern-defeating quicksort (Peters, 2021): that moves equal elements in lists of 13 to 49, and no others.

use std::ops::Range;

use rusd_proto::authpb::Permission;

/// Shorter lists are sorted by insertion; in longer ones a single element that is out of place is shifted.
const PARTITIONED: Range<usize> = 13..50;

/// The position of the first element that is not before the wanted one. etcd bisects without checking that a list is
/// sorted. This probes the same elements, so both miss the same ones in an unsorted list.
pub(super) fn search<T>(list: &[T], is_before: impl Fn(&T) -> bool) -> usize {
    let mut rest = 0..list.len();
    while !rest.is_empty() {
        let middle = rest.start.midpoint(rest.end);
        if is_before(&list[middle]) {
            rest.start = middle + 1;
        } else {
            rest.end = middle;
        }
    }
    rest.start
}

/// Adds one to a sorted list.
pub(super) fn insert(list: &mut Vec<Permission>, new: Permission) {
    list.push(new);
    let (all, shuffles) = (0..list.len(), list.len().ilog2() + 1);
    quicksort(list, all, shuffles);
}

/// Sorts a part of `list`. After a lopsided partition it shuffles, `shuffles` times at most.
fn quicksort(list: &mut [Permission], mut rest: Range<usize>, mut shuffles: u32) {
    let (mut lopsided, mut moved) = (false, false);
    while PARTITIONED.contains(&rest.len()) {
        let (before, part) = list[..rest.end].split_at_mut(rest.start);
        if shuffles == 0 {
            return heapsort(part);
        } else if lopsided {
            shuffle(part);
            shuffles -= 1;
        } else if !moved && part.is_sorted_by_key(|permission| &permission.key) {
            return;
        }
        let mut samples = [1, 2, 3].map(|quarter| part.len() / 4 * quarter);
        samples.sort_by_key(|at| &part[*at].key);
        part.swap(0, samples[1]);
        let pivot = part[0].key.clone();
        if before.last().is_some_and(|last| last.key == pivot) {
            rest.start += 1 + partition(&mut part[1..], |one| one.key <= pivot).0;
            continue;
        }
        let smaller;
        (smaller, moved) = partition(&mut part[1..], |one| one.key < pivot);
        part.swap(0, smaller);
        let others = part.len() - smaller;
        lopsided = smaller.min(others) < part.len() / 8;
        let middle = rest.start + smaller;
        let mut sides = [rest.start..middle, middle + 1..rest.end];
        if smaller >= others {
            sides.reverse();
        }
        let [short, long] = sides;
        quicksort(list, short, shuffles);
        rest = long;
    }
    list[rest].sort_by(|a, b| a.key.cmp(&b.key));
}

/// Hoare's. Returns how many go left, and whether any had to move.
fn partition(part: &mut [Permission], goes_left: impl Fn(&Permission) -> bool) -> (usize, bool) {
    let count = part.iter().filter(|one| goes_left(one)).count();
    let (left, right) = part.split_at_mut(count);
    let strays = left.iter_mut().filter(|one| !goes_left(one));
    let mut moved = false;
    for (a, b) in strays.zip(right.iter_mut().rev().filter(|one| goes_left(one))) {
        std::mem::swap(a, b);
        moved = true;
    }
    (count, moved)
}

/// Sends the three in the middle elsewhere, by Marsaglia's xorshift (13, 7, 17) with the length as its seed.
fn shuffle(part: &mut [Permission]) {
    let (length, middle) = (part.len() as u64, part.len() / 4 * 2);
    let mut state = length;
    for at in middle - 1..=middle + 1 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        part.swap(at, (state % (2 << length.ilog2()) % length) as usize);
    }
}

fn heapsort(part: &mut [Permission]) {
    for root in (0..part.len() / 2).rev() {
        sink(part, root);
    }
    for last in (1..part.len()).rev() {
        part.swap(0, last);
        sink(&mut part[..last], 0);
    }
}

fn sink(heap: &mut [Permission], root: usize) {
    let children = 2 * root + 1..heap.len().min(2 * root + 3);
    let larger = |best: usize, child: usize| match heap[child].key > heap[best].key {
        true => child,
        false => best,
    };
    let largest = children.fold(root, larger);
    if largest != root {
        heap.swap(root, largest);
        sink(heap, largest);
    }
}
