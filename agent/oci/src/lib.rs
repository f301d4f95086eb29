//! Pulls and loads container images into verified, unpacked layers for overlayfs.
//!
//! This crate is independent of clusters, containers and runtimes. [`extract`] also writes
//! user-supplied files and archives into a directory that they cannot escape.

mod archive;
pub(crate) mod budget;
mod credentials;
mod digest;
mod docker_save;
pub mod extract;
mod import;
mod layout;
mod model;
mod platform;
mod read_ahead;
mod reference;
mod registry;
pub(crate) mod rootdir;
mod save;
mod store;
pub(crate) mod tarstream;
pub(crate) mod unpack;
mod upload;
mod writeback;

#[cfg(test)]
mod testing;

pub use archive::{ArchiveError, Naming, check_archive, load_archive};
pub use credentials::{CredentialsError, Login};
pub use digest::{Digest, DigestError};
pub use import::{BlobSource, Import, ImportError};
pub use model::{DocumentError, HealthcheckConfig, RunConfig};
pub use platform::Platform;
pub use reference::{ImageReference, ReferenceError};
pub use registry::{
    Connection, HttpClientFactory, PullError, Registry, RegistryConfig, SharedAccess,
};
pub use rootdir::open_in_root;
pub use save::save_archive;
pub use store::{Blob, DirectoryOwner, Image, Layer, LayerPart, Parts, Store, StoreError};
pub use tarstream::TarError;
pub use unpack::UnpackError;
pub use upload::{LINK_PREFIX as UPLOAD_LINK_PREFIX, UploadScope};
