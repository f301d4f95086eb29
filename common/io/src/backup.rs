//! The backup file format: a plaintext header followed by the backup, which may be encrypted.

use crate::seal::{SealError, SealingKey};
use bramble_core::model::{Sealed, Time};
use bramble_protocol::backup::BackupContents;
use bramble_protocol::codec::{self, CodecError, octets};
use bramble_protocol::secret::Secret;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::num::NonZeroU32;
use thiserror::Error;

/// File format version. bramble reads this version and all earlier ones.
const FORMAT: u32 = 1;
/// Identifies a file as a backup.
const MAGIC: &str = "bramble backup";
/// Maximum size of a backup file in bytes.
pub const BACKUP_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Number of PBKDF2 rounds. Each passphrase guess takes a few seconds on a small board.
const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).expect("not zero");
/// Maximum number of rounds accepted in a file, so that a forged file cannot stall the reader
/// indefinitely.
const ROUNDS_MAX: u32 = 20_000_000;

#[derive(Debug, Error)]
pub enum FileError {
    #[error("the file is not a bramble backup, or it is truncated")]
    NotABackup,
    #[error("backup format {0} is not supported: this version reads formats up to {known}. \
         Upgrade bramble",
        known = FORMAT)]
    Format(u32),
    #[error("the backup is damaged: checksum mismatch")]
    Damaged,
    #[error("the backup is encrypted. Provide its passphrase with --passphrase-file FILE")]
    Sealed,
    #[error("cannot decrypt the backup: wrong passphrase")]
    Passphrase(#[source] SealError),
    #[error("failed to encrypt the backup")]
    Seal(#[source] SealError),
    #[error("failed to encode the backup")]
    Encode(#[source] CodecError),
    #[error("failed to decode the backup")]
    Decode(#[source] CodecError),
}

/// The contents of a backup. The field names are part of the file format, and new fields must be
/// optional.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Backup {
    pub cluster_id: String,
    /// Cluster time at which the backup was created.
    #[serde(rename = "made_at")]
    pub created_at: Time,
    /// Index of the last log entry included in the backup.
    pub index: u64,
    /// The version of bramble that created the backup.
    pub bramble: String,
    /// A snapshot file in the format of the master's `consensus` module.
    #[serde(with = "octets")]
    pub snapshot: Vec<u8>,
    /// The CA's key (PKCS#8) and certificate (DER).
    #[serde(default)]
    #[serde(rename = "authority_key")]
    pub ca_key: Option<Secret>,
    #[serde(default, with = "octets")]
    #[serde(rename = "authority_certificate")]
    pub ca_certificate: Vec<u8>,
    #[serde(default)]
    pub join_token: Option<Secret>,
    /// The key that encrypts the secrets in the state; `None` if the cluster never had one.
    #[serde(default)]
    pub data_key: Option<Secret>,
    /// The data that a full backup has besides this file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contents: Option<BackupContents>,
}

/// Backup metadata that is readable without the passphrase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub cluster_id: String,
    #[serde(rename = "made_at")]
    pub created_at: Time,
    pub index: u64,
    pub bramble: String,
}

#[derive(Serialize, Deserialize)]
struct File {
    magic: String,
    format: u32,
    header: Header,
    #[serde(default)]
    sealing: Option<KdfParams>,
    #[serde(with = "octets")]
    sha256: Vec<u8>,
    #[serde(with = "octets")]
    body: Vec<u8>,
}

/// Parameters for deriving the key from the passphrase.
#[derive(Serialize, Deserialize)]
struct KdfParams {
    #[serde(with = "octets")]
    salt: Vec<u8>,
    rounds: u32,
}

impl File {
    fn new(header: Header, sealing: Option<KdfParams>, body: Vec<u8>) -> Self {
        let sha256 = Sha256::digest(&body).to_vec();
        Self { magic: MAGIC.into(), format: FORMAT, header, sealing, sha256, body }
    }

    fn read(bytes: &[u8]) -> Result<Self, FileError> {
        /// The fields that every format version has.
        #[derive(Deserialize)]
        struct FormatHeader {
            magic: String,
            format: u32,
        }
        let head: FormatHeader = codec::from_bytes(bytes).map_err(|_| FileError::NotABackup)?;
        if head.magic != MAGIC {
            return Err(FileError::NotABackup);
        }
        if head.format > FORMAT {
            return Err(FileError::Format(head.format));
        }
        let file: File = codec::from_bytes(bytes).map_err(FileError::Decode)?;
        if Sha256::digest(&file.body).as_slice() != file.sha256 {
            return Err(FileError::Damaged);
        }
        Ok(file)
    }

    fn encode(&self) -> Result<Vec<u8>, FileError> {
        codec::to_bytes(self).map_err(FileError::Encode)
    }
}

/// Returns the associated data of an encrypted body, so that decryption fails with a different
/// header.
fn context(header: &Header) -> [String; 5] {
    let Header { cluster_id, created_at, index, bramble } = header;
    [MAGIC.into(), cluster_id.clone(), created_at.0.to_string(), index.to_string(), bramble.clone()]
}

/// Encodes an unencrypted backup file.
///
/// # Errors
/// The backup cannot be encoded.
pub fn write(backup: &Backup) -> Result<Vec<u8>, FileError> {
    let header = Header {
        cluster_id: backup.cluster_id.clone(),
        created_at: backup.created_at,
        index: backup.index,
        bramble: backup.bramble.clone(),
    };
    let body = codec::to_bytes(backup).map_err(FileError::Encode)?;
    File::new(header, None, body).encode()
}

/// Encrypts a backup file with a passphrase. Takes seconds of CPU time.
///
/// # Errors
/// The file is not a backup, or is already encrypted.
pub fn seal(file: &[u8], passphrase: &Secret) -> Result<Vec<u8>, FileError> {
    seal_with_rounds(file, passphrase, ROUNDS)
}

fn seal_with_rounds(
    file: &[u8],
    passphrase: &Secret,
    rounds: NonZeroU32,
) -> Result<Vec<u8>, FileError> {
    let file = File::read(file)?;
    if file.sealing.is_some() {
        return Err(FileError::Sealed);
    }
    let salt = SealingKey::generate().map_err(FileError::Seal)?.expose().to_vec();
    let key = SealingKey::from_passphrase(passphrase, &salt, rounds);
    let context = context(&file.header);
    let parts = context.each_ref().map(String::as_str);
    let Sealed(body) = key.seal(&parts, &file.body).map_err(FileError::Seal)?;
    File::new(file.header, Some(KdfParams { salt, rounds: rounds.get() }), body).encode()
}

/// Returns a file's header and whether the file requires a passphrase.
///
/// # Errors
/// The file is not a backup, is damaged, or has a newer format.
pub fn is_sealed(file: &[u8]) -> Result<(Header, bool), FileError> {
    File::read(file).map(|file| (file.header, file.sealing.is_some()))
}

/// Reads a backup. An encrypted backup needs the passphrase and takes seconds of CPU time.
///
/// # Errors
/// The file is not a backup, is damaged, has a newer format, or the passphrase is wrong.
pub fn open(file: &[u8], passphrase: Option<&Secret>) -> Result<Backup, FileError> {
    let file = File::read(file)?;
    let Some(sealing) = file.sealing else {
        return codec::from_bytes(&file.body).map_err(FileError::Decode);
    };
    let passphrase = passphrase.ok_or(FileError::Sealed)?;
    let rounds = NonZeroU32::new(sealing.rounds).filter(|rounds| rounds.get() <= ROUNDS_MAX);
    let key =
        SealingKey::from_passphrase(passphrase, &sealing.salt, rounds.ok_or(FileError::Damaged)?);
    let context = context(&file.header);
    let parts = context.each_ref().map(String::as_str);
    let body = key.open(&parts, &Sealed(file.body)).map_err(FileError::Passphrase)?;
    codec::from_bytes(body.expose()).map_err(FileError::Decode)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup() -> Backup {
        let secret = |text: &str| Some(Secret::new(text.as_bytes().to_vec()));
        Backup {
            cluster_id: "c1".into(),
            created_at: Time(7),
            index: 9,
            contents: None,
            bramble: "0.1.0".into(),
            snapshot: vec![1, 2, 3],
            ca_key: secret("authority"),
            ca_certificate: vec![4],
            join_token: secret("token"),
            data_key: secret("open sesame"),
        }
    }

    fn test_passphrase(text: &str) -> Secret {
        Secret::new(text.as_bytes().to_vec())
    }

    const TEST_ROUNDS: NonZeroU32 = NonZeroU32::new(3).expect("not zero");

    fn contains_bytes(bytes: &[u8], part: &[u8]) -> bool {
        bytes.windows(part.len()).any(|window| window == part)
    }

    #[test]
    fn encrypted_files_leak_nothing_and_need_their_passphrase() {
        let plaintext = write(&backup()).expect("writes");
        assert!(
            contains_bytes(&plaintext, b"open sesame") && !is_sealed(&plaintext).expect("reads").1
        );
        let sealed =
            seal_with_rounds(&plaintext, &test_passphrase("p"), TEST_ROUNDS).expect("seals");
        for part in [&b"open sesame"[..], b"authority", b"token"] {
            assert!(!contains_bytes(&sealed, part), "{part:?}");
        }
        let (header, is_sealed) = is_sealed(&sealed).expect("reads");
        assert_eq!((header.cluster_id.as_str(), header.index, is_sealed), ("c1", 9, true));
        let opened = open(&sealed, Some(&test_passphrase("p"))).expect("opens");
        assert_eq!(opened.data_key.expect("exists").expose(), b"open sesame");
        assert_eq!(opened.snapshot, [1, 2, 3]);
        assert!(matches!(
            open(&sealed, Some(&test_passphrase("q"))),
            Err(FileError::Passphrase(_))
        ));
        assert!(matches!(open(&sealed, None), Err(FileError::Sealed)));
        assert!(matches!(seal(&sealed, &test_passphrase("p")), Err(FileError::Sealed)));
        assert!(open(&plaintext, None).is_ok());
    }

    #[test]
    fn a_modified_header_fails_decryption() {
        let sealed = seal_with_rounds(
            &write(&backup()).expect("writes"),
            &test_passphrase("p"),
            TEST_ROUNDS,
        );
        let mut file = File::read(&sealed.expect("seals")).expect("reads");
        file.header.index += 1;
        let tampered = file.encode().expect("encodes");
        assert!(matches!(
            open(&tampered, Some(&test_passphrase("p"))),
            Err(FileError::Passphrase(_))
        ));
    }

    #[test]
    fn invalid_damaged_and_newer_files_have_distinct_errors() {
        let plaintext = write(&backup()).expect("writes");
        assert!(matches!(open(b"junk", None), Err(FileError::NotABackup)));
        assert!(matches!(open(&[], None), Err(FileError::NotABackup)));
        assert!(matches!(
            open(&plaintext[..plaintext.len() / 2], None),
            Err(FileError::NotABackup)
        ));
        let mut file = File::read(&plaintext).expect("reads");
        file.body[3] ^= 1;
        let damaged = file.encode().expect("encodes");
        assert!(matches!(open(&damaged, None), Err(FileError::Damaged)));
        let mut file = File::read(&plaintext).expect("reads");
        file.format = 2;
        assert!(matches!(open(&file.encode().expect("encodes"), None), Err(FileError::Format(2))));
    }

    /// Backups written by this version must remain readable by all later versions.
    #[test]
    fn the_file_is_golden() {
        let golden = include_bytes!("fixtures/backup-v1.cbor");
        let opened = open(golden, Some(&test_passphrase("golden"))).expect("opens");
        let expected = backup();
        assert_eq!(opened.snapshot, expected.snapshot);
        assert_eq!(opened.data_key, expected.data_key);
        assert_eq!(opened.ca_key, expected.ca_key);
        assert_eq!(opened.ca_certificate, expected.ca_certificate);
        assert_eq!(opened.join_token, expected.join_token);
        assert_eq!((opened.cluster_id, opened.created_at, opened.index), ("c1".into(), Time(7), 9));
    }
}

#[cfg(test)]
bramble_golden::encodings!(backup: Backup, backup_file: File);
