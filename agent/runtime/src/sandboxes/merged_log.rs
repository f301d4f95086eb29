//! Reads the logs of many tasks in time order. Only logs that overlap in time are open at once.

use super::log::Position;
use super::{LogReader, SandboxError, Sandboxes};
use bramble_core::model::{TaskId, Time};
use bramble_protocol::logs::{LineSplitter, LogBatch, LogLine, LogQuery, LogSource, earliest};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

/// A batch ends once it has this many bytes.
const BATCH_BYTES: usize = 96 * 1024;
/// A search for the last matches looks at this many times as many lines, before it reads a whole log.
const SEARCH_WINDOWS: [u32; 2] = [8, 128];
/// A longer tail applies to each log on its own.
const MERGED_TAIL_MAX: u32 = 100_000;
/// How far a file's modification time may be behind the time of its last line, in milliseconds.
const MTIME_SLACK_MS: u64 = 1000;
/// The search for a match ends after this many bytes of one log, which a task can make a sparse file of terabytes.
const SCAN_BYTES_MAX: usize = 256 << 20;

fn unix_time(time: SystemTime) -> Time {
    Time(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64)
}

/// The selected part of one stream of a task.
#[derive(Clone)]
struct Selection {
    task: TaskId,
    sandbox: PathBuf,
    is_stderr: bool,
    tail: Option<u32>,
    /// A search needs no lines before this position.
    start: Option<Position>,
    /// The number of matching lines to omit.
    skip: usize,
}

impl Selection {
    fn file_name(&self) -> &'static str {
        if self.is_stderr { "stderr" } else { "stdout" }
    }

    /// Skips the beginning of the log if its end has enough matches.
    fn narrow_search(&mut self, query: &LogQuery, matches: u32) {
        for window in SEARCH_WINDOWS {
            let reader = LogReader::open(&self.sandbox, self.file_name(), Some(matches * window));
            let Some(start) = reader.ok().and_then(|mut reader| reader.start()) else { return };
            let (narrowed, mut count) = (Self { start: Some(start), ..self.clone() }, 0);
            Cursor::open(narrowed, query).for_existing_lines(query, |_| count += 1);
            if count >= matches {
                self.start = Some(start);
                return;
            }
        }
    }
}

struct Cursor {
    source: LogSource,
    /// `None` at the end. A log that its task has made unreadable ends early.
    reader: Option<LogReader>,
    splitter: LineSplitter,
    /// The time of the latest line, which also applies to following lines without one.
    time: Time,
    skip: usize,
    lines: LogBatch,
    scanned_bytes: usize,
}

impl Cursor {
    fn open(selection: Selection, query: &LogQuery) -> Self {
        let name = selection.file_name();
        let Selection { task, sandbox, is_stderr, tail, start, skip } = selection;
        let reader = LogReader::open(&sandbox, name, tail).and_then(|mut reader| {
            start.map_or(Ok(()), |position| reader.skip_to(position))?;
            query.since.map_or(Ok(()), |time| reader.skip_before(time)).map(|()| reader)
        });
        // A log has no index if the disk was full, and would then precede all others.
        let modified = sandbox.join(name).symlink_metadata().and_then(|log| log.modified());
        Self {
            source: LogSource { task, is_stderr, node: String::new() },
            reader: reader.ok(),
            splitter: LineSplitter::default(),
            time: modified.map_or(Time(0), unix_time),
            skip,
            lines: LogBatch::default(),
            scanned_bytes: 0,
        }
    }

