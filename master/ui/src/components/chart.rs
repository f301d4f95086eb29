//! A line chart that starts at zero, with axes and an optional limit.

use crate::format::number;
use crate::texts::Language;
use bramble_core::model::Time;
use bramble_protocol::timestamp;
use bramble_protocol::usage::Span;
use maud::{Markup, Render, html};

/// The y coordinates of the highest grid line and of zero.
const TOP: f64 = 10.5;
const BOTTOM: f64 = 150.5;
/// The number of time labels.
const TIMES: u64 = 4;

pub struct Chart<'a> {
    pub t: Language,
    pub name: &'a str,
    pub unit: &'a str,
    /// One value for each step of the span, newest first. A step without a sample is a gap.
    pub values: Vec<Option<f64>>,
    /// The label and the value of the dashed line.
    pub limit: Option<(&'a str, f64)>,
    pub span: Span,
    pub now_s: u64,
}

/// Returns a round distance between grid lines, and the number of lines that reach above `peak`.
fn grid(peak: f64) -> (f64, u32) {
    let rough = peak.max(0.03) * 1.1 / 4.0;
    let magnitude = 10f64.powf(rough.log10().floor());
    let step =
        [1.0, 2.0, 5.0].into_iter().find(|factor| factor * magnitude >= rough).unwrap_or(10.0)
            * magnitude;
    (step, (rough * 4.0 / step).ceil() as u32)
}

impl Render for Chart<'_> {
    fn render(&self) -> Markup {
        let Chart { t, name, unit, limit, span, now_s, .. } = *self;
        let (step, lines) = grid(
            self.values
                .iter()
                .flatten()
                .copied()
                .fold(limit.map_or(0.0, |limit| limit.1), f64::max),
        );
        let y = |value: f64| BOTTOM - value / (step * f64::from(lines)) * (BOTTOM - TOP);
        // A short history is stretched, so that it is more than a speck at the right edge.
        let steps =
            if self.values.len() <= span.steps() / 3 { span.steps() / 3 } else { span.steps() };
        let point = |(index, value): (usize, &Option<f64>)| {
            Some(format!("{},{:.1} ", steps.saturating_sub(index), y((*value)?)))
        };
        let points = Vec::from_iter(self.values.iter().enumerate().map(point));
        let segments = points.split(Option::is_none).filter(|segment| !segment.is_empty());
        // A single value is drawn as a dot.
        let segments = segments.map(|segment| {
            String::from_iter(segment.iter().chain(segment.last()).flatten().cloned())
        });
        let length_s = span.step_s() * steps as u64;
        let interval_s = length_s / TIMES;
        let times = (0..TIMES).map(|index| (now_s / interval_s).saturating_sub(index) * interval_s);
        let x =
            |at_s: u64| format!("{:.1}%", 100.0 - (now_s - at_s) as f64 * 100.0 / length_s as f64);
        let latest = self.values.first().copied().flatten();
        let latest = latest.map_or("–".into(), |value| format!("{} {unit}", number(value)));
        html! { figure.card.pad.stack data-key=(name) {
            figcaption.row.spread {
                h3 { (name) " " small { "(" (unit) ")" } }
                span { b { (latest) } " " small { (t.now()) } }
            }
            svg.chart role="img" aria-label={ (name) ": " (latest) } {
                @for value in (0..=lines).map(|line| step * f64::from(line)) {
                    @let at = y(value).floor() + 0.5;
                    line.axis[value == 0.0] x2="100%" y1=(at) y2=(at) {}
                    text x="-8" y=(at + 4.0) text-anchor="end" { (number(value)) }
                }
                @for at_s in times {
                    line.axis x1=(x(at_s)) x2=(x(at_s)) y1="150" y2="155" {}
                    text x=(x(at_s)) y="169" text-anchor="middle" datetime=(timestamp::format(Time(at_s * 1000))) data-style="axis" {}
                }
                svg width="100%" height="152" viewBox={ "0 0 " (steps) " 152" }
                preserveAspectRatio="none" {
                    @for points in segments { polyline.series points=(points.trim_end()) {} }
                }
                @if let Some((label, value)) = limit {
                    @let at = y(value).floor() + 0.5;
                    line.limit x2="100%" y1=(at) y2=(at) {}
                    text x="100%" y=(at - 5.0) text-anchor="end" {
                        (label) " " (number(value)) " " (unit)
                    }
                }
            }
        } }
    }
}

#[test]
fn the_axis_is_round_and_reaches_above_the_peak() {
    assert_eq!([0.5, 192.0, 256.0, 8.0].map(grid), [(0.2, 3), (100.0, 3), (100.0, 3), (5.0, 2)]);
    assert_eq!(grid(0.0), (0.01, 4));
}

#[test]
fn missing_samples_are_gaps() {
    let values = vec![None, Some(2.0), None, None, Some(1.0), Some(3.0)];
    let chart = Chart {
        t: Language::English,
        name: "CPU",
        unit: "cores",
        values,
        limit: None,
        span: Span::Day,
        now_s: 1 << 30,
    };
    let html = chart.render().into_string();
    assert_eq!(html.matches("<polyline").count(), 2);
    assert!(html.contains("<b>–</b>"), "{html}");
}
