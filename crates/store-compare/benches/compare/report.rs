//! The figures as a table with what `store` aims at, and the rates among them as a chart.

/// The row, a factor, and the engine whose figure it multiplies, if any. Rates are to reach that, and the others to
/// stay within it.
#[rustfmt::skip]
const AIMS: &[(&str, f64, Option<&str>)] = &[
    ("all cached: gets/s", 3.0, Some("rocksdb")),
    ("all cached: gets/s", 1.0, Some("lmdb")),
    ("all cached: scans of 100/s", 3.0, Some("rocksdb")),
    ("cache of a tenth, 1 in flight: gets/s", 0.85, Some("disk")),
    ("cache of a tenth, 32 in flight: gets/s", 3.0, Some("rocksdb")),
    ("cache of a tenth, 32 in flight: gets/s", 0.6, Some("disk")),
    ("no cache, 1 in flight: gets/s", 0.8, Some("disk")),
    ("no cache, 32 in flight: gets/s", 0.8, Some("disk")),
    ("no cache: pages read for a get", 1.0, None),
    ("durable, batches of 1: puts/s", 0.8, Some("disk")),
    ("durable, batches of 1: puts/s", 1.2, Some("rocksdb")),
    ("durable, batches of 64: puts/s", 2.0, Some("rocksdb")),
    ("random load: puts/s", 1.0, Some("rocksdb")),
    ("random load: bytes written for a put", 0.5, Some("lmdb")),
    ("3 overwrites: peak memory to what is allowed", 1.15, None),
    ("3 overwrites: disk to data", 1.8, None),
    ("compacted: disk to data", 1.15, None),
    ("killed after a flush: ms to reopen", 20.0, None),
    ("killed 10,000 durable puts later: ms to reopen", 22.0, None),
];

struct Row {
    label: String,
    figures: Vec<(&'static str, f64)>,
}

impl Row {
    fn is_rate(&self) -> bool {
        self.label.ends_with("/s")
    }

    fn median(&self, engine: &str) -> Option<f64> {
        let own = self.figures.iter().filter(|(of, _)| *of == engine);
        let mut values: Vec<f64> = own.map(|(_, value)| *value).collect();
        values.sort_by(f64::total_cmp);
        let last = values.len().checked_sub(1)?;
        Some(values[last / 2].midpoint(values[last.div_ceil(2)]))
    }

    fn verdicts(&self) -> String {
        let aims = AIMS.iter().filter(|(label, ..)| *label == self.label);
        let verdicts = aims.filter_map(|&(_, factor, of)| {
            let found = self.median("store")? / of.map_or(Some(1.0), |of| self.median(of))?;
            let is_met = if self.is_rate() {
                found >= factor
            } else {
                found <= factor
            };
            let verdict = if is_met { "met" } else { "**missed**" };
            Some(match of {
                Some(of) => format!("{factor}x {of}: {verdict} ({found:.2}x)"),
                None => format!("{factor}: {verdict}"),
            })
        });
        verdicts.collect::<Vec<_>>().join("; ")
    }
}

fn short(value: f64) -> String {
    match value {
        1e6.. => format!("{:.2} M", value / 1e6),
        1e4.. => format!("{:.1} k", value / 1e3),
        1e2.. => format!("{value:.0}"),
        _ => format!("{value:.2}"),
    }
}

pub struct Report {
    engines: Vec<&'static str>,
    rows: Vec<Row>,
}

impl Report {
    pub fn new(engines: &[&'static str]) -> Self {
        Self {
            engines: engines.to_vec(),
            rows: Vec::new(),
        }
    }

    pub fn add(&mut self, label: &str, engine: &'static str, value: f64) {
        match self.rows.iter_mut().find(|row| row.label == label) {
            _ if value.is_nan() => {}
            Some(row) => row.figures.push((engine, value)),
            None => self.rows.push(Row {
                label: label.to_owned(),
                figures: vec![(engine, value)],
            }),
        }
    }

    pub fn table(&self) -> String {
        let (names, rule) = (self.engines.join(" | "), "---:|".repeat(self.engines.len()));
        let mut table = format!("| | {names} | aim |\n|---|{rule}---|\n");
        for row in &self.rows {
            let cell = |engine: &&str| row.median(engine).map(short).unwrap_or_default();
            let cells: Vec<String> = self.engines.iter().map(cell).collect();
            table += &format!(
                "| {} | {} | {} |\n",
                row.label,
                cells.join(" | "),
                row.verdicts()
            );
        }
        table
    }

    /// Each engine, its figure, and its share of the highest.
    fn shares(&self, row: &Row) -> impl Iterator<Item = (&str, String, f64)> {
        let figures = self
            .engines
            .iter()
            .filter_map(|engine| Some((*engine, row.median(engine)?)));
        let highest = figures.clone().map(|(_, value)| value).fold(0.0, f64::max);
        figures.map(move |(engine, value)| (engine, short(value), value / highest))
    }

    pub fn bars(&self) -> String {
        let mut chart = String::new();
        for row in self.rows.iter().filter(|row| row.is_rate()) {
            chart += &format!("    {}\n", row.label);
            for (engine, figure, share) in self.shares(row) {
                let bar = "█".repeat((share * 50.0).round() as usize);
                chart += &format!("      {engine:<8}{bar} {figure}\n");
            }
        }
        chart
    }

    pub fn svg(&self) -> String {
        let panel_height = 16 * self.engines.len() + 36;
        let (mut panels, mut height) = (String::new(), 0);
        for (index, row) in self.rows.iter().filter(|row| row.is_rate()).enumerate() {
            let (x, y) = (10 + index % 3 * 320, 20 + index / 3 * panel_height);
            height = y + panel_height - 20;
            panels += &format!("<g transform='translate({x} {y})'>");
            panels += &format!("<text font-weight='bold'>{}</text>\n", row.label);
            for ((engine, figure, share), y) in self.shares(row).zip((18..).step_by(16)) {
                let fill = if engine == "store" { "#2d6fd0" } else { "#aab" };
                let (width, top) = ((share * 190.0).round(), y - 10);
                panels += &format!(
                    "<text y='{y}'>{engine}</text><rect x='55' y='{top}' width='{width}' height='12' fill='{fill}'/>\
                     <text x='{width}' dx='60' y='{y}'>{figure}</text>\n"
                );
            }
            panels += "</g>\n";
        }
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='970' height='{height}' font-family='sans-serif' \
             font-size='12'>\n<rect width='100%' height='100%' fill='white'/>\n{panels}</svg>\n"
        )
    }
}
