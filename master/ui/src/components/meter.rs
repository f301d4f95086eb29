//! Meters. The solid part is used, the pale part is reserved, and the track is the capacity.

use super::status::Tone;
use crate::format;
use crate::texts::Language;
use maud::{Markup, html};

/// The number of objects up to which each has its own segment.
const SEGMENTS_MAX: usize = 24;
/// The gap between segments, in percent.
const GAP: f64 = 1.4;

/// One resource of a node or of the cluster.
#[derive(Clone, Copy)]
pub struct Amount {
    pub is_cpu: bool,
    /// `None` until it has been measured.
    pub used: Option<u64>,
    pub reserved: u64,
    pub total: u64,
}

impl Amount {
    /// Formats an amount with its unit.
    pub fn format(&self, t: Language, value: u64) -> String {
        if self.is_cpu { t.cores(format::cores(value)) } else { format::size(value) }
    }

    /// Formats the used amount, for a text that continues with the total.
    pub fn used_text(&self) -> String {
        match self.used {
            None => "–".into(),
            Some(used) if self.is_cpu => format::cores(used),
            Some(used) => format::part_of(used, self.total),
        }
    }

    pub fn bar(&self) -> Markup {
        meter(self.used.unwrap_or_default(), self.reserved, self.total)
    }

    /// Renders the meter with its numbers.
    pub fn gauge(&self, t: Language, label: &str) -> Markup {
        html! { div.gauge {
            p.row.spread {
                @if !label.is_empty() { small { (label) } }
                small { b { (self.used_text()) } " " (t.of_total_used(self.format(t, self.total))) }
            }
            (self.bar())
            small { (t.amount_reserved(self.format(t, self.reserved))) }
        } }
    }
}

pub fn meter(used: u64, reserved: u64, total: u64) -> Markup {
    let width = |value: u64| {
        format!("{:.0}%", (value as f64 * 100.0 / total.max(1) as f64).ceil().min(100.0))
    };
    html! { svg.meter aria-hidden="true" {
        rect.reserved width=(width(reserved)) height="6" {} rect.used width=(width(used)) height="6" {}
    } }
}

/// Renders how many objects have each status.
pub fn segments(counts: &[(Tone, usize)]) -> Markup {
    let total: usize = counts.iter().map(|(_, count)| count).sum();
    // A single failure among a thousand objects must stay visible.
    let weight = |count: usize| (count as f64).max(total as f64 / 30.0);
    let weights: Vec<(Tone, f64)> = if total <= SEGMENTS_MAX {
        counts.iter().flat_map(|(tone, count)| vec![(*tone, 1.0); *count]).collect()
    } else {
        counts
            .iter()
            .filter(|entry| entry.1 > 0)
            .map(|(tone, count)| (*tone, weight(*count)))
            .collect()
    };
    let unit = (100.0 + GAP) / weights.iter().map(|(_, weight)| weight).sum::<f64>();
    let starts =
        weights.iter().scan(0.0, |x, (_, weight)| Some(std::mem::replace(x, *x + weight * unit)));
    html! { svg.meter.count[total > 0] aria-hidden="true" { @for ((tone, weight), x) in weights.iter()
        .zip(starts) {
        rect class=(tone.class()) x=(format!("{x:.1}%")) width=(format!("{:.1}%",
            weight * unit - GAP)) height="6" rx="3" {}
    } } }
}
