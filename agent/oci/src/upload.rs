//! Large members of an archive that arrive before it, so that a client can skip those that a node has, and resume
//! the others. The archive then has a symlink to [`LINK_PREFIX`] and the digest in place of each.

use super::archive::ArchiveError;
use super::digest::Digest;
use super::store::{Object, Partial, Session, Staged, Store};
use bramble_decompress::decompressed_any;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

pub const LINK_PREFIX: &str = "bramble-upload:";
const BUFFER_BYTES: usize = 128 * 1024;

/// The content that an uploader may refer to. A digest alone must not give access to another user's layer.
#[derive(Clone, Debug, Default)]
pub struct UploadScope {
    /// Limits the scope to the images in and below this repository, and to its own uploads.
    pub repository: Option<String>,
}

impl UploadScope {
    /// Returns the name of a member's partial file.
    fn key(&self, digest: &Digest) -> Digest {
        Digest::of(format!("upload {:?} {digest}", self.repository).as_bytes())
    }

    /// Returns the path and the size of a blob in the store.
    fn stored(&self, store: &Store, digest: &Digest) -> Option<(PathBuf, u64)> {
        let has_blob = |repository: &String| {
            store.images().iter().any(|image| {
                let rest = image.reference.strip_prefix(repository.as_str());
                rest.is_some_and(|rest| rest.starts_with(['/', ':', '@']))
                    && image.layers.iter().any(|layer| layer.blob == *digest)
            })
        };
        let path = store.path(&Object::Blob(digest.clone()));
        let size = path.metadata().ok()?.len();
        self.repository.as_ref().is_none_or(has_blob).then_some((path, size))
    }

    /// Returns how many bytes of a member the store has. Blocks.
    pub fn bytes_of(&self, store: &Store, digest: &Digest) -> u64 {
        let partial = || store.partial_path(&self.key(digest)).metadata().map_or(0, |it| it.len());
        self.stored(store, digest).map_or_else(partial, |(_, size)| size)
    }

    /// Stores a member from `offset` to its end, which `reader` has in compressed form. Blocks.
    ///
    /// # Errors
    /// The stream is interrupted, which keeps what has arrived, or the content is wrong or does not fit.
    pub fn receive(
        &self,
        store: &Arc<Store>,
        digest: &Digest,
        offset: u64,
        reader: impl Read + Send + 'static,
    ) -> Result<(), ArchiveError> {
        if self.stored(store, digest).is_some() {
            return Ok(());
        }
        let (session, key) = (Session::begin(store)?, self.key(digest));
        session.claim(&Object::Blob(key.clone()));
        let mut partial = Partial::open(store, &key)?;
        // The offset is that of the node with the fewest bytes.
        let known = partial.size().checked_sub(offset).ok_or_else(|| missing(digest))?;
        let mut reader = decompressed_any(reader).map_err(ArchiveError::Decompress)?;
        io::copy(&mut reader.by_ref().take(known), &mut io::sink())
            .map_err(ArchiveError::Decompress)?;
        let mut buffer = vec![0; BUFFER_BYTES];
        while let count @ 1.. = reader.read(&mut buffer).map_err(ArchiveError::Decompress)? {
            partial
                .write(&buffer[..count], session.budget())
                .inspect_err(|_| store.discard_partial(&key))?;
        }
        self.verified(store, partial, digest).map(drop)
    }

    /// Returns the member to which an archive's link refers.
    pub(super) fn member(
        &self,
        session: &Session,
        digest: &Digest,
    ) -> Result<Staged, ArchiveError> {
        let (store, key) = (session.store(), self.key(digest));
        [digest, &key].into_iter().for_each(|digest| session.claim(&Object::Blob(digest.clone())));
        match self.stored(store, digest) {
            Some((path, size)) => Ok(Staged { path, digest: digest.clone(), size }),
            None if store.partial_path(&key).exists() => {
                self.verified(store, Partial::open(store, &key)?, digest)
            }
            None => Err(missing(digest)),
        }
    }

    fn verified(
        &self,
        store: &Store,
        partial: Partial,
        digest: &Digest,
    ) -> Result<Staged, ArchiveError> {
        let staged = partial.finish();
        staged
            .check("an uploaded layer", digest, None)
            .inspect_err(|_| store.discard_partial(&self.key(digest)))?;
        Ok(staged)
    }
}

fn missing(digest: &Digest) -> ArchiveError {
    ArchiveError::Missing { what: "an uploaded layer".into(), path: digest.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::gzip;

    #[test]
    fn an_upload_resumes_is_verified_and_stays_in_its_scope() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        let content = Vec::from_iter(
            (0..40_000u32).flat_map(|n| Digest::of(&n.to_be_bytes()).hex().as_bytes().to_vec()),
        );
        let (digest, size) = (Digest::of(&content), content.len() as u64);
        let [shop, blog] = ["shop", "blog"]
            .map(|name| UploadScope { repository: Some(format!("files.test/{name}")) });
        let send = |offset, bytes: &[u8]| {
            shop.receive(&store, &digest, offset, io::Cursor::new(bytes.to_vec()))
        };
        let whole = gzip(&content);
        send(0, &whole[..whole.len() / 2]).unwrap_err();
        assert!((1000..size).contains(&shop.bytes_of(&store, &digest)));
        send(size - 1, &gzip(b"x")).unwrap_err();
        send(1000, &gzip(&content[1000..])).unwrap();
        assert_eq!([&shop, &blog].map(|scope| scope.bytes_of(&store, &digest)), [size, 0]);

        let session = Session::begin(&store).unwrap();
        session.publish_blob(&shop.member(&session, &digest).unwrap()).unwrap();
        assert_eq!(UploadScope::default().bytes_of(&store, &digest), size);
        assert!(blog.bytes_of(&store, &digest) == 0 && blog.member(&session, &digest).is_err());

        let other = Digest::of(b"other");
        shop.receive(&store, &other, 0, io::Cursor::new(gzip(b"wrong"))).unwrap_err();
        assert_eq!(shop.bytes_of(&store, &other), 0);
    }
}
