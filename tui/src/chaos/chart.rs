//! Draws the timeline of a run as SVG, with faults, leaders, throughput and latency on a shared time axis.

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use raftdeck_text::values::escape_xml;

use super::{
    plan::Kind,
    run::{Fault, Record, format_elapsed},
};

/// The width of the left margin, which holds the labels.
const LEFT: f64 = 110.0;
/// The width of the plot area. All sizes are in SVG units.
const PLOT: f64 = 1050.0;
const WIDTH: f64 = LEFT + PLOT + 20.0;

const ROW: f64 = 18.0;
const PLOT_HEIGHT: f64 = 110.0;
const GAP: f64 = 34.0;

/// Maximum number of points in a curve.
const POINTS_MAX: u64 = 350;

/// The latency plot is logarithmic and spans this many powers of ten, from 1 ms to 10 s.
const LATENCY_DECADES: f64 = 4.0;

pub(super) fn draw(record: &Record) -> String {
    let mut chart = Chart { svg: String::new(), seconds: record.length.as_secs_f64().max(1.0), y: 20.0 };
    chart.faults(&record.faults);
    chart.leaders(record);
    chart.throughput(record);
    chart.latency(record);
    let height = chart.y;
    let outages = chart.outages(record, height - GAP + 6.0);
    let axis = chart.axis(height - GAP + 6.0);
    format!(
        "<svg viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-label=\"timeline\">\n{outages}{axis}{}</svg>\n",
        chart.svg
    )
}

struct Chart {
    svg: String,
    seconds: f64,
    /// The top edge of the next element to draw.
    y: f64,
}

impl Chart {
    fn x(&self, at: Duration) -> f64 {
        LEFT + PLOT * (at.as_secs_f64() / self.seconds).min(1.0)
    }

    fn add(&mut self, element: std::fmt::Arguments<'_>) {
        let _ = writeln!(self.svg, "{element}"); // Writing to a String can't fail.
    }

    fn title(&mut self, text: &str) {
        let y = self.y - 8.0;
        self.add(format_args!("<text class=\"title\" x=\"{LEFT}\" y=\"{y:.0}\">{text}</text>"));
    }

    fn row_label(&mut self, text: &str, y: f64) {
        let x = LEFT - 8.0;
        self.add(format_args!("<text class=\"label\" x=\"{x}\" y=\"{:.1}\">{}</text>", y + 13.0, escape_xml(text)));
    }

    fn bar(&mut self, class: &str, from: Duration, to: Duration, text: &str, tip: &str) {
        let x = self.x(from);
        let y = self.y;
        let width = (self.x(to) - x).max(2.0);
        let height = ROW - 3.0;
        self.add(format_args!(
            "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height}\"><title>{}</title></rect>",
            escape_xml(tip)
        ));
        // Only label the bar if the text fits, at about 7 units per character.
        if width > 7.0 * text.len() as f64 + 3.0 {
            let x = x + width / 2.0;
            let y = y + 11.5;
            self.add(format_args!("<text class=\"bar\" x=\"{x:.1}\" y=\"{y:.1}\">{}</text>", escape_xml(text)));
        }
    }

    /// Draws a row for each kind of fault. The numbers refer to the table below the chart.
    fn faults(&mut self, faults: &[Fault]) {
        self.title("Faults");
        for kind in Kind::FAULTS.into_iter().chain(Kind::LASTING).chain(Kind::ACTIONS) {
            let of_kind = |(_, fault): &(usize, &Fault)| fault.kind == kind && fault.refused.is_none();
            let of_kind: Vec<(usize, &Fault)> = faults.iter().enumerate().filter(of_kind).collect();
            if of_kind.is_empty() {
                continue;
            }
            self.row_label(kind.name(), self.y);
            let mut last_end = Duration::ZERO;
            for (index, fault) in of_kind {
                // Overlapping faults of the same kind appear as one bar, so only label the first.
                let number = if fault.from < last_end { String::new() } else { (index + 1).to_string() };
                last_end = fault.to;
                let tip = format!(
                    "{}: {} ({} to {})",
                    index + 1,
                    fault.command,
                    format_elapsed(fault.from),
                    format_elapsed(fault.to)
                );
                self.bar("fault", fault.from, fault.to, &number, &tip);
            }
            self.y += ROW;
        }
        self.y += GAP;
    }

    /// Draws a row for each node, showing when it was the leader and when it was killed.
    fn leaders(&mut self, record: &Record) {
        self.title("Leader, by term; gray: killed; red: no leader");
        for node in &record.nodes {
            self.row_label(node, self.y);
            for fault in record.faults.iter().filter(|fault| fault.command == format!("kill {node}")) {
                if fault.refused.is_none() {
                    self.bar("down", fault.from, fault.to, "", &format!("{node} was killed"));
                }
            }
            for (from, to, leader) in record.leaderships() {
                if let Some((name, term)) = leader.filter(|(name, _)| name == node) {
                    self.bar("leader", from, to, &term.to_string(), &format!("{name} leads in term {term}"));
                }
            }
            self.y += ROW;
        }
        self.y += GAP;
    }

    /// Returns the background shading for periods without a leader.
    fn outages(&self, record: &Record, bottom: f64) -> String {
        let mut svg = String::new();
        for (from, to, _) in record.leaderships().filter(|(_, _, leader)| leader.is_none()) {
            let x = self.x(from);
            let width = (self.x(to) - self.x(from)).max(1.0);
            let _ = writeln!(
                svg,
                "<rect class=\"outage\" x=\"{x:.1}\" y=\"12\" width=\"{width:.1}\" height=\"{:.0}\"/>",
                bottom - 12.0
            );
        }
        svg
    }

