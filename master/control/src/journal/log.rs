//! The entries of one class: a ring of append-only files, and the lines that are not saved yet.

use super::line::Line;
use bramble_core::model::Time;
use bramble_protocol::journal::Record;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};

/// A file of this many bytes is not continued.
pub(super) const SEGMENT_BYTES: usize = 128 << 10;
/// Further lines are dropped while this many bytes wait for the disk.
const UNSAVED_BYTES_MAX: usize = 512 << 10;

/// Each class has its own space, so that a flood of one kind of entry does not push out the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Class {
    Audit,
    Cluster,
    Workloads,
    Refusals,
}

impl Class {
    pub const ALL: [Self; 4] = [Self::Audit, Self::Cluster, Self::Workloads, Self::Refusals];

    pub fn of(record: &Record) -> Self {
        match record {
            _ if record.activity.is_refusal() => Self::Refusals,
            Record { actor: Some(_), activity, .. } if !activity.is_about_node() => Self::Audit,
            Record { path: Some(path), .. } if path.as_str() != "/" => Self::Workloads,
            _ => Self::Cluster,
        }
    }

    pub fn directory(self) -> &'static str {
        match self {
            Self::Audit => "audit",
            Self::Cluster => "cluster",
            Self::Workloads => "workloads",
            Self::Refusals => "refusals",
        }
    }

    pub fn bytes_max(self) -> usize {
        match self {
            Self::Audit => 8 << 20,
            Self::Cluster => 2 << 20,
            Self::Workloads => 5 << 20,
            Self::Refusals => 1 << 20,
        }
    }
}

/// The highest sequence number of each origin.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Cursor(BTreeMap<String, u64>);

impl Cursor {
    pub fn of(&self, origin: &str) -> u64 {
        self.0.get(origin).copied().unwrap_or(0)
    }

    pub fn lacks(&self, line: &Line<'_>) -> bool {
        line.sequence > self.of(line.origin)
    }

    pub fn is_behind(&self, other: &Self) -> bool {
        other.0.iter().any(|(origin, sequence)| *sequence > self.of(origin))
    }

    fn advance(&mut self, line: &Line<'_>) {
        match self.0.get_mut(line.origin) {
            Some(sequence) => *sequence = line.sequence.max(*sequence),
            None => drop(self.0.insert(line.origin.into(), line.sequence)),
        }
    }
}

/// A file, and a summary that lets readers skip it.
#[derive(Clone, Default)]
pub(super) struct Segment {
    directory: PathBuf,
    number: u64,
    bytes: usize,
    pub cursor: Cursor,
    pub latest_time: Time,
}

impl Segment {
    fn new(directory: &Path, number: u64) -> Self {
        Self { directory: directory.into(), number, ..Self::default() }
    }

    pub fn path(&self) -> PathBuf {
        self.directory.join(format!("{:08}", self.number))
    }

    /// A file that has been removed meanwhile, or cannot be read, is empty.
    pub fn read(&self) -> String {
        let mut bytes = Vec::with_capacity(self.bytes);
        let _partly_read = File::open(self.path())
            .and_then(|file| file.take(self.bytes as u64).read_to_end(&mut bytes));
        String::from_utf8(bytes)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into())
    }

    fn summarize(&mut self, line: &Line<'_>) {
        self.cursor.advance(line);
        self.latest_time = self.latest_time.max(line.at.cluster_time);
    }

    /// Appends lines durably, over whatever an interrupted write has left.
    pub fn append(&mut self, text: &str) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let file = File::options().write(true).create(true).truncate(false).open(self.path())?;
        file.write_all_at(text.as_bytes(), self.bytes as u64)?;
        file.sync_data()?;
        if self.bytes == 0 {
            File::open(&self.directory)?.sync_all()?;
        }
        self.bytes += text.len();
        Line::all(text).for_each(|line| self.summarize(&line));
        Ok(())
    }
}

#[derive(Clone)]
pub(super) struct Log {
    pub class: Class,
    directory: PathBuf,
    /// Oldest first.
    pub segments: VecDeque<Segment>,
    pub unsaved: String,
    /// Includes the unsaved lines.
    pub cursor: Cursor,
}

impl Log {
    /// Reads all files, and passes each line to `visit`.
    pub fn open(root: &Path, class: Class, mut visit: impl FnMut(&Line<'_>)) -> Self {
        let directory = root.join(class.directory());
        let files = fs::read_dir(&directory).into_iter().flatten().flatten();
        let mut numbers =
            Vec::<u64>::from_iter(files.filter_map(|file| file.file_name().to_str()?.parse().ok()));
        numbers.sort_unstable();
        let mut cursor = Cursor::default();
        let mut segments =
            VecDeque::from_iter(numbers.into_iter().map(|number| Segment::new(&directory, number)));
        for segment in &mut segments {
            let bytes = fs::read(segment.path()).unwrap_or_default();
            segment.bytes = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            for line in Line::all(&String::from_utf8_lossy(&bytes)) {
                segment.summarize(&line);
                cursor.advance(&line);
                visit(&line);
            }
        }
        Self { class, directory, segments, unsaved: String::new(), cursor }
    }

    fn saved_bytes(&self) -> usize {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// Returns whether the line was added.
    pub fn push(&mut self, line: &Line<'_>) -> bool {
        if !self.cursor.lacks(line) || self.unsaved.len() >= UNSAVED_BYTES_MAX {
            return false;
        }
        self.cursor.advance(line);
        // A master that was off for long has entries that this one has already dropped.
        let is_outdated =
            self.segments.iter().all(|segment| line.at.cluster_time < segment.latest_time)
                && self.saved_bytes() + 2 * SEGMENT_BYTES > self.class.bytes_max();
        if !is_outdated {
            self.unsaved.push_str(line.text);
        }
        !is_outdated
    }

    /// Returns the unsaved lines and their segment, so that they can be written without holding a lock.
    pub fn next_write(&self) -> Option<(Segment, String)> {
        let segment = match self.segments.back() {
            _ if self.unsaved.is_empty() => return None,
            Some(last) if last.bytes < SEGMENT_BYTES => last.clone(),
            last => {
                Segment::new(&self.directory, last.map_or(0, |last| last.number.saturating_add(1)))
            }
        };
        Some((segment, self.unsaved.clone()))
    }

    /// Records a finished write, and returns the segments to delete.
    pub fn finish_write(&mut self, segment: Segment, text: &str) -> Vec<Segment> {
        self.unsaved = self.unsaved.split_off(text.len());
        self.segments.retain(|other| other.number != segment.number);
        self.segments.push_back(segment);
        let mut excess = Vec::new();
        while self.saved_bytes() > self.class.bytes_max() {
            excess.extend(self.segments.pop_front());
        }
        excess
    }
}
