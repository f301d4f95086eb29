//! Translates `build` into the options that `docker`, `podman` and `buildah` have in common.

use crate::draft::health;
use crate::error::TranslateError;
use crate::load::is_url;
use crate::syntax::amounts::flag;
use crate::syntax::yaml::{Node, pairs};

/// An image that a service builds from source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Build {
    /// The ID of the service's app.
    pub app: String,
    pub image: String,
    /// Whether the service names its image, which a registry may then have.
    pub is_named: bool,
    /// Whether the image is built even if it exists (`pull_policy: build`).
    pub is_forced: bool,
    pub platform: Option<String>,
    /// The arguments of the `build` command, ending with the context. Paths are relative to the
    /// project directory.
    pub arguments: Vec<String>,
    /// The Dockerfile, if the command reads it from standard input.
    pub dockerfile: Option<String>,
}

impl Build {
    /// Reads the build of a service, if it has one.
    pub(crate) fn of(
        service: &Node,
        (app, image): (String, &str),
        location: &str,
    ) -> Result<Option<Build>, TranslateError> {
        let Some(build) = service.get("build") else { return Ok(None) };
        let get = |key: &str| build.get(key).and_then(Node::text);
        let Some(context) = get("context") else {
            return Err(TranslateError::at(location, "expected a directory or a mapping"));
        };
        let mut arguments = vec![format!("--tag={image}")];
        let inline = get("dockerfile_inline");
        // Version 1 files have `dockerfile` beside `build`.
        let file = get("dockerfile").or_else(|| service.get("dockerfile")?.text());
        arguments.extend(match file {
            _ if inline.is_some() => Some("--file=-".into()),
            Some(file) if file.starts_with('/') || is_url(context) => {
                Some(format!("--file={file}"))
            }
            Some(file) => Some(format!("--file={}/{file}", context.trim_end_matches('/'))),
            None => None,
        });
        for (key, option, separator) in
            [("args", "build-arg", "="), ("labels", "label", "="), ("extra_hosts", "add-host", ":")]
        {
            let values =
                build.get(key).map(|value| pairs(value, &format!("{location}.{key}"), separator));
            // An argument without a value keeps the Dockerfile's default.
            let values = values.transpose()?.into_iter().flatten();
            let values = values.filter(|value| key != "args" || value.contains('='));
            let values = values.map(|value| value.replacen('=', separator, 1));
            arguments.extend(values.map(|value| format!("--{option}={value}")));
        }
        for (key, option) in [("target", "target"), ("network", "network")] {
            arguments.extend(get(key).map(|value| format!("--{option}={value}")));
        }
        for (key, option) in [("no_cache", "--no-cache"), ("pull", "--pull")] {
            arguments.extend((get(key).and_then(flag) == Some(true)).then(|| option.into()));
        }
        let prefix = if context.starts_with('-') || context.is_empty() { "./" } else { "" };
        arguments.push(format!("{prefix}{context}"));
        Ok(Some(Build {
            app,
            image: image.into(),
            is_named: service.get("image").is_some(),
            is_forced: service.get("pull_policy").and_then(Node::text) == Some("build"),
            platform: service.get("platform").and_then(Node::text).map(str::to_string),
            arguments,
            dockerfile: inline.map(str::to_string),
        }))
    }

    /// Returns the directory of the build context, unless that is a URL.
    pub fn local_context(&self) -> Option<&str> {
        self.arguments.last().map(String::as_str).filter(|context| !is_url(context))
    }

    /// Returns the shell commands that build the image with Docker and load it into the cluster.
    pub fn commands(&self) -> String {
        let platform = self.platform.iter().map(|platform| format!("--platform={platform}"));
        let arguments: Vec<String> = platform.chain(self.arguments.clone()).collect();
        let input = self.dockerfile.as_ref().map_or("", |_| " < DOCKERFILE");
        let (arguments, image) =
            (health::line(&arguments), health::line(std::slice::from_ref(&self.image)));
        format!("docker build {arguments}{input} && docker save {image} | bramble image load -")
    }
}