    /// Reads until there is a line. Unless the log `may_grow`, its current end is final.
    fn fill(&mut self, query: &LogQuery, may_grow: bool) {
        while self.lines.is_empty()
            && let Some(reader) = &mut self.reader
        {
            let chunk = reader.read_chunk(true).unwrap_or_default();
            self.scanned_bytes += chunk.bytes.len();
            if chunk.bytes.is_empty() && may_grow {
                self.scanned_bytes = 0;
                return;
            }
            let mut add = |at, text: &[u8]| {
                let line = LogLine { source: &self.source, at, text };
                match self.skip {
                    _ if !query.admits(line) => {}
                    0 => self.lines.push(line),
                    _ => self.skip -= 1,
                }
            };
            for (time, run) in chunk.runs() {
                self.time = time.unwrap_or(self.time);
                self.splitter.push(run, |text| add(self.time, text));
            }
            if chunk.bytes.is_empty() || self.scanned_bytes > SCAN_BYTES_MAX {
                self.splitter.flush(|text| add(self.time, text));
                self.reader = None;
            }
        }
    }

    fn for_existing_lines(mut self, query: &LogQuery, mut visit: impl FnMut(LogLine<'_>)) {
        while self.reader.is_some() {
            self.fill(query, false);
            std::mem::take(&mut self.lines).iter().for_each(&mut visit);
        }
    }

    fn next_time(&self) -> Option<Time> {
        self.lines.front().map(|line| line.at)
    }
}

/// All methods block.
pub struct MergedLog {
    query: LogQuery,
    is_active: Box<dyn Fn(&TaskId) -> bool + Send>,
    /// All selected tasks, whether or not they have lines.
    pub tasks: Vec<TaskId>,
    /// The logs that are not open yet with the time of their first line, latest first.
    waiting: Vec<(Time, Selection)>,
    open: Vec<Cursor>,
}

impl MergedLog {
    /// # Errors
    /// The sandboxes cannot be listed.
    pub fn open(
        sandboxes: &Sandboxes,
        query: LogQuery,
        is_active: Box<dyn Fn(&TaskId) -> bool + Send>,
    ) -> Result<Self, SandboxError> {
        let selectors = query.tasks.clone();
        let mut log =
            Self { query, is_active, tasks: Vec::new(), waiting: Vec::new(), open: Vec::new() };
        let mut all = sandboxes.list()?;
        for selector in selectors {
            let tasks = Vec::from_iter(all.extract_if(.., |task| selector.matches(task)));
            for selection in log.select(sandboxes, &tasks) {
                let mut cursor = Cursor::open(selection.clone(), &log.query);
                if (log.is_active)(&selection.task) {
                    log.open.push(cursor);
                } else {
                    cursor.fill(&log.query, false);
                    log.waiting.extend(cursor.next_time().map(|time| (time, selection)));
                }
            }
            log.tasks.extend(tasks);
        }
        log.waiting.sort_by_key(|(time, selection)| Reverse((*time, selection.is_stderr)));
        Ok(log)
    }

    /// Divides the tail among the logs of these tasks. It does not open the logs that ended before it begins.
    fn select(&self, sandboxes: &Sandboxes, tasks: &[TaskId]) -> Vec<Selection> {
        let query = &self.query;
        let is_filtered = query.until.is_some() || query.text.is_some();
        let total =
            query.tail.filter(|total| *total <= MERGED_TAIL_MAX).map(|total| total as usize);
        let ended_by = |task| {
            if (self.is_active)(task) {
                Time(u64::MAX)
            } else {
                unix_time(sandboxes.changed_at(task)).plus_ms(MTIME_SLACK_MS)
            }
        };
        let mut tasks = Vec::from_iter(tasks.iter().map(|task| (ended_by(task), task)));
        tasks.sort_by_key(|(end, _)| Reverse(*end));
        let mut selections = Vec::new();
        // The time of each line in the tail, and the index of its selection.
        let mut last = BinaryHeap::<Reverse<(Time, usize)>>::new();
        for (end, task) in tasks {
            let tail_start = last.peek().map_or(Time(u64::MAX), |Reverse((time, _))| *time);
            if Some(end) < query.since || (Some(last.len()) == total && end < tail_start) {
                break;
            }
            for is_stderr in query.streams() {
                let (sandbox, tail) =
                    (sandboxes.sandboxes.join(task.as_str()), query.tail.filter(|_| !is_filtered));
                let mut selection = Selection {
                    task: task.clone(),
                    sandbox,
                    is_stderr,
                    tail,
                    start: None,
                    skip: 0,
                };
                if let Some(total) = total {
                    if is_filtered {
                        selection.narrow_search(query, total as u32);
                    }
                    let mut starts_line = true;
                    Cursor::open(selection.clone(), query).for_existing_lines(query, |line| {
                        if std::mem::replace(&mut starts_line, line.text.ends_with(b"\n"))
                            || is_filtered
                        {
                            last.push(Reverse((line.at, selections.len())));
                            selection.skip += usize::from(is_filtered);
                        }
                        if last.len() > total {
                            last.pop();
                        }
                    });
                    selection.tail = tail.and(Some(0));
                }
                selections.push(selection);
            }
        }
        for Reverse((_, index)) in last {
            match &mut selections[index] {
                Selection { tail: Some(tail), .. } => *tail += 1,
                Selection { skip, .. } => *skip -= 1,
            }
        }
        selections
    }

