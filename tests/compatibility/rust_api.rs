//! The public Rust API of each release. This module has no test function: the compiler is the check.
//!
//! An included file uses every public path, field, variant, function and trait implementation of one release once,
//! with that release's types. If it does not compile, the change breaks programs. Restore the item, or re-export it
//! from its old path. `scripts/rust-api.py` wrote the files.
#![allow(warnings, clippy::undocumented_unsafe_blocks)]

// Only the included files use these crates.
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

include!("releases/d290ad7/rust-api.txt");
include!("releases/2ff4538/rust-api.txt");
include!("releases/c6e45ee7/rust-api.txt");
include!("releases/5e9ac2b2/rust-api.txt");
include!("releases/0212d35a/rust-api.txt");
