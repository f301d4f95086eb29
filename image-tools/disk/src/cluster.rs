//! Manages the keys that `bramble cluster new NAME` created, and ensures that only one SD card gets
//! the bootstrap file.
//!
//! The bootstrap file is locked while that card is written; the lock is released when the process
//! exits. `NAME.founded` records that the file is on a card. The record is written before the card
//! becomes bootable: two cards with the file would bootstrap two clusters, while a record without a
//! card is harmless.

use super::configure::Changes;
use super::error::{DiskError, ErrorContext, failed_to};
use super::settings::Settings;
use nix::fcntl::{Flock, FlockArg};
use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Line prefixes in a bootstrap file. `CARD` is added when flashing, to distinguish cards that were
/// written in the same reader.
const NAME: &str = "name: ";
const TOKEN: &str = "token: ";
const CARD: &str = "card: ";
/// Additional line prefixes in `NAME.founded`.
const STATE: &str = "state: ";
const DEVICE: &str = "device: ";

/// The key files of a cluster.
pub struct ClusterKeys {
    name: String,
    directory: PathBuf,
}

/// Whether a card bootstraps or joins the cluster.
pub enum BootDiskRole {
    Bootstraps(BootstrapWrite),
    /// Another card bootstraps the cluster; the text says which.
    Joins(String),
}

/// An in-progress write of the bootstrap file to a card.
pub struct BootstrapWrite {
    record: BootstrapRecord,
    /// The card already has the bootstrap file.
    pub is_reflash: bool,
    /// Prevents other processes from writing a bootstrap card concurrently.
    _lock: Flock<File>,
}

/// The `NAME.founded` file and the card that it records.
struct BootstrapRecord {
    path: PathBuf,
    /// The card's device path at the time of flashing.
    device: String,
    id: String,
}

/// The card's state according to `NAME.founded`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RecordState {
    /// The card has the bootstrap file but may not be bootable.
    Unfinished,
    Complete,
}

/// A bootstrap card that is being overwritten with something else.
pub struct OverwrittenBootstrap {
    pub cluster: String,
    /// `None` if the cluster's keys are not in the directory or no card was recorded.
    record: Option<BootstrapRecord>,
    /// Whether the keys are in the directory.
    has_keys: bool,
}

impl ClusterKeys {
    pub fn new(name: &str, directory: &Path) -> ClusterKeys {
        ClusterKeys { name: name.into(), directory: directory.into() }
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.directory.join(format!("{}.{extension}", self.name))
    }

    fn read(&self, path: &Path) -> Result<String, DiskError> {
        fs::read_to_string(path).map_err(|cause| match cause.kind() {
            ErrorKind::NotFound => DiskError::Refused(format!(
                "{} not found. Create it with `bramble cluster new {}` or pass its \
                 directory with --keys",
                path.display(),
                self.name
            )),
            _ => DiskError::Io { doing: format!("failed to read {}", path.display()), cause },
        })
    }

    /// Adds the cluster's token to the settings. An agent gets the one for its role, if the directory has it.
    ///
    /// # Errors
    /// The token is missing, or cannot be read.
    pub fn apply_token(&self, settings: &mut Settings) -> Result<(), DiskError> {
        let for_agents = Some(self.path("agent-token"))
            .filter(|path| settings.role.as_deref() == Some("agent") && path.exists());
        settings.token =
            Some(self.read(&for_agents.unwrap_or_else(|| self.path("token")))?.trim().to_string());
        settings.cluster = Some(self.name.clone());
        Ok(())
    }