    /// Returns the next lines, or none if there are no more at the moment.
    pub fn read(&mut self) -> LogBatch {
        let Self { query, is_active, waiting, open, .. } = self;
        // The task's state is checked before the read, so that the read includes the last lines of an exited task.
        let fill = |cursor: &mut Cursor| {
            if cursor.lines.is_empty() {
                cursor.fill(query, query.follow && is_active(&cursor.source.task))
            }
        };
        open.iter_mut().for_each(fill);
        let mut batch = LogBatch::default();
        while batch.bytes() < BATCH_BYTES {
            open.retain(|cursor| cursor.reader.is_some() || !cursor.lines.is_empty());
            let (next, second) = earliest(open.iter().map(Cursor::next_time));
            if let Some((_, selection)) =
                waiting.pop_if(|(first, _)| next.is_none_or(|(time, _)| *first <= time))
            {
                let mut cursor = Cursor::open(selection, query);
                fill(&mut cursor);
                open.push(cursor);
                continue;
            }
            let Some(cursor) = next.map(|(_, index)| &mut open[index]) else { break };
            let limit = second.into_iter().chain(waiting.last().map(|(first, _)| *first)).min();
            cursor.lines.move_to(&mut batch, limit);
            cursor.scanned_bytes = 0;
            fill(cursor);
        }
        batch
    }

