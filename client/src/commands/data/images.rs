//! `load` and `images`: upload, list and remove container images.

use super::image_layers::{Split, Spooled};
use super::upload::{UploadInterrupted, progress_bar, streamed, upload_image};
use crate::api::ApiResponse;
use crate::api::Client;
use crate::commands::args::{GlobalArgs, Names, for_each};
use crate::commands::listings::{self, Kind};
use crate::output::{note, print, print_json};
use crate::table::{Table, age};
use anyhow::{Context, Result, bail};
use bramble_core::model::qualified_name;
use bramble_core::units::format_size;
use bramble_protocol::native::ImageView;
use bramble_protocol::native::{PullPolicy, PullRequest};
use bramble_protocol::operations as op;
use clap::{Args, Subcommand};
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Maximum upload attempts after a lost connection, and the delay between them.
const ATTEMPTS_MAX: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
pub struct LoadArgs {
    /// Image archive (plain, gzip, zstd, bzip2 or xz). Use `-` for standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    /// The same as FILE, as in `docker load`
    #[arg(short, long, value_name = "FILE", conflicts_with = "file")]
    input: Option<PathBuf>,
    /// Additional name and tag for the image
    #[arg(long, value_name = "NAME[:TAG]", value_parser = crate::commands::args::name)]
    name: Option<String>,
    /// Load onto this agent only (name or ID); other nodes fetch the image from it on demand
    #[arg(long, value_parser = crate::commands::args::name)]
    agent: Option<String>,
    /// The project to which the name is private.
    #[arg(skip)]
    project: Option<String>,
}

#[derive(Subcommand, Debug)]
pub enum ImagesCommand {
    /// List images
    Ls {
        /// Accepted for compatibility with Docker; the list always has each image's platform
        #[arg(long)]
        tree: bool,
    },
    /// Print the JSON of images
    Inspect(Names),
    /// Load an image from a `docker save` or OCI archive
    #[command(
        visible_alias = "create",
        after_help = "Examples:\n  docker save web | bramble image load\n  bramble image load web.tar"
    )]
    Load(LoadArgs),
    /// Look up the current images of tags
    ///
    /// New apps and `bramble app update` then use these images. A node downloads an image when it first runs it.
    Pull(Names),
    /// Remove an image from all nodes
    Rm {
        /// Image names, as shown by `bramble image ls` or used in an app
        #[arg(required = true, value_name = "NAME", value_parser = crate::commands::args::name)]
        names: Vec<String>,
        /// Remove the image even if apps use it; their next tasks must pull it from a registry
        #[arg(long)]
        force: bool,
    },
    /// Remove images that no app version uses
    Prune {
        /// Accepted for compatibility with Docker; all unused images are removed
        #[arg(short, long)]
        all: bool,
        /// Accepted for compatibility with Docker; there is no question
        #[arg(short, long)]
        force: bool,
    },
}

async fn load(client: &Client, global: &GlobalArgs, mut args: LoadArgs) -> Result<u8> {
    args.file = args.input.take().unwrap_or(args.file);
    if args.file.as_os_str() == "-" && std::io::stdin().is_terminal() {
        bail!("name an archive, or pipe one into this command");
    }
    let images = load_with_retries(client, &args).await?;
    if global.json {
        print_json(&serde_json::to_value(&images)?)?;
    } else {
        for image in images {
            print(&format!("loaded {} ({})\n", image.reference, format_size(image.size_bytes)))?;
        }
    }
    Ok(0)
}

/// Loads the only image of an archive under this name.
pub(crate) async fn load_archive(
    client: &Client,
    file: PathBuf,
    name: &str,
    project: Option<String>,
) -> Result<Vec<ImageView>> {
    load_with_retries(
        client,
        &LoadArgs { file, input: None, name: Some(name.into()), agent: None, project },
    )
    .await
}