    /// Adds the cluster's keys to `changes`; the first card bootstraps the cluster. `existing` is
    /// the bootstrap file already on the card.
    ///
    /// # Errors
    /// The files are missing or unreadable, or the bootstrap card was left incomplete.
    pub fn assign(
        &self,
        card: &str,
        existing: Option<&[u8]>,
        changes: &mut Changes,
    ) -> Result<BootDiskRole, DiskError> {
        self.apply_token(&mut changes.settings)?;
        if changes.settings.role.as_deref() == Some("agent") {
            return Ok(BootDiskRole::Joins(
                "an agent cannot bootstrap a cluster, so a card with another role must".into(),
            ));
        }
        let path = self.path("founding");
        let bootstrap_file = self.read(&path)?;
        let file = File::open(&path).with_context(failed_to("open", &path))?;
        let Ok(lock) = Flock::lock(file, FlockArg::LockExclusiveNonblock) else {
            return Ok(BootDiskRole::Joins(
                "the card that is being written right now bootstraps it".into(),
            ));
        };
        let existing =
            existing.filter(|existing| token_of(existing) == token_of(bootstrap_file.as_bytes()));
        let marker = self.path("founded");
        if let Ok(text) = fs::read_to_string(&marker) {
            let (state, device) = RecordState::read(&text);
            if state == RecordState::Unfinished {
                let text = format!(
                    "the bootstrap card of cluster {} was not finished ({}). Remove that \
                     file and flash the same card again",
                    self.name,
                    marker.display()
                );
                return Err(DiskError::Refused(text));
            }
            // If the record was deleted and two cards have the bootstrap file, only the most
            // recently flashed card counts.
            if existing.is_none_or(|existing| line(existing, CARD) != line(text.as_bytes(), CARD)) {
                let card = match device.as_str() {
                    "" => "another card".to_string(),
                    device => format!("the card flashed at {device}"),
                };
                return Ok(BootDiskRole::Joins(format!(
                    "{card} bootstraps it, according to {}",
                    marker.display()
                )));
            }
        }
        // The other cards join with the token in the bootstrap file.
        if changes.settings.token != Some(token_of(bootstrap_file.as_bytes())) {
            let text = format!(
                "{} and {} belong to different clusters, or one is corrupt. Use the pair \
                 that `bramble cluster new {}` created",
                path.display(),
                self.path("token").display(),
                self.name
            );
            return Err(DiskError::Refused(text));
        }
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let id = format!("{:x}", since_epoch.as_nanos());
        changes.bootstrap_file =
            Some(format!("{}\n{CARD}{id}\n", bootstrap_file.trim_end()).into_bytes());
        let marker = BootstrapRecord { path: marker, device: card.into(), id };
        Ok(BootDiskRole::Bootstraps(BootstrapWrite {
            record: marker,
            is_reflash: existing.is_some(),
            _lock: lock,
        }))
    }
}

/// Returns the cluster name in a bootstrap file.
pub fn cluster_name_of(bootstrap_file: &[u8]) -> String {
    line(bootstrap_file, NAME)
}

/// Returns the token in a bootstrap file.
pub fn token_of(bootstrap_file: &[u8]) -> String {
    line(bootstrap_file, TOKEN)
}

fn line(bootstrap_file: &[u8], prefix: &str) -> String {
    let text = String::from_utf8_lossy(bootstrap_file);
    let found = text.lines().find_map(|line| line.strip_prefix(prefix));
    found.unwrap_or_default().trim().to_string()
}

impl RecordState {
    /// Parses a record into its state and the card's device path.
    fn read(text: &str) -> (RecordState, String) {
        match line(text.as_bytes(), STATE).as_str() {
            "unfinished" => (RecordState::Unfinished, line(text.as_bytes(), DEVICE)),
            "founds" => (RecordState::Complete, line(text.as_bytes(), DEVICE)),
            _ => RecordState::read_legacy(text),
        }
    }

    /// Parses the legacy format, which has only a sentence.
    fn read_legacy(text: &str) -> (RecordState, String) {
        let device = text.split_once("on the card that was ").map_or("", |(_, rest)| rest);
        let device = device.split(". ").next().unwrap_or_default().lines().next();
        let state = if text.starts_with("unfinished") {
            RecordState::Unfinished
        } else {
            RecordState::Complete
        };
        (state, device.unwrap_or_default().to_string())
    }

    /// Returns the value stored in `NAME.founded`.
    fn name(self) -> &'static str {
        match self {
            RecordState::Unfinished => "unfinished",
            RecordState::Complete => "founds",
        }
    }
}

impl BootstrapRecord {
    /// Writes the record. `sentence` is for human readers and for versions that only read the
    /// legacy format.
    fn write(&self, state: RecordState, sentence: &str) -> Result<(), DiskError> {
        let BootstrapRecord { device: card, id, .. } = self;
        let state = state.name();
        let text = format!("{sentence}\n{CARD}{id}\n{STATE}{state}\n{DEVICE}{card}\n");
        let mut file = OpenOptions::new();
        let file = file.write(true).create(true).truncate(true).open(&self.path);
        file.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
            .with_context(failed_to("write", &self.path))
    }

    fn unfinished(&self) -> Result<(), DiskError> {
        let sentence =
            format!("unfinished: the founding file is on the card that was {}", self.device);
        self.write(RecordState::Unfinished, &sentence)
    }
}

