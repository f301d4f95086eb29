//! Generates the image manifest for Raspberry Pi Imager (`rpi-imager --repo URL`).

use super::board::Board;
use super::configure::check_complete;
use super::error::{DiskError, ErrorContext, failed_to};
use super::flash::Image;
use super::mbr;
use digest_io::IoWrapper;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// The models that users can select, each with its Imager tag. Imager 2 requires this list. A Zero 2 W
/// has no network with Debian's firmware.
const DEVICES: [(&str, &str); 3] = [
    ("Raspberry Pi 5", "pi5-64bit"),
    ("Raspberry Pi 4", "pi4-64bit"),
    ("Raspberry Pi 3", "pi3-64bit"),
];

/// Release metadata shared by all images in the manifest.
pub struct ReleaseInfo<'a> {
    /// The base URL from which the images are downloaded.
    pub url: &'a str,
    pub version: &'a str,
    /// The release date, for example `2026-11-28`.
    pub date: &'a str,
    /// Whether the images were built with `--pi-files` for a Pi 5, and so also boot on that model.
    pub pi_5: bool,
}

/// Generates the manifest for a list of raw or compressed images.
///
/// # Errors
/// An image cannot be read.
pub fn make(images: &[PathBuf], release: &ReleaseInfo<'_>) -> Result<Value, DiskError> {
    let entries: Vec<Value> =
        images.iter().map(|path| entry(path, release)).collect::<Result<_, _>>()?;
    let tags: Vec<&Value> =
        entries.iter().filter_map(|entry| entry["devices"].as_array()).flatten().collect();
    let devices: Vec<Value> = DEVICES
        .iter()
        .filter(|(_, model)| tags.iter().any(|tag| tag == model))
        .map(|(name, model)| {
            json!({
                "name": name,
                "description": "",
                "icon": "",
                "tags": [model],
                "default": false,
                "matching_type": "exclusive",
            })
        })
        .collect();
    Ok(json!({ "imager": { "devices": devices }, "os_list": entries }))
}

/// Returns Imager's tags for the models that an image boots on.
fn models(board: Board, release: &ReleaseInfo<'_>) -> &'static [&'static str] {
    match board {
        Board::Pi5 => &["pi5-64bit"],
        _ if release.pi_5 => &["pi5-64bit", "pi4-64bit", "pi3-64bit"],
        _ => &["pi4-64bit", "pi3-64bit"],
    }
}

fn entry(path: &Path, release: &ReleaseInfo<'_>) -> Result<Value, DiskError> {
    let image = Image::open(path)?;
    let first = image.first_sector()?;
    let board = Board::from_disk_signature(mbr::signature(&first));
    let Some(board) = board.filter(|board| board.is_pi()) else {
        let found = board
            .map_or("not a bramble image".into(), |board| format!("built for {}", board.name()));
        return Err(DiskError::Refused(format!(
            "{} is {found}. Raspberry Pi Imager needs an image from `build --board pi`",
            path.display()
        )));
    };
    let raw = digest(&mut image.reader()?).with_context(|| image.read_error_context())?;
    check_complete(&first, raw.0, &path.display().to_string())?;
    let mut file = File::open(path).with_context(failed_to("open", path))?;
    let compressed = digest(&mut file).with_context(failed_to("read", path))?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let version = release.version;
    Ok(json!({
        "name": format!("bramble {version}{}", if board == Board::Pi5 { " for Pi 5" } else { "" }),
        "description": "Container orchestrator node. The password that you set creates the first user at http://HOSTNAME.local:8080.",
        "icon": "",
        "url": format!("{}/{}", release.url.trim_end_matches('/'), encoded(&name)),
        "extract_size": raw.0,
        "extract_sha256": raw.1,
        "image_download_size": compressed.0,
        "image_download_sha256": compressed.1,
        "release_date": release.date,
        "devices": models(board, release),
        "init_format": "rpi-preseed",
    }))
}

/// Percent-encodes a file name for use in a URL (RFC 3986).
fn encoded(name: &str) -> String {
    const ESCAPES: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(name, ESCAPES).to_string()
}

fn digest(reader: &mut dyn io::Read) -> io::Result<(u64, String)> {
    let mut digest = IoWrapper(Sha256::new());
    let bytes = io::copy(reader, &mut digest)?;
    Ok((bytes, hex::encode(digest.0.finalize())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mbr::Partition;

    #[test]
    fn manifest_has_raw_and_compressed_sizes_and_digests() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pi.img.gz");
        let end = 4 << 20;
        let table = [Partition::new(0x0c, 1 << 20..end).unwrap(); 4];
        let mut raw = vec![7; end as usize];
        raw[..512].copy_from_slice(&mbr::write(&[], Board::Pi.disk_signature(), &table));
        let compressed = crate::initramfs::gzip(&raw);
        std::fs::write(&path, &compressed).unwrap();
        let release =
            ReleaseInfo { url: "mirror://x/", version: "1", date: "2026-11-28", pi_5: false };
        let list = make(&[path], &release).unwrap();
        let entry = &list["os_list"][0];
        assert_eq!(entry["url"], "mirror://x/pi.img.gz");
        assert_eq!(entry["extract_size"], end);
        assert_eq!(entry["extract_sha256"], hex::encode(Sha256::digest(&raw)));
        assert_eq!(entry["image_download_size"], compressed.len());
        assert_eq!(entry["image_download_sha256"], hex::encode(Sha256::digest(&compressed)));
        assert_eq!(entry["devices"], json!(["pi4-64bit", "pi3-64bit"]));
        let devices = list["imager"]["devices"].as_array().unwrap();
        let names: Vec<_> = devices.iter().filter_map(|device| device["name"].as_str()).collect();
        assert_eq!(names, ["Raspberry Pi 4", "Raspberry Pi 3"]);
        assert!(make(&[dir.path().join("absent")], &release).is_err());
        let truncated = dir.path().join("cut.img");
        std::fs::write(&truncated, &raw[..end as usize - 1]).unwrap();
        let error = make(&[truncated], &release).unwrap_err().to_string();
        assert!(error.contains("is truncated"), "{error}");
        raw[..512].copy_from_slice(&mbr::write(&[], Board::X86.disk_signature(), &table));
        let x86_image = dir.path().join("x86.img");
        std::fs::write(&x86_image, &raw).unwrap();
        let error = make(&[x86_image], &release).unwrap_err().to_string();
        assert!(error.contains("is built for x86. Raspberry Pi Imager needs"), "{error}");
        assert_eq!(encoded("p é#1.img.xz"), "p%20%C3%A9%231.img.xz");
    }
}
