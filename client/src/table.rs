//! Borderless tables with aligned columns, in the style of `docker ps`.

use crate::output::{escape_line, write};
use anyhow::Result;
use std::io::{IsTerminal, stdout};

pub use bramble_core::units::format_age as age;

const STATUS_COLUMNS: [&str; 5] = ["STATE", "STATUS", "HEALTH", "OUTCOME", "LAST"];

/// A table with a header row. Each column is as wide as its widest cell.
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(head: &[&str]) -> Self {
        Self { rows: vec![head.iter().map(|cell| cell.to_string()).collect()] }
    }

    pub fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells.iter().map(|cell| escape_line(cell)).collect());
    }

    /// Sorts the rows by their first column, with numbers in numeric order (`pi-2` before `pi-10`).
    pub fn sorted(mut self) -> Self {
        self.rows[1..].sort_by_cached_key(|row| row.first().map(|cell| natural_key(cell)));
        self
    }

    pub fn fits(&self, width: usize) -> bool {
        self.render().lines().all(|line| line.chars().count() <= width)
    }

    /// Removes the named columns, in this order, for as long as a line is wider than `width`.
    pub fn fit(&mut self, width: usize, optional: &[&str]) {
        for name in optional {
            if self.fits(width) {
                return;
            }
            let Some(column) = self.rows[0].iter().position(|header| header == name) else {
                continue;
            };
            for row in self.rows.iter_mut().filter(|row| column < row.len()) {
                row.remove(column);
            }
        }
    }

    /// Prints the table. Statuses are coloured on a terminal, unless `NO_COLOR` is set.
    ///
    /// # Errors
    /// Standard output cannot be written.
    pub fn print(&self) -> Result<()> {
        let is_disabled = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|terminal| terminal == "dumb");
        // The cells are already escaped.
        write(self.format(stdout().is_terminal() && !is_disabled).as_bytes()).map(drop)
    }

    /// Returns the table as plain text that ends with a newline.
    pub fn render(&self) -> String {
        self.format(false)
    }

    fn format(&self, colored: bool) -> String {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        let mut text = String::new();
        for row in &self.rows {
            let mut line = String::new();
            for ((cell, width), header) in row.iter().zip(&widths).zip(&self.rows[0]) {
                let is_status = colored && STATUS_COLUMNS.contains(&header.as_str());
                match status_color(cell).filter(|_| is_status) {
                    Some(color) => line += &format!("\x1b[{color}m{cell}\x1b[0m"),
                    None => line += cell,
                }
                line += &" ".repeat(width - cell.chars().count() + 3);
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// Returns the ANSI colour code for a status: green, yellow or red.
fn status_color(status: &str) -> Option<u8> {
    // A status may be followed by details, as in `failed 4s ago`.
    let status =
        status.strip_suffix(" ago").and_then(|text| text.split(' ').next()).unwrap_or(status);
    match status.to_ascii_lowercase().as_str() {
        "running" | "healthy" | "ready" | "stable" | "finished" | "succeeded" | "connected"
        | "voter" | "in use" => Some(32),
        "staging" | "starting" | "pending" | "killing" | "draining" | "drained" | "degraded"
        | "learner" | "retained" | "orphaned" => Some(33),
        "failed" | "error" | "unhealthy" | "unreachable" | "disconnected" | "lost" => Some(31),
        _ => None,
    }
}

/// Returns a sort key in which each run of digits is zero-padded, so that numbers sort numerically.
fn natural_key(text: &str) -> Vec<u8> {
    let runs =
        text.as_bytes().chunk_by(|byte, other| byte.is_ascii_digit() == other.is_ascii_digit());
    let padding =
        |run: &[u8]| if run[0].is_ascii_digit() { 20_usize.saturating_sub(run.len()) } else { 0 };
    runs.flat_map(|run| std::iter::repeat_n(b'0', padding(run)).chain(run.iter().copied()))
        .collect()
}

pub fn short_digest(digest: Option<&String>) -> String {
    digest.map_or("-".into(), |digest| {
        digest.trim_start_matches("sha256:").chars().take(12).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_sorted_and_only_statuses_are_coloured() {
        let mut table = Table::new(&["NAME", "STATUS", "NOTE"]);
        table.row(vec!["pi-10".into(), "ready".into(), "failed".into()]);
        table.row(vec!["pi-2".into(), "odd".into(), "-".into()]);
        assert_eq!(
            table.sorted().format(true),
            "NAME    STATUS   NOTE\npi-2    odd      -\npi-10   \x1b[32mready\x1b[0m    failed\n"
        );
    }

    #[test]
    fn columns_line_up() {
        let mut table = Table::new(&["ID", "STATE"]);
        table.row(vec!["/a-long-id".into(), "running".into()]);
        table.row(vec!["/b".into(), String::new()]);
        assert_eq!(table.render(), "ID           STATE\n/a-long-id   running\n/b\n");
    }

    #[test]
    fn units_are_short() {
        for (seconds, text) in
            [(0, "0s"), (119, "119s"), (120, "2m"), (7_200, "2h"), (172_800, "2d")]
        {
            assert_eq!(age(seconds), text);
        }
    }
}