impl OverwrittenBootstrap {
    /// Tracks overwriting a card that has the bootstrap file `existing`. The keys may be in
    /// `directory`. Returns `None` if another card now bootstraps that cluster.
    pub fn new(existing: &[u8], directory: &Path, card: &str) -> Option<OverwrittenBootstrap> {
        let (cluster, id) = (cluster_name_of(existing), line(existing, CARD));
        let keys = ClusterKeys::new(&cluster, directory);
        let bootstrap_file = fs::read(keys.path("founding"));
        let same_cluster = bootstrap_file
            .is_ok_and(|bootstrap_file| token_of(&bootstrap_file) == token_of(existing));
        let path = keys.path("founded");
        let text = fs::read_to_string(&path).ok().filter(|_| same_cluster);
        if text.as_ref().is_some_and(|text| line(text.as_bytes(), CARD) != id) {
            return None;
        }
        let record = text.map(|_| BootstrapRecord { path, device: card.into(), id });
        Some(OverwrittenBootstrap { cluster, record, has_keys: same_cluster })
    }

    /// Records the start of the write. The card's state is unknown until the write completes.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn begin(&self) -> Result<(), DiskError> {
        self.record.as_ref().map_or(Ok(()), BootstrapRecord::unfinished)
    }

    /// Removes the record, so that another card can receive the bootstrap file.
    ///
    /// # Errors
    /// The record cannot be removed.
    pub fn done(&self) -> Result<(), DiskError> {
        let Some(record) = &self.record else { return Ok(()) };
        fs::remove_file(&record.path).with_context(failed_to("remove", &record.path))
    }
}

impl fmt::Display for OverwrittenBootstrap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = &self.cluster;
        write!(f, "Cluster {cluster} no longer has a bootstrap card: ")?;
        if !self.has_keys {
            write!(f, "remove {cluster}.founded from its key directory, and ")?;
        }
        write!(f, "flash another card with --cluster {cluster}.")
    }
}

impl BootstrapWrite {
    /// Marks the record as unfinished before reflashing erases an existing bootstrap card.
    ///
    /// # Errors
    /// See [`BootstrapWrite::placed`].
    pub fn begin(&self) -> Result<(), DiskError> {
        if self.is_reflash { self.placed() } else { Ok(()) }
    }

