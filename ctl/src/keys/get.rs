//! `rusdctl get`.

use super::printer::Printer;
use super::{from_key_arg, is_on, number, number_flag, range, range_args, switch};
use crate::Result;
use crate::cli::Settings;
use crate::cluster::Cluster;
use crate::recovery::flag;
use crate::scan::{self, Listing};
use clap::{ArgMatches, Command};
use rusd_proto::etcdserverpb::RangeRequest;
use rusd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use std::io::{IsTerminal, stdout};

#[rustfmt::skip]
pub fn command() -> Command {
    Command::new("get")
        .about("Prints a key or a range of keys")
        .args(range_args(true))
        .args([
            from_key_arg(),
            number_flag("rev", "Read at this revision"),
            number_flag("limit", "The most keys to print"),
            flag("consistency", "MODE", "l is linearizable. s is serializable, and needs no quorum")
                .value_parser(["l", "s"]).default_value("l"),
            flag("order", "ORDER", "The direction of the order").value_parser(["ASCEND", "DESCEND"]).ignore_case(true),
            flag("sort-by", "FIELD", "What to order by. Only an order by key is read in pages")
                .value_parser(["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"]).ignore_case(true),
            switch("keys-only", "Read no values"),
            switch("count-only", "Print only the number of keys"),
            switch("print-value-only", "Print no keys"),
            number_flag("min-create-rev", "Only keys created at this revision or later"),
            number_flag("max-create-rev", "Only keys created at this revision or earlier"),
            number_flag("min-mod-rev", "Only keys last written at this revision or later"),
            number_flag("max-mod-rev", "Only keys last written at this revision or earlier"),
            switch("stream", "Use RangeStream where the member and the request allow it. That is also the default"),
        ])
}

fn bounds(args: &ArgMatches, min: &str, max: &str) -> Result<(i64, i64)> {
    match (number(args, min), number(args, max)) {
        (low, high) if high > 0 && low > high => {
            Err(format!("--{min}={low} is above --{max}={high}"))
        }
        bounds => Ok(bounds),
    }
}

fn request(args: &ArgMatches) -> Result<RangeRequest> {
    let word = |name| {
        args.get_one::<String>(name)
            .map(|it| it.to_uppercase())
            .unwrap_or_default()
    };
    let target =
        SortTarget::from_str_name(&word("sort-by").replace("MODIFY", "MOD")).unwrap_or_default();
    let order = SortOrder::from_str_name(&word("order"));
    // The keys ascend anyway, and etcd would read all of them to sort them.
    let order = order.filter(|it| (target, *it) != (SortTarget::Key, SortOrder::Ascend));
    let (key, range_end) = range(args)?;
    let (min_mod_revision, max_mod_revision) = bounds(args, "min-mod-rev", "max-mod-rev")?;
    let (min_create_revision, max_create_revision) =
        bounds(args, "min-create-rev", "max-create-rev")?;
    Ok(RangeRequest {
        key,
        range_end,
        limit: number(args, "limit"),
        revision: number(args, "rev"),
        sort_order: order.unwrap_or_default().into(),
        sort_target: target.into(),
        serializable: word("consistency") == "S",
        keys_only: is_on(args, "keys-only"),
        count_only: is_on(args, "count-only"),
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
    })
}

/// For a key that does not exist. A failure stays silent, because the user may be allowed to read only that key.
fn suggest_prefix(cluster: &Cluster, missed: &RangeRequest) {
    let below = RangeRequest {
        count_only: true,
        serializable: missed.serializable,
        ..scan::of_prefix(&missed.key, missed.revision)
    };
    let response = cluster.run(async |client, to| client.range(to, below).await);
    if let Ok(count @ 1..) = response.map(|it| it.count) {
        eprintln!(
            "Hint: no key has exactly this name. Add --prefix to get the keys that start with it ({count} found)."
        );
    }
}

pub fn run(args: &ArgMatches) -> Result<()> {
    let (request, settings) = (request(args)?, Settings::of(args)?);
    if request.keys_only && request.count_only {
        return Err("give either --keys-only or --count-only".into());
    }
    if settings.json && is_on(args, "print-value-only") {
        return Err("--print-value-only has no JSON: omit it, or give --write-out=simple".into());
    }
    let cluster = &mut Cluster::open(&settings, !request.serializable)?;
    let mut printer = Printer::new(&settings, args);
    let is_paged = !request.range_end.is_empty()
        && !request.count_only
        && request.sort_target() == SortTarget::Key;
    let (has_more, count) = if is_paged {
        let mut listing = Listing::start(cluster, request)?;
        printer.begin(listing.first.header);
        // An error says how many keys were printed.
        while let Some(kv) = listing
            .next(cluster)
            .inspect_err(|_| drop(printer.out.flush()))?
        {
            printer.listed_kv("kvs", &kv)?;
        }
        (listing.has_more(), listing.first.count)
    } else {
        let read = || cluster.run(async |client, to| client.range(to, request.clone()).await);
        let response = scan::despite_election(read)?;
        if response.count == 0 && request.range_end.is_empty() && stdout().is_terminal() {
            suggest_prefix(cluster, &request);
        }
        printer.begin(response.header);
        if request.count_only {
            printer.line(response.count);
        }
        for record in response.kvs {
            printer.listed_kv("kvs", &scan::decode(record)?)?;
        }
        (response.more, response.count)
    };
    printer.end_list();
    printer.field("more", has_more);
    printer.field("count", count);
    printer.end()
}
