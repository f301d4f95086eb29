//! Small charts, drawn as SVG.

use crate::html::{Text, add};

/// Size in SVG user units. CSS scales the chart.
const WIDTH: u64 = 300;
const HEIGHT: u64 = 60;

/// A time series of (Unix seconds, value) points.
pub struct Line<'a> {
    pub name: &'a str,
    pub points: &'a [(u64, f64)],
    /// Formats a value for display.
    pub format_value: fn(f64) -> String,
}

/// Renders a line chart from `begin` to `end`. Points more than `gap` seconds apart are not joined.
pub fn line(line: &Line<'_>, begin: u64, end: u64, gap: u64) -> String {
    let Line { name, points, format_value } = line;
    let last = points.last().map_or(0.0, |(_, value)| *value);
    let peak = points.iter().fold(0.0_f64, |peak, (_, value)| peak.max(*value));
    let label = format!("{name}: {} (<= {})", format_value(last), format_value(peak));
    let mut html = format!(
        "<figure><figcaption>{} <b>{}</b> <small>&le; {}</small></figcaption>\
         <svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" preserveAspectRatio=\"none\" role=\"img\" aria-label=\"{}\">",
        Text(name),
        Text(format_value(last)),
        Text(format_value(peak)),
        Text(label)
    );
    let (span, scale) = (end.saturating_sub(begin).max(1), if peak > 0.0 { peak } else { 1.0 });
    let mut path = String::new();
    let mut previous_time = None;
    for (at, value) in *points {
        let x = at.saturating_sub(begin) * WIDTH / span;
        let y = HEIGHT as f64 - 2.0 - value / scale * (HEIGHT as f64 - 4.0);
        let joined =
            previous_time.is_some_and(|previous_time| at.saturating_sub(previous_time) <= gap);
        match joined {
            true => add!(path, "L{x} {y:.1}"),
            // Draw an isolated point as a dot.
            false => add!(path, "M{x} {y:.1}h1"),
        }
        previous_time = Some(*at);
    }
    add!(html, "<path d=\"{path}\"/></svg></figure>");
    html
}