    /// Records that the card has the bootstrap file but is not bootable yet.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn placed(&self) -> Result<(), DiskError> {
        self.record.unfinished()
    }

    /// Records that the card is bootable.
    ///
    /// # Errors
    /// See [`BootstrapWrite::placed`].
    pub fn done(self) -> Result<(), DiskError> {
        let sentence = format!(
            "The founding file is on the card that was {}. Remove this file to put it on another \
             one instead, and never use the first one again.",
            self.record.device
        );
        self.record.write(RecordState::Complete, &sentence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_records_are_parsed() {
        let rows = [
            (
                "unfinished: the founding file is on the card that was /dev/sdx\ncard: 1f\n",
                RecordState::Unfinished,
            ),
            (
                "The founding file is on the card that was /dev/sdx. Remove this file to put it on \
                 another one instead, and never use the first one again.\ncard: 1f\n",
                RecordState::Complete,
            ),
        ];
        for (text, state) in rows {
            assert_eq!(RecordState::read(text), (state, "/dev/sdx".to_string()));
        }
        let record = "?\ncard: 1f\nstate: unfinished\ndevice: /dev/disk 2\n";
        assert_eq!(RecordState::read(record), (RecordState::Unfinished, "/dev/disk 2".to_string()));
    }

    const KEY: &[u8] = b"name: home\ntoken: BRAMBLE-1-ab-cd\nkey: x\n";

    #[test]
    fn one_card_bootstraps_and_the_others_join() {
        let dir = tempfile::tempdir().unwrap();
        let keys = ClusterKeys::new("home", dir.path());
        let assign = |existing: Option<&[u8]>| {
            let mut changes = Changes::default();
            keys.assign("/dev/sdx", existing, &mut changes).map(|part| (part, changes))
        };
        // Also returns the bootstrap file that the card gets.
        let bootstraps = |existing| match assign(existing).unwrap() {
            (BootDiskRole::Bootstraps(bootstrap), changes) => {
                assert_eq!(changes.settings.token.as_deref(), Some("BRAMBLE-1-ab-cd"));
                let contents = changes.bootstrap_file.unwrap();
                assert!(contents.starts_with(KEY));
                (bootstrap, contents)
            }
            (BootDiskRole::Joins(reason), _) => panic!("{reason}"),
        };
        let joins = || match assign(None).unwrap() {
            (BootDiskRole::Bootstraps(_), _) => panic!("two bootstrap cards"),
            (BootDiskRole::Joins(reason), changes) => {
                assert_eq!(
                    (changes.bootstrap_file, changes.settings.cluster.as_deref()),
                    (None, Some("home"))
                );
                reason
            }
        };
        let missing = assign(None).err().unwrap().to_string();
        assert!(missing.contains("bramble cluster new home"), "{missing}");
        fs::write(dir.path().join("home.token"), "BRAMBLE-1-ab-cd\n").unwrap();
        assert!(assign(None).is_err());
        fs::write(dir.path().join("home.founding"), "token: of another").unwrap();
        assert!(assign(None).err().unwrap().to_string().contains("belong to different clusters"));
        fs::write(dir.path().join("home.founding"), KEY).unwrap();
        let role = Some("agent".into());
        let agent = Settings { role, ..Settings::default() };
        let mut agent = Changes { settings: agent, bootstrap_file: None };
        assert!(matches!(keys.assign("/dev/sdx", None, &mut agent), Ok(BootDiskRole::Joins(_))));
        assert_eq!(agent.bootstrap_file, None);
        // An interrupted write does not use up the bootstrap file. Other cards join during the
        // write.
        drop(bootstraps(None));
        let (bootstrap, _) = bootstraps(None);
        assert!(joins().contains("right now"));
        bootstrap.placed().unwrap();
        drop(bootstrap);
        let unfinished = assign(None).err().unwrap().to_string();
        assert!(unfinished.contains("home.founded"), "{unfinished}");
        fs::remove_file(dir.path().join("home.founded")).unwrap();
        let (bootstrap, first) = bootstraps(None);
        bootstrap.placed().unwrap();
        bootstrap.done().unwrap();
        assert!(joins().contains("/dev/sdx bootstraps it"), "{}", joins());
        // Cards can still join after the cluster's token has been replaced.
        fs::write(dir.path().join("home.token"), "BRAMBLE-1-ef-gh\n").unwrap();
        let (part, changes) = assign(None).unwrap();
        assert!(matches!(part, BootDiskRole::Joins(_)));
        assert_eq!(changes.settings.token.as_deref(), Some("BRAMBLE-1-ef-gh"));
        fs::write(dir.path().join("home.token"), "BRAMBLE-1-ab-cd\n").unwrap();
        // Reflashing the bootstrap card keeps its role.
        let (reflash, second) = bootstraps(Some(&first));
        reflash.begin().unwrap();
        reflash.done().unwrap();
        for contents in [b"other", &first[..]] {
            assert!(matches!(assign(Some(contents)).unwrap().0, BootDiskRole::Joins(_)));
        }
        // A flash that is rejected before writing also preserves the role.
        drop(bootstraps(Some(&second)));
        assert!(joins().contains("/dev/sdx bootstraps it"), "{}", joins());
        // If the bootstrap card is overwritten, the next card bootstraps the cluster.
        let overwritten = OverwrittenBootstrap::new(&second, dir.path(), "/dev/sdx").unwrap();
        overwritten.begin().unwrap();
        assert!(assign(None).err().unwrap().to_string().contains("was not finished"));
        overwritten.done().unwrap();
        let (bootstrap, third) = bootstraps(None);
        bootstrap.done().unwrap();
        assert!(joins().contains("/dev/sdx bootstraps it"), "{}", joins());
        // Overwriting any other card does not change the record.
        assert!(
            OverwrittenBootstrap::new(&second, dir.path(), "/dev/sdx").is_none(),
            "another card bootstraps it"
        );
        let reason =
            OverwrittenBootstrap::new(b"name: home\ntoken: y\n", dir.path(), "/dev/sdx").unwrap();
        assert!(
            reason.to_string().contains("remove home.founded from its key directory"),
            "{reason}"
        );
        reason.begin().and_then(|()| reason.done()).unwrap();
        assert!(joins().contains("/dev/sdx bootstraps it"), "{}", joins());
        // After an interrupted reflash, the card no longer counts as the bootstrap card.
        bootstraps(Some(&third)).0.begin().unwrap();
        assert!(assign(None).err().unwrap().to_string().contains("flash the same card again"));
    }
}
