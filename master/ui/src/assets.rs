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
    "controls.js",
    "dom.js",
    "live.js",
    "logs.js",
    "os.js",
    "outcome.js",
    "paths.js",
    "upload.js",
    "create.js",
    "definition.js",
    "placement.js",
    "project.js",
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

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::operations::{path, resources};

    /// `paths.js` has a function for each operation that a script names.
    #[test]
    fn the_paths_of_scripts_are_current() {
        let uses = FILES.iter().flat_map(|(_, text)| text.split("paths.").skip(1));
        let used =
            Vec::from_iter(uses.filter_map(|rest| rest.split(|c: char| !c.is_alphabetic()).next()));
        let mut script = String::from(
            "// Generated from the table of operations: BRAMBLE_UPDATE_GOLDEN=1 make check\n",
        );
        script += "import { encode } from './api.js';\n\n";
        let endpoints = resources().flat_map(|resource| resource.endpoints);
        for endpoint in endpoints.filter(|endpoint| used.contains(&endpoint.name)) {
            let parameters = path::variables(endpoint.path)
                .map(|name| format!("/** @type {{string}} */ {name}"));
            let parameters = Vec::from_iter(parameters).join(", ");
            let path = path::template(endpoint.path).replace('{', "${encode(").replace('}', ")}");
            script += &format!("export const {} = ({parameters}) => `{path}`;\n", endpoint.name);
        }
        bramble_golden::check_generated("master/ui/assets/paths.js", &script);
    }
}
