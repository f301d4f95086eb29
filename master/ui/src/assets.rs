//! Stylesheets, scripts and icons, which are compiled into the binary.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

macro_rules! files {
    ($($name:literal),+ $(,)?) => { &[$(($name, include_str!(concat!("../assets/", $name)))),+] };
}

const FILES: &[(&str, &str)] = files![
    "icon.svg",
    "style.css",
    "script.js",
    "actions.js",
    "api.js",
    "dom.js",
    "live.js",
    "logs.js",
    "os.js",
    "upload.js",
    "create.js",
    "definition.js",
    "placement.js",
    "terminal.js",
    "vendor/addon-fit.js",
    "vendor/xterm.css",
    "vendor/xterm.js",
];

/// A hash of all assets. It is part of their URLs, so browsers can cache them indefinitely.
pub static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    FILES.hash(&mut hasher);
    format!("{:08x}", hasher.finish() >> 32)
});

/// Returns the content type and the content of an asset.
pub fn find(name: &str) -> Option<(&'static str, &'static str)> {
    let (name, content) = FILES.iter().find(|(other, _)| *other == name)?;
    let kind = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        _ => "image/svg+xml",
    };
    Some((kind, content))
}

pub(crate) fn url(name: &str) -> String {
    format!("/ui/assets/{}/{name}", *VERSION)
}