    pub fn is_finished(&self) -> bool {
        self.open.is_empty() && self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_index::{IndexWriter, file_name};
    use bramble_core::model::AppId;
    use bramble_protocol::logs::TaskSelector;
    use std::fs::File;
    use std::io::Write;
    use std::os::unix::fs::MetadataExt;

    fn write(sandboxes: &Sandboxes, task: &str, name: &str, time: u64, text: &str) {
        let (sandbox, _) = sandboxes.create(&TaskId::new(task)).unwrap();
        let open = |name: &str| {
            File::options().read(true).append(true).create(true).open(sandbox.join(name)).unwrap()
        };
        let before = open(name).metadata().unwrap();
        IndexWriter::new(open(&file_name(name)), before.ino(), before.len())
            .record(before.len(), Time(time));
        open(name).write_all(text.as_bytes()).unwrap();
    }

    fn text(log: &mut MergedLog) -> String {
        String::from_utf8(log.read().iter().flat_map(|line| line.text).copied().collect()).unwrap()
    }

    #[test]
    fn a_search_finds_the_last_matches_however_far_back_they_are() {
        let data = tempfile::tempdir().unwrap();
        let sandboxes = Sandboxes::open(data.path(), data.path()).unwrap();
        let lines = Vec::from_iter((0..2000).map(|number| format!("<{number}>\n")));
        for (time, part) in (1..).zip(lines.chunks(3)) {
            write(&sandboxes, "web.instance-a._app.1", "stdout", time, &part.concat());
        }
        for search in ["<", "9>", "00>", "<7>", "none"] {
            let tasks = vec![TaskSelector::of_app(&AppId::new("/web"))];
            let query =
                LogQuery { tasks, tail: Some(3), text: Some(search.into()), ..<_>::default() };
            let mut log = MergedLog::open(&sandboxes, query, Box::new(|_| false)).unwrap();
            let matches =
                Vec::from_iter(lines.iter().filter(|line| line.contains(search)).cloned());
            assert_eq!(text(&mut log), matches[matches.len().saturating_sub(3)..].concat());
        }
    }

    #[test]
    fn a_log_without_an_index_has_the_time_of_its_last_change() {
        let data = tempfile::tempdir().unwrap();
        let sandboxes = Sandboxes::open(data.path(), data.path()).unwrap();
        write(&sandboxes, "web.instance-a._app.1", "stdout", 1, "cause\n");
        let (sandbox, _) = sandboxes.create(&TaskId::new("web.instance-a._app.2")).unwrap();
        std::fs::write(sandbox.join("stdout"), "effect\n").unwrap();
        for (until, expected) in [(None, "cause\neffect\n"), (Some(Time(2)), "cause\n")] {
            let tasks = vec![TaskSelector::of_app(&AppId::new("/web"))];
            let query = LogQuery { tasks, until, ..<_>::default() };
            let mut log = MergedLog::open(&sandboxes, query, Box::new(|_| false)).unwrap();
            assert_eq!(text(&mut log), expected);
        }
    }

    #[test]
    fn tasks_are_merged_filtered_cut_and_followed() {
        let data = tempfile::tempdir().unwrap();
        let sandboxes = Sandboxes::open(data.path(), data.path()).unwrap();
        let [first, second, running] =
            ["web.instance-a._app.1", "web.instance-a._app.2", "web.instance-b._app.1"];
        write(&sandboxes, first, "stdout", 1, "a\n");
        write(&sandboxes, running, "stdout", 2, "bX\n");
        write(&sandboxes, first, "stderr", 3, "cx\n");
        write(&sandboxes, "web2.instance-c._app.1", "stdout", 4, "other\n");
        write(&sandboxes, second, "stdout", 5, "d\n");
        write(&sandboxes, running, "stdout", 6, "e");
        let all = || LogQuery {
            tasks: vec![TaskSelector::of_app(&AppId::new("/web"))],
            ..<_>::default()
        };
        let open = |query| {
            MergedLog::open(&sandboxes, query, Box::new(move |task| task.as_str() == running))
                .unwrap()
        };
        for (query, expected) in [
            (all(), "a\nbX\ncx\nd\ne"),
            (LogQuery { tail: Some(3), ..all() }, "cx\nd\ne"),
            (LogQuery { tail: Some(0), ..all() }, ""),
            (LogQuery { is_stderr: Some(true), ..all() }, "cx\n"),
            (LogQuery { text: Some("x".into()), ..all() }, "bX\ncx\n"),
            (LogQuery { since: Some(Time(3)), until: Some(Time(5)), ..all() }, "cx\nd\n"),
            (LogQuery { tail: Some(2), until: Some(Time(3)), ..all() }, "bX\ncx\n"),
        ] {
            let mut log = open(query.clone());
            assert_eq!((text(&mut log).as_str(), log.is_finished()), (expected, true), "{query:?}");
        }
        let mut log = open(LogQuery { follow: true, tail: Some(2), ..all() });
        assert_eq!(text(&mut log), "d\n");
        write(&sandboxes, running, "stdout", 6, "nd\n");
        write(&sandboxes, running, "stderr", 7, "f\n");
        assert_eq!((text(&mut log).as_str(), log.is_finished()), ("end\nf\n", false));
    }
}
