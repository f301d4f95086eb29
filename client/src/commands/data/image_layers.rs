//! Sends the layers of an archive over a network: only those that the nodes lack, compressed, and from where an
//! interrupted attempt has ended.

use super::upload::{UploadInterrupted, progress_bar, upload_image};
use crate::api::{Body, Client, ClientError};
use crate::output::note;
use anyhow::{Context, Result, ensure};
use bramble_decompress::{decompressed_any, is_compressed};
use bramble_protocol::native::UPLOAD_LINK_PREFIX;
use bramble_protocol::operations as op;
use bytes::Bytes;
use digest_io::HashWriter;
use flate2::Compression;
use flate2::read::GzEncoder;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use indicatif::ProgressBar;
use sha2::Sha256;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tar::EntryType;
use tempfile::{NamedTempFile, TempPath};

/// A smaller member stays in the archive.
const LAYER_BYTES_MIN: u64 = 8 * 1024;
const CHUNK_BYTES: u64 = 64 * 1024;

/// The delays between attempts without progress. They cover the minute that a router takes to restart.
const RETRY_DELAYS_S: [u64; 6] = [1, 2, 5, 10, 20, 30];

/// An archive in a file that can be read again.
pub(super) struct Spooled {
    pub path: PathBuf,
    _temporary: Option<TempPath>,
}

impl Spooled {
    /// Copies a pipe, or decompresses a file. `-` is standard input.
    pub fn open(path: &Path) -> Result<Self> {
        let source: Box<dyn Read + Send> = if path.as_os_str() == "-" {
            Box::new(io::stdin())
        } else {
            Box::new(
                File::open(path).with_context(|| format!("failed to open {}", path.display()))?,
            )
        };
        let mut source = BufReader::new(source);
        let failed = || format!("failed to read {}", path.display());
        if path.is_file() && !is_compressed(source.fill_buf().with_context(failed)?) {
            return Ok(Self { path: path.into(), _temporary: None });
        }
        let mut copy = NamedTempFile::new().context("failed to create a temporary file")?;
        let copied = decompressed_any(source).and_then(|mut plain| io::copy(&mut plain, &mut copy));
        copied.with_context(|| {
            format!("failed to copy {} to {}", path.display(), copy.path().display())
        })?;
        Ok(Self { path: copy.path().into(), _temporary: Some(copy.into_temp_path()) })
    }
}

struct Layer {
    digest: String,
    position: u64,
    size: u64,
    is_compressed: bool,
}

/// An archive's large members, and the rest of it.
pub(super) struct Split<'a> {
    path: &'a Path,
    layers: Vec<Layer>,
    /// A compressed archive with links in place of the layers.
    pub rest: Vec<u8>,
}

