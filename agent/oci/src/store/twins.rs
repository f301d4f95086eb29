//! Stages a member of an archive without writing it, if the store has a blob with the same content.

use super::{BlobWriter, Object, Session, Staged, StoreError, children, failed};
use crate::digest::Digest;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;

/// A smaller member is not worth the search.
const BYTES_MIN: u64 = 1 << 20;
/// Rebuilt layers often have the same size, and each candidate is read until it differs.
const CANDIDATES_MAX: usize = 16;
const COPY_BYTES: usize = 128 * 1024;

pub(crate) struct MemberWriter<'a> {
    session: &'a Session,
    /// The blobs of the member's size that have matched so far.
    twins: Vec<(File, Staged)>,
    matched_bytes: u64,
    writer: BlobWriter,
}

impl<'a> MemberWriter<'a> {
    pub(crate) fn new(session: &'a Session, size: u64) -> Result<Self, StoreError> {
        let directory = session.store().root().join("blobs/sha256");
        let blobs = if size < BYTES_MIN { Vec::new() } else { children(&directory)? };
        let twins = blobs.into_iter().filter_map(|path| {
            path.metadata().ok().filter(|metadata| metadata.len() == size)?;
            let digest = Digest::from_hex(path.file_name()?.to_str()?)?;
            session.claim(&Object::Blob(digest.clone()));
            Some((File::open(&path).ok()?, Staged { path, digest, size }))
        });
        let twins = twins.take(CANDIDATES_MAX).collect();
        Ok(Self { session, twins, matched_bytes: 0, writer: session.stage()? })
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        let mut stored = vec![0; if self.twins.is_empty() { 0 } else { bytes.len() }];
        let differs = |(file, _): &mut (File, Staged)| {
            file.read_exact_at(&mut stored, self.matched_bytes).is_err() || stored != bytes
        };
        let last_different = self.twins.extract_if(.., differs).last();
        if !self.twins.is_empty() {
            self.matched_bytes += bytes.len() as u64;
            self.session.budget().record_progress(bytes.len());
            return Ok(());
        }
        if let Some((file, twin)) = last_different {
            let (mut matched, mut buffer) = (file.take(self.matched_bytes), vec![0; COPY_BYTES]);
            while let count @ 1.. =
                matched.read(&mut buffer).map_err(failed("failed to read", &twin.path))?
            {
                self.writer.write(&buffer[..count], self.session.budget())?;
            }
        }
        self.writer.write(bytes, self.session.budget())
    }

    /// Must be called only after the whole member has been written.
    pub(crate) fn finish(mut self) -> Staged {
        self.twins.pop().map_or_else(|| self.writer.finish(), |(_, twin)| twin)
    }
}

#[test]
fn only_a_member_that_differs_from_all_blobs_is_written() {
    let directory = tempfile::tempdir().unwrap();
    let store = super::Store::open(directory.path()).unwrap();
    let session = Session::begin(&store).unwrap();
    let size = 2 * BYTES_MIN as usize;
    for (changed, is_new) in
        [(0, true), (size - 1, true), (size / 2, true), (size - 1, false), (0, false)]
    {
        let mut content = vec![1; size];
        content[changed] = 2;
        let mut writer = MemberWriter::new(&session, size as u64).unwrap();
        content.chunks(100_000).for_each(|chunk| writer.write(chunk).unwrap());
        assert_eq!(writer.writer.size > 0, is_new, "{changed}");
        let staged = writer.finish();
        assert_eq!(staged.digest, Digest::of(&content));
        assert!(std::fs::read(&staged.path).unwrap() == content);
        session.publish_blob(&staged).unwrap();
    }
}
