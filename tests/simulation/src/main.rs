//! `rusd-simulation [--seed FIRST] [--seeds COUNT] [--trace]`: runs seeds, and says which broke a promise.

use rusd_simulation::{Tracing, explore};
use std::process::ExitCode;
use std::time::Instant;

fn main() -> ExitCode {
    let (mut first, mut seeds, mut tracing) = (1_u64, 1, Tracing::Off);
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut number = || arguments.next().and_then(|text| text.parse().ok());
        let known = match argument.as_str() {
            "--seed" => number().map(|number| first = number),
            "--seeds" => number().map(|number| seeds = number),
            "--trace" => {
                tracing = Tracing::Printed;
                Some(())
            }
            _ => None,
        };
        if known.is_none() {
            eprintln!("usage: [--seed FIRST] [--seeds COUNT] [--trace]");
            return ExitCode::FAILURE;
        }
    }
    let began = Instant::now();
    let (found, tally) = explore(first..first.saturating_add(seeds), tracing);
    tally
        .iter()
        .for_each(|(what, times)| println!("{times:>12} {what}"));
    found.iter().for_each(|one| println!("{one}"));
    println!(
        "{seeds} seeds from {first} on, {} found something, in {:.1?}",
        found.len(),
        began.elapsed()
    );
    ExitCode::from(u8::from(!found.is_empty()))
}