    /// Returns the time axis, using the smallest round step that gives at most 15 intervals.
    fn axis(&self, bottom: f64) -> String {
        let steps = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1_800, 3_600, 7_200];
        let step = steps.into_iter().find(|step| self.seconds / *step as f64 <= 15.0).unwrap_or(36_000);
        let mut svg = String::new();
        for second in (0..=self.seconds as u64).step_by(step) {
            let at = Duration::from_secs(second);
            let x = self.x(at);
            let _ = writeln!(
                svg,
                "<path class=\"grid\" d=\"M{x:.1} 12V{bottom:.0}\"/><text class=\"time\" x=\"{x:.1}\" y=\"{:.0}\">{}</text>",
                bottom + 14.0,
                format_elapsed(at)
            );
        }
        svg
    }

    /// Returns the number of seconds that each point of a curve covers.
    fn seconds_per_point(&self) -> u64 {
        (self.seconds as u64).div_ceil(POINTS_MAX).max(1)
    }

    fn throughput(&mut self, record: &Record) {
        let seconds_per_point = self.seconds_per_point();
        let per_second = |times: &mut dyn Iterator<Item = Duration>| {
            let mut counts = vec![0_u64; (self.seconds as u64 / seconds_per_point) as usize + 1];
            for at in times {
                if let Some(count) = counts.get_mut((at.as_secs() / seconds_per_point) as usize) {
                    *count += 1;
                }
            }
            counts.into_iter().map(|count| count as f64 / seconds_per_point as f64).collect::<Vec<f64>>()
        };
        let acknowledged = record.submits.iter().filter_map(|submit| Some(submit.at + submit.took?));
        let acknowledged = per_second(&mut acknowledged.into_iter());
        let ended = per_second(&mut record.ends.iter().copied());
        let maximum = acknowledged.iter().chain(&ended).copied().fold(1.0, f64::max);
        self.title("Jobs per second: <tspan class=\"a\">acknowledged</tspan>, <tspan class=\"b\">ended</tspan>");
        for (fraction, label) in [(0.0, "0".to_owned()), (1.0, format!("{maximum:.0}"))] {
            self.grid_line(fraction, &label);
        }
        for (class, rates) in [("b", &ended), ("a", &acknowledged)] {
            let points =
                rates.iter().enumerate().map(|(index, rate)| (index as u64 * seconds_per_point, rate / maximum));
            self.curve(class, &points.collect::<Vec<_>>());
        }
        self.y += PLOT_HEIGHT + GAP;
    }

    fn latency(&mut self, record: &Record) {
        let seconds_per_point = self.seconds_per_point();
        let mut latencies: BTreeMap<u64, Vec<Duration>> = BTreeMap::new();
        for submit in &record.submits {
            if let Some(took) = submit.took {
                latencies.entry(submit.at.as_secs() / seconds_per_point).or_default().push(took);
            }
        }
        latencies.values_mut().for_each(|latencies| latencies.sort_unstable());
        self.title(
            "Latency of a submit: <tspan class=\"a\">median</tspan>, <tspan class=\"b\">slowest</tspan>, \
             <tspan class=\"c\">no answer</tspan>",
        );
        for (power, label) in ["1 ms", "10 ms", "100 ms", "1 s", "10 s"].into_iter().enumerate() {
            self.grid_line(power as f64 / LATENCY_DECADES, label);
        }
        let height = |latency: Duration| ((latency.as_secs_f64() * 1000.0).log10() / LATENCY_DECADES).clamp(0.0, 1.0);
        let points = |pick: fn(&[Duration]) -> Duration| {
            latencies
                .iter()
                .map(|(at, latencies)| (at * seconds_per_point, height(pick(latencies))))
                .collect::<Vec<_>>()
        };
        let slowest = points(|all| all[all.len() - 1]);
        let median = points(|all| all[all.len() / 2]);
        self.curve("b", &slowest);
        self.curve("a", &median);
        for submit in record.submits.iter().filter(|submit| submit.took.is_none()) {
            let x = self.x(submit.at);
            let y = self.y;
            self.add(format_args!("<circle class=\"c\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"2.5\"/>"));
        }
        self.y += PLOT_HEIGHT + GAP;
    }

    /// Draws a labelled horizontal grid line at a fraction of the plot's height.
    fn grid_line(&mut self, fraction: f64, label: &str) {
        let y = self.y + PLOT_HEIGHT * (1.0 - fraction);
        self.add(format_args!("<path class=\"grid\" d=\"M{LEFT} {y:.1}H{}\"/>", LEFT + PLOT));
        self.row_label(label, y - 9.0);
    }

    /// Draws a curve. Each point is a time in seconds and a fraction of the plot's height.
    fn curve(&mut self, class: &str, points: &[(u64, f64)]) {
        let point = |(second, fraction): &(u64, f64)| {
            let x = self.x(Duration::from_secs(*second));
            let y = self.y + PLOT_HEIGHT * (1.0 - fraction);
            format!("{x:.1},{y:.1}")
        };
        let points = points.iter().map(point).collect::<Vec<_>>().join(" ");
        self.add(format_args!("<polyline class=\"{class}\" points=\"{points}\"/>"));
    }
}
