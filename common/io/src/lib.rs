//! The I/O and cryptography that nodes share with the client: frames, name resolution, encryption at
//! rest and backup files. This crate builds for Linux, macOS and Windows.

pub mod backup;
mod certificates;
mod ciphers;
pub mod copy;
pub mod file_list;
mod frame;
mod keepalive;
mod resolver;
mod seal;
pub mod sealed_file;
pub mod support_bundle;

pub use certificates::{AnyCertificate, certificate_pem};
pub use ciphers::{FastCipher, tls_provider};
pub use frame::{
    FrameError, encode_chunked, read_chunked, read_frame, read_frame_within, write_chunked,
    write_frame,
};
pub use keepalive::keep_alive;
pub use resolver::{ResolveError, connect, resolve, resolve_address, split_address};
pub use seal::{SealError, SealingKey};

/// The mDNS service type of bramble nodes.
pub const SERVICE_TYPE: &str = "_bramble._udp.local.";
