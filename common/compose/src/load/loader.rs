//! Reads the files of a project and combines them into one model.

use super::env_file::EnvFile;
use super::environment::Environment;
use super::merge::{self, as_pairs};
use super::paths;
use super::variables::Variables;
use crate::error::TranslateError;
use crate::notes::{Notes, Topic};
use crate::syntax::amounts::flag;
use crate::syntax::yaml::{self, Node, Value};
use std::collections::BTreeSet;
use std::io;

/// Maximum number of files that a project reads, counting repeated reads.
const READS_MAX: usize = 1000;
/// Maximum nesting depth of `include`.
const INCLUDE_DEPTH_MAX: usize = 20;
/// The top-level keys that an included project contributes.
const INCLUDED_KEYS: [&str; 6] =
    ["services", "networks", "volumes", "secrets", "configs", "models"];

type ReadFile<'a> = &'a dyn Fn(&str) -> io::Result<Vec<u8>>;

/// A parsed Compose file.
pub(super) struct Document {
    /// The name for messages; `None` for a project's only file, which the caller names.
    name: Option<String>,
    pub root: Node,
}

impl Document {
    fn parse(name: Option<&str>, text: &str) -> Result<Document, TranslateError> {
        let root = yaml::read(text).and_then(|root| match root.value {
            // An override file may consist of comments.
            Value::Null if name.is_some() => Ok(root),
            _ => normalize_root(root),
        });
        let root = root.map_err(|error| error.within(name))?;
        Ok(Document { name: name.map(str::to_string), root })
    }
}

pub(super) fn parse_all(files: &[(&str, &str)]) -> Result<Vec<Document>, TranslateError> {
    let name = |name| (files.len() > 1).then_some(name);
    files.iter().map(|(file, text)| Document::parse(name(*file), text)).collect()
}

pub(super) struct Loader<'a> {
    read: Option<ReadFile<'a>>,
    reads: usize,
    include_depth: usize,
    /// The size of all services so far, after `extends`.
    pub service_bytes: usize,
    pub notes: Notes,
    pub unset: BTreeSet<String>,
}

impl<'a> Loader<'a> {
    pub fn new(read: Option<ReadFile<'a>>) -> Self {
        let (notes, unset) = <_>::default();
        Loader { read, reads: 0, include_depth: 0, service_bytes: 0, notes, unset }
    }

    /// Returns whether other files can be read, and adds a note about `location` if not.
    pub fn can_read(&mut self, location: &str) -> bool {
        if self.read.is_none() {
            self.notes.list(Topic::ExternalFiles, location);
        }
        self.read.is_some()
    }

    /// Reads a file. One that is missing but not `required` counts as empty.
    pub fn bytes(&mut self, path: &str, required: bool) -> Result<Vec<u8>, TranslateError> {
        self.reads += 1;
        if self.reads > READS_MAX {
            let problem = format!("the project refers to more than {READS_MAX} files");
            return Err(TranslateError::at(path, problem));
        }
        use io::ErrorKind::{IsADirectory, NotFound};
        match self.read.map_or(Ok(Vec::new()), |read| read(path)) {
            Ok(bytes) if bytes.len() > yaml::TEXT_BYTES_MAX => {
                Err(TranslateError::TooLong.within(Some(path)))
            }
            Ok(bytes) => Ok(bytes),
            // `.env` is a common name for a Python virtual environment.
            Err(error) if !required && matches!(error.kind(), NotFound | IsADirectory) => {
                Ok(Vec::new())
            }
            Err(error) => Err(TranslateError::at(path, format!("cannot read the file: {error}"))),
        }
    }

    pub fn document(&mut self, path: &str) -> Result<Document, TranslateError> {
        if paths::is_url(path) {
            let problem = "remote Compose files are not supported: download the file first";
            return Err(TranslateError::at(path, problem));
        }
        let bytes = self.bytes(path, true)?;
        let text = bramble_core::text::read(&bytes);
        let text = text.map_err(|error| TranslateError::at(path, error.to_string()))?;
        Document::parse(Some(path), &text)
    }

