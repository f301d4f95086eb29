//! `volume export` and `volume import`.

use super::operations::{finish, replace_data};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::data::upload::progress_bar;
use crate::output::{note, write};
use crate::platform::input_bytes;
use anyhow::{Context, Result, bail};
use bramble_core::remedy::Operation;
use bramble_protocol::native::{VolumeSettings, VolumeState, VolumeView};
use bramble_protocol::operations as op;
use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use indicatif::ProgressBar;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use tokio::sync::mpsc;

/// Bytes read from the archive at a time, and the number of such chunks in flight.
const CHUNK_BYTES: usize = 128 * 1024;
const CHUNKS_MAX: usize = 4;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

pub(super) async fn export(client: &Client, name: &str, snapshot: Option<&str>) -> Result<u8> {
    if io::stdout().is_terminal() {
        bail!(
            "refusing to write an archive to a terminal. Run `{} > FILE.tar`",
            Operation::ExportVolume { volume: name.to_string(), snapshot: None }
        );
    }
    let volume =
        match client.call(op::GetVolume::new(name).usage(Some(io::stderr().is_terminal()))).await {
            // Orphaned data is found only by measuring.
            Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
                client.call(op::GetVolume::new(name).usage(Some(true))).await
            }
            response => response,
        };
    let volume = volume?.parse()?;
    if snapshot.is_none() && volume.replication.is_none() && volume.state == VolumeState::Used {
        note!("note: {name} is in use, so files that change during the export may be inconsistent");
    }
    for problem in volume.problems.iter().filter(|_| snapshot.is_none()) {
        note!("warning: {problem}");
    }
    let mut archive = client.download(op::ExportVolume::new(name).snapshot(snapshot)).await?;
    let bar = progress_bar(volume.used_bytes.filter(|_| snapshot.is_none()));
    while let Some(frame) = archive.frame().await {
        let frame = frame.context("the export was interrupted, and the archive is incomplete")?;
        let Ok(data) = frame.into_data() else { continue };
        bar.inc(data.len() as u64);
        if !write(&data)? {
            break;
        }
    }
    bar.finish_and_clear();
    Ok(0)
}

pub(super) async fn import(client: &Client, global: &GlobalArgs, name: &str) -> Result<u8> {
    if io::stdin().is_terminal() {
        bail!(
            "expected a tar archive on standard input. Run `{} < FILE.tar`",
            Operation::ImportVolume { volume: name.to_string() }
        );
    }
    let bar = progress_bar(input_bytes());
    let (chunks, mut received) = mpsc::channel(CHUNKS_MAX);
    let reader_bar = bar.clone();
    // A blocking task of the runtime would delay the exit until standard input is closed.
    std::thread::spawn(move || {
        if let Err(error) = read_archive(&reader_bar, &chunks) {
            note!("bramble: failed to read the archive: {error}");
            let _upload_ended = chunks.blocking_send(Err(error));
        }
    });
    let body =
        StreamBody::new(futures_util::stream::poll_fn(move |context| received.poll_recv(context)));
    import_with(client, name, async {
        let begun = client.upload(op::ImportVolume::new(name), BodyExt::boxed(body)).await;
        bar.finish_and_clear();
        begun?.parse()
    })
    .await?;
    finish(client, global, name, &format!("imported {name}\n")).await
}

/// Replaces a volume's data with what `send` stores on its node. A missing volume is created.
pub(crate) async fn import_with(
    client: &Client,
    name: &str,
    send: impl Future<Output = Result<VolumeView>>,
) -> Result<()> {
    let is_new = create_for_import(client, name).await?;
    let begun = send.await;
    if begun.is_err() && is_new {
        // The import's error matters more than a failure to clean up.
        let _ = client.call(op::RemoveVolume::new(name)).await;
    }
    replace_data(client, begun.context("nothing was imported")?).await
}

/// Creates a volume that waits for its data, unless it exists. Returns whether it is new.
pub(crate) async fn create_for_import(client: &Client, name: &str) -> Result<bool> {
    match client.call(op::GetVolume::new(name).usage(Some(false))).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {}
        response => return Ok(response.map(|_| false)?),
    }
    let settings = VolumeSettings { name: Some(name.into()), awaits_data: true, ..<_>::default() };
    client.send(op::CreateVolume::new(), &settings).await?;
    Ok(true)
}

fn read_archive(
    bar: &ProgressBar,
    chunks: &mpsc::Sender<io::Result<Frame<Bytes>>>,
) -> io::Result<()> {
    let mut input = BufReader::with_capacity(CHUNK_BYTES, bar.wrap_read(io::stdin()));
    let mut archive: Box<dyn Read> = if input.fill_buf()?.starts_with(&GZIP_MAGIC) {
        Box::new(flate2::bufread::MultiGzDecoder::new(input))
    } else {
        Box::new(input)
    };
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        archive.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
        if chunk.is_empty() || chunks.blocking_send(Ok(Frame::data(chunk.into()))).is_err() {
            return Ok(());
        }
    }
}
