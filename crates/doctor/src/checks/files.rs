//! What lies in and beside the data directories. Without a problem there is no finding: a tool may leave no trace.

use super::{Findings, Observed};
use crate::report::Level;
use crate::tools;

pub(crate) fn directories(cluster: &Observed<'_>, found: &mut Findings) {
    for member in &cluster.members {
        let (name, details) = (member.name(), cluster.details(member));
        let by_path = || Some(tools::traces(&tools::data_dir(member)?, |_| false));
        let traces = details
            .and_then(|it| it.tool_traces.clone())
            .or_else(by_path);
        for trace in traces.unwrap_or_default() {
            found.add(
                Level::Warning,
                format!("On {name}, {trace}."),
                tools::remedy(&trace),
            );
        }
        let problems = details
            .into_iter()
            .flat_map(|it| [&it.purge_risk, &it.set_aside]);
        for (problem, remedy) in problems.flatten() {
            found.add(
                Level::Warning,
                format!("On {name}, {problem}."),
                format!("{remedy}."),
            );
        }
    }
}