impl<'a> Split<'a> {
    /// Returns `None` if a member is of a kind that only the node can read.
    pub fn of(path: &'a Path) -> Result<Option<Self>> {
        let mut archive = tar::Archive::new(BufReader::new(File::open(path)?));
        let mut rest =
            tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), Compression::default()));
        let (mut layers, mut lists_images) = (Vec::<Layer>::new(), false);
        for entry in archive.entries()? {
            let entry = entry?;
            let (name, size, mut header) =
                (entry.path()?.into_owned(), entry.size(), tar::Header::new_gnu());
            lists_images |= name.ends_with("manifest.json") || name.ends_with("index.json");
            header.set_entry_type(entry.header().entry_type());
            header.set_size(0);
            match (header.entry_type(), entry.link_name()?.map(PathBuf::from)) {
                (EntryType::Directory, _) => {}
                (EntryType::Link | EntryType::Symlink, Some(target)) => {
                    rest.append_link(&mut header, name, target)?
                }
                (EntryType::Regular, _) if size < LAYER_BYTES_MIN => {
                    header.set_size(size);
                    rest.append_data(&mut header, name, entry)?;
                }
                (EntryType::Regular, _) => {
                    let position = entry.raw_file_position();
                    let (mut content, mut hashed) =
                        (BufReader::new(entry), HashWriter::<Sha256, _>::new(io::sink()));
                    let is_compressed = is_compressed(content.fill_buf()?);
                    let copied = io::copy(&mut content, &mut hashed)?;
                    ensure!(copied == size, "it is truncated within {}", name.display());
                    let digest = format!("sha256:{}", hex::encode(hashed.finalize()));
                    header.set_entry_type(EntryType::Symlink);
                    rest.append_link(&mut header, name, format!("{UPLOAD_LINK_PREFIX}{digest}"))?;
                    if layers.iter().all(|layer| layer.digest != digest) {
                        layers.push(Layer { digest, position, size, is_compressed });
                    }
                }
                _ => return Ok(None),
            }
        }
        let rest = rest.into_inner()?.finish()?;
        ensure!(
            lists_images,
            "it has neither a manifest.json (docker save) nor an index.json (OCI layout)"
        );
        Ok(Some(Self { path, layers, rest }))
    }

    /// Uploads layers until the nodes have all of them. Returns `false` if a node of the previous release is among them.
    pub async fn upload(
        &self,
        client: &Client,
        name: Option<&str>,
        agent: Option<&str>,
    ) -> Result<bool> {
        let digests = Vec::from_iter(self.layers.iter().map(|layer| layer.digest.clone()));
        let find = async || -> Result<Vec<u64>> {
            client.send(op::FindUploads::new().name(name).agent(agent), &digests).await?.parse()
        };
        let Ok(mut offsets) = find().await else { return Ok(false) };
        let bar = progress_bar(Some(self.layers.iter().map(|layer| layer.size).sum()));
        let mut delays = RETRY_DELAYS_S.iter();
        let result = loop {
            let known = offsets.iter().sum();
            bar.set_position(known);
            let missing =
                self.layers.iter().zip(&offsets).filter(|(layer, offset)| **offset < layer.size);
            let send_missing = async {
                for (layer, offset) in missing {
                    let request = op::UploadLayer::new()
                        .name(name)
                        .agent(agent)
                        .digest(&layer.digest)
                        .offset(Some(*offset));
                    let content = self.content(layer, *offset, bar.clone())?;
                    upload_image(client, request, content, &ProgressBar::hidden()).await?;
                }
                anyhow::Ok(true)
            };
            let error = match send_missing.await {
                Err(error) if is_interruption(&error) => error,
                result => break result,
            };
            let Some(seconds) = delays.next() else {
                break Err(
                    error.context("the upload was interrupted. Run the command again to resume it")
                );
            };
            bar.suspend(|| {
                note!("bramble: the upload was interrupted, and resumes in {seconds} s")
            });
            tokio::time::sleep(Duration::from_secs(*seconds)).await;
            offsets = find().await.unwrap_or(offsets);
            if offsets.iter().sum::<u64>() > known {
                delays = RETRY_DELAYS_S.iter();
            }
        };
        bar.finish_and_clear();
        result
    }

    /// Returns the rest of a layer in gzip format, which a thread produces while it is sent.
    fn content(&self, layer: &Layer, offset: u64, bar: ProgressBar) -> io::Result<Body> {
        let mut file = File::open(self.path)?;
        file.seek(SeekFrom::Start(layer.position + offset))?;
        let level = if layer.is_compressed { Compression::none() } else { Compression::default() };
        let mut compressed = GzEncoder::new(bar.wrap_read(file.take(layer.size - offset)), level);
        let (chunks, mut received) = tokio::sync::mpsc::channel(4);
        std::thread::spawn(move || {
            let mut next = || {
                let mut chunk = Vec::new();
                let count = compressed.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;
                io::Result::Ok((count > 0).then(|| Frame::data(Bytes::from(chunk))))
            };
            while let Some(frame) = next().transpose()
                && chunks.blocking_send(frame).is_ok()
            {}
        });
        let frames = futures_util::stream::poll_fn(move |context| received.poll_recv(context));
        Ok(BodyExt::boxed(StreamBody::new(frames)))
    }
}

fn is_interruption(error: &anyhow::Error) -> bool {
    error.is::<UploadInterrupted>()
        || error.downcast_ref::<ClientError>().is_some_and(|error| error.status().is_none())
}
