//! Usage by prefix and client.

use super::error::ConfigError;
use super::settings::Settings;

const TOP_MAX: u32 = 100;
const PREFIXES_MAX: usize = 8;

/// What is measured, and what `/metrics` shows of it.
#[derive(Clone, Debug, PartialEq)]
pub struct Usage {
    /// Whether requests are counted by prefix and by client. Sizes do not depend on it.
    pub tracking: bool,
    /// How many clients, and how many children of each prefix, `/metrics` shows. 0: none.
    pub metrics_top: usize,
    /// The prefixes whose children `/metrics` shows.
    pub metrics_prefixes: Vec<String>,
}

impl Default for Usage {
    fn default() -> Self {
        Self {
            tracking: true,
            metrics_top: 0,
            metrics_prefixes: vec!["/".into()],
        }
    }
}

pub(super) fn usage(settings: &Settings) -> Result<Usage, ConfigError> {
    const PREFIXES: &str = "usage-metrics-prefixes";
    let tracking: bool = settings.get("usage-tracking")?;
    let top: u32 = settings.get("usage-metrics")?;
    let prefixes: Vec<String> = settings.get(PREFIXES)?;
    if top > TOP_MAX {
        return Err(settings.bad("usage-metrics", format!("it must be at most {TOP_MAX}")));
    }
    if top > 0 && !tracking {
        return Err(settings.bad("usage-metrics", "it needs --usage-tracking"));
    }
    if prefixes.len() > PREFIXES_MAX {
        return Err(settings.bad(PREFIXES, format!("give at most {PREFIXES_MAX} prefixes")));
    }
    if top == 0 && prefixes != Usage::default().metrics_prefixes {
        return Err(settings.bad(PREFIXES, "it has no effect without --usage-metrics"));
    }
    Ok(Usage {
        tracking,
        metrics_top: top as usize,
        metrics_prefixes: prefixes,
    })
}