    /// Adds the variables of `files`, or else of the `.env` in `directory`, to an environment.
    pub fn environment<'e>(
        &mut self,
        outer: &Environment<'e>,
        files: &[String],
        directory: &str,
    ) -> Result<Environment<'e>, TranslateError> {
        let (default, mut variables) = ([paths::join(directory, ".env")], EnvFile::default());
        for path in if files.is_empty() { &default } else { files } {
            let bytes = self.bytes(path, !files.is_empty())?;
            let result = variables.read(&bytes, &|name| outer.get(name));
            result.map_err(|error| error.within(Some(path)))?;
        }
        self.unset.extend(variables.unset);
        Ok(outer.with_defaults(variables.values))
    }

    /// Interpolates a file, and makes its paths relative to the project directory.
    pub fn prepare(
        &mut self,
        Document { name, mut root }: Document,
        environment: &Environment<'_>,
        directory: &str,
    ) -> Result<Node, TranslateError> {
        let lookup = |name: &str| environment.get(name);
        let mut variables = Variables::new(&lookup);
        variables.interpolate(&mut root).map_err(|error| error.within(name.as_deref()))?;
        self.unset.extend(variables.unset);
        paths::rebase(&mut root, directory);
        Ok(root)
    }

    /// Merges the files of a project, whose relative paths start at `directory`.
    pub fn model(
        &mut self,
        documents: Vec<Document>,
        environment: &Environment<'_>,
        directory: &str,
    ) -> Result<Node, TranslateError> {
        let mut model = Node::new(1, Value::Null);
        for document in documents {
            let mut root = self.prepare(document, environment, directory)?;
            if let Some(include) = root.remove("include").filter(|_| self.can_read("include")) {
                root = merge::files(self.included(&include, environment, directory)?, root);
            }
            self.apply_extends(&mut root, environment)?;
            model = merge::files(model, root);
        }
        merge::finish(&mut model);
        for (_, service) in model.children_mut("services") {
            paths::default_build_context(service, directory);
            if let Some(value) = service.get_mut("environment") {
                inherit(value, environment);
            }
            let arguments = service.get_mut("build").and_then(|build| build.get_mut("args"));
            if let Some(value) = arguments {
                inherit(value, environment);
            }
        }
        Ok(model)
    }

    /// Loads and merges the projects in `include`.
    fn included(
        &mut self,
        include: &Node,
        outer: &Environment<'_>,
        directory: &str,
    ) -> Result<Node, TranslateError> {
        let Value::List(items) = &include.value else {
            return Err(TranslateError::at("include", "expected a list of files"));
        };
        if self.include_depth == INCLUDE_DEPTH_MAX {
            return Err(TranslateError::at("include", "circular or too deeply nested"));
        }
        self.include_depth += 1;
        let mut all = Node::new(include.line, Value::Null);
        for item in items {
            let resolve = |node: Option<&Node>| -> Vec<String> {
                let texts = node.into_iter().flat_map(Node::texts);
                texts.map(|path| paths::join(directory, path)).collect()
            };
            let files = resolve(item.get("path").or(Some(item)));
            let first =
                files.first().ok_or_else(|| TranslateError::at("include", "missing path"))?;
            let own_directory = resolve(item.get("project_directory")).pop();
            let own_directory = own_directory.unwrap_or_else(|| paths::parent(first));
            let environment =
                self.environment(outer, &resolve(item.get("env_file")), &own_directory)?;
            let documents =
                files.iter().map(|path| self.document(path)).collect::<Result<_, _>>()?;
            let mut model = self.model(documents, &environment, &own_directory)?;
            model.retain(|key| INCLUDED_KEYS.contains(&key));
            all = merge::files(model, all);
        }
        self.include_depth -= 1;
        Ok(all)
    }

    /// Moves the contents of a service's `env_file` and `label_file` into `environment` and
    /// `labels`, whose own entries take precedence.
    pub fn read_env_files(
        &mut self,
        name: &str,
        service: &mut Node,
        environment: &Environment<'_>,
    ) -> Result<(), TranslateError> {
        for (key, target) in [("env_file", "environment"), ("label_file", "labels")] {
            let location = format!("services.{name}.{key}");
            let Some(files) = service.remove(key).filter(|_| self.can_read(&location)) else {
                continue;
            };
            let own = as_pairs(service.remove(target).unwrap_or(Node::new(0, Value::Null)));
            let mut variables = EnvFile::default();
            for file in files.items() {
                let earlier = variables.values.clone();
                let lookup = |name: &str| match key {
                    "env_file" => {
                        environment.get(name).or_else(|| Some(own.get(name)?.text()?.into()))
                    }
                    _ => earlier.get(name).cloned(),
                };
                let result = self.read_env_file(file, &mut variables, &lookup);
                result.map_err(|error| error.within(Some(&location)))?;
            }
            self.unset.extend(variables.unset);
            let entry = |(name, value)| (name, Node::new(files.line, Value::Text(value)));
            let entries = variables.values.into_iter().map(entry).collect();
            service.set(target, merge::pairs(Node::new(files.line, Value::Mapping(entries)), own));
        }
        Ok(())
    }

    fn read_env_file(
        &mut self,
        file: &Node,
        variables: &mut EnvFile,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<(), TranslateError> {
        let get = |key: &str| file.get(key).and_then(Node::text);
        let path = file.text().or(get("path"));
        let path = path.ok_or_else(|| TranslateError::at("path", "expected the name of a file"))?;
        let bytes = self.bytes(path, get("required").and_then(flag) != Some(false))?;
        let result = match get("format") {
            None => variables.read(&bytes, lookup),
            Some("raw") => variables.read_raw(&bytes, lookup),
            Some(_) => Err(TranslateError::at("format", "expected raw, or no format")),
        };
        result.map_err(|error| error.within(Some(path)))
    }
}

/// Gives the variables that have no value the one from the environment.
fn inherit(variables: &mut Node, environment: &Environment<'_>) {
    *variables = as_pairs(std::mem::replace(variables, Node::new(0, Value::Null)));
    for (name, node) in variables.entries_mut().filter(|(_, node)| node.value == Value::Null) {
        node.value = environment.get(name).map_or(Value::Null, Value::Text);
    }
}

/// Removes the top-level extensions, which only hold YAML anchors, and moves the services of a
/// version 1 file under `services`.
fn normalize_root(mut root: Node) -> Result<Node, TranslateError> {
    if root.mapping().is_none() {
        let problem = format!("expected a top-level `services:` key, found {}", root.kind());
        return Err(TranslateError::at("the file", problem));
    }
    root.retain(|key| !key.starts_with("x-") || key == "x-bramble");
    let is_service =
        |node: &Node| ["image", "build", "extends"].iter().any(|key| node.get(key).is_some());
    if let Some(services) = root.get_mut("services") {
        let Value::Mapping(services) = &mut services.value else {
            let problem = "expected a mapping of service names to definitions";
            return Err(TranslateError::at("services", problem));
        };
        services.retain(|(name, service)| !name.starts_with("x-") || is_service(service));
        return Ok(root);
    }
    if root.get("apiVersion").is_some() {
        let problem = "this is a Kubernetes manifest, not a Compose file";
        return Err(TranslateError::at("the file", problem));
    }
    let is_version_1 = root.entries_mut().any(|(_, node)| is_service(node));
    Ok(if is_version_1 {
        Node::new(root.line, Value::Mapping(vec![("services".into(), root)]))
    } else {
        root
    })
}