async fn load_with_retries(client: &Client, args: &LoadArgs) -> Result<Vec<ImageView>> {
    if args.file.is_dir() {
        bail!("{} is a directory; expected an archive", args.file.display());
    }
    let spooled = (!client.is_local()).then(|| Spooled::open(&args.file)).transpose()?;
    let path = spooled.as_ref().map_or(&args.file, |spooled| &spooled.path);
    let split = spooled.as_ref().map_or(Ok(None), |spooled| Split::of(&spooled.path));
    let split = split.context("not an image archive")?;
    let mut retries = 1..ATTEMPTS_MAX;
    loop {
        let rest = match &split {
            Some(split)
                if split.upload(client, args.name.as_deref(), args.agent.as_deref()).await? =>
            {
                Some(&split.rest[..])
            }
            _ => None,
        };
        match load_once(client, args, path, rest).await {
            Err(error)
                if error.is::<UploadInterrupted>()
                    && path.is_file()
                    && retries.next().is_some() =>
            {
                note!("bramble: {error}; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

/// Sends `rest` if the layers have been uploaded, and otherwise the whole archive at `path`.
async fn load_once(
    client: &Client,
    args: &LoadArgs,
    path: &Path,
    rest: Option<&[u8]>,
) -> Result<Vec<ImageView>> {
    let stdin = args.file.as_os_str() == "-";
    let (body, bytes) = if let Some(rest) = rest {
        (crate::api::full_body(rest), None)
    } else if path.as_os_str() == "-" {
        (streamed(tokio::io::stdin()), None)
    } else {
        let file = tokio::fs::File::open(path)
            .await
            .with_context(|| format!("failed to open {}", args.file.display()))?;
        let metadata = file.metadata().await.context("failed to read the archive size")?;

        // A pipe has no known size.
        (streamed(file), metadata.is_file().then_some(metadata.len()))
    };
    let bar = progress_bar(bytes);
    let file = args.file.file_name().filter(|_| !stdin).map(|name| name.to_string_lossy());
    let load = op::LoadImage::new()
        .agent(args.agent.as_deref())
        .name(args.name.as_deref())
        .file(file.as_deref());
    let load: op::Route = match args.project.as_ref().zip(args.name.as_ref()) {
        Some((project, name)) => op::LoadProjectImage::new(project).name(name).into(),
        None => load.into(),
    };
    let images = upload_image(client, load, body, &bar).await;
    bar.finish_and_clear();
    images
}

pub async fn run(client: &Client, global: &GlobalArgs, command: ImagesCommand) -> Result<u8> {
    match command {
        ImagesCommand::Inspect(args) => listings::inspect(client, Kind::Image, &args).await,
        ImagesCommand::Ls { .. } => list(client, global).await,
        ImagesCommand::Load(args) => load(client, global, args).await,
        ImagesCommand::Pull(args) => pull(client, global, args.names).await,
        ImagesCommand::Rm { names, force } => {
            for_each(&names, async |name| {
                report_removed(global, client.call(op::RemoveImage::new(name).force(force)).await?)
            })
            .await
        }
        ImagesCommand::Prune { .. } => {
            report_removed(global, client.call(op::PruneImages::new()).await?)
        }
    }
}

async fn pull(client: &Client, global: &GlobalArgs, images: Vec<String>) -> Result<u8> {
    let request = PullRequest { images, policy: PullPolicy::Always, dry_run: false };
    let deployed = client.call(op::ListAppImages::new()).await?.parse()?;
    let is_deployed = |image: &str, digest: &str| {
        let mut users =
            deployed.iter().filter(|used| used.image == qualified_name(image)).peekable();
        users.peek().is_some() && users.all(|used| used.digest.as_deref() == Some(digest))
    };
    let response = client.send(op::ResolveImages::new(), &request).await?;
    let has_failed = response.parse()?.iter().any(|image| image.error.is_some());
    for found in global.print_or_parse(response)?.unwrap_or_default() {
        match (found.error, found.digest) {
            (Some(error), _) => note!("bramble: {}: {error}", found.image),
            (None, Some(digest)) if is_deployed(&found.image, &digest) => {
                print(&format!("Image is up to date for {}\n", found.image))?
            }
            (None, Some(digest)) => print(&format!("{} is {digest}\n", found.image))?,
            (None, None) => {
                print(&format!("{} was loaded, so no registry was asked\n", found.image))?
            }
        }
    }
    Ok(has_failed.into())
}

fn report_removed(
    global: &GlobalArgs,
    response: ApiResponse<BTreeMap<String, Vec<String>>>,
) -> Result<u8> {
    let Some(removed) = global.print_or_parse(response)? else { return Ok(0) };
    if removed.is_empty() {
        print("no unused images\n")?;
    }
    for (image, agents) in removed {
        let noun = if agents.len() == 1 { "node" } else { "nodes" };
        print(&format!("removed {image} from {} {noun}\n", agents.len()))?;
    }
    Ok(0)
}

async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(images) = global.print_or_parse(client.call(op::ListImages::new()).await?)? else {
        return Ok(0);
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut table = Table::new(&["IMAGE", "DIGEST", "PLATFORM", "SIZE", "AGE", "AGENTS"]);
    for image in images {
        let digest = image.digest.trim_start_matches("sha256:");
        table.row(vec![
            image.reference,
            digest.chars().take(12).collect(),
            image.platform,
            format_size(image.size_bytes),
            age(now.saturating_sub(image.created_unix_s)),
            image.agents.len().to_string(),
        ]);
    }
    table.sorted().print()?;
    Ok(0)
}
