//! The public Rust API of each release. This module has no test function: the compiler is the check.
//!
//! The included file uses every public path, field, variant, function and trait implementation of every release,
//! with that release's types. If it does not compile, the change breaks programs. Restore the item, or re-export it
//! from its old path. `scripts/rust-api.py` wrote the file.
#![allow(warnings, clippy::undocumented_unsafe_blocks)]

// Only the included file uses these crates.
use actix as _;
use rusd_bbolt as _;
use store_sharded as _;

/// A value of any type, for code that is compiled and never run.
fn any<T>() -> T {
    unreachable!("this code is never called")
}

/// Type-checks a statement.
macro_rules! check {
    ($($statement:tt)*) => {
        const _: () = {
            fn f() {
                $($statement)*;
            }
        };
    };
}

/// Checks that a type implements traits.
macro_rules! implements {
    ($type:ty: $($traits:tt)*) => {
        const _: () = {
            fn f() where $type: $($traits)* {}
        };
    };
}

// The script cannot write this call, because the bound on the body has no public name.
check!(any::<&rusd::peer::PeerServer>().call(any::<http::Request<hyper::body::Incoming>>()));

include!("releases/rust-api.txt");
