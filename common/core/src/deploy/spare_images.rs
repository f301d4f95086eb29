//! Decides which nodes need a copy of an image, so that neither a failover nor a rollback depends on one node.

use super::{ImagePull, image_pulls};
use crate::model::{AgentId, App, Demand, State, qualified_name};
use crate::scheduler::{AgentFit, free_resources};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The images that the connected agents have reported.
#[derive(Clone, Debug, Default)]
pub struct Holdings(BTreeMap<String, Holding>);

#[derive(Clone, Debug, Default)]
pub struct Holding {
    pub agents: BTreeSet<AgentId>,
    /// The unpacked size; 0 if unknown.
    pub size_bytes: u64,
}

impl Holdings {
    pub fn add(
        &mut self,
        agent_id: &AgentId,
        reference: &str,
        digests: &[String],
        size_bytes: u64,
    ) {
        // A loaded image is found by its name and digest, and a pulled one by its repository and digest.
        let pinned = digests
            .iter()
            .map(|digest| format!("{}@{digest}", reference.split('@').next().unwrap_or(reference)));
        for key in pinned.flat_map(|name| [qualified_name(&name), name]).chain([reference.into()]) {
            let holding = self.0.entry(key).or_default();
            holding.agents.insert(agent_id.clone());
            holding.size_bytes = holding.size_bytes.max(size_bytes);
        }
    }

    pub fn of(&self, image: &ImagePull) -> Holding {
        let name = qualified_name(&image.reference);
        // A replaced image is known by its repository and digest.
        let base = name.split('@').next().unwrap_or_default();
        let loaded = image.digests.iter().map(|digest| format!("{base}@{digest}"));
        let mut all = Holding::default();
        for holding in loaded
            .chain((!image.is_loaded()).then(|| name.clone()))
            .filter_map(|key| self.0.get(&key))
        {
            all.agents.extend(holding.agents.iter().cloned());
            all.size_bytes = all.size_bytes.max(holding.size_bytes);
        }
        all
    }
}

impl ImagePull {
    /// Whether no registry has the image.
    pub fn is_loaded(&self) -> bool {
        !self.digests.is_empty()
    }

    pub fn loaded(state: &State, name: &str) -> Self {
        Self {
            reference: name.into(),
            digests: state.image_digests(name),
            force_pull: false,
            login_secret: None,
        }
    }

    /// Returns the qualified name without the recorded digest.
    pub fn name(&self) -> String {
        qualified_name(self.reference.split('@').next().unwrap_or_default())
    }
}

/// A copy that one of `candidates` should fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingCopy {
    pub image: ImagePull,
    pub size_bytes: u64,
    /// Best first.
    pub candidates: Vec<AgentId>,
    pub purpose: CopyPurpose,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyPurpose {
    /// Only nodes that are leaving have the image.
    Last,
    /// The image is in use, and no registry has it.
    Loaded,
    /// The candidate has a replica of the app's volume.
    Replica,
    /// The app can run on any candidate.
    Spare,
}

/// Returns the images with which a lost task of an app is replaced, including those with its files.
pub(crate) fn needed_images(state: &State, app: &App) -> Vec<ImagePull> {
    let app = state.runs_until_pulled(&app.id).unwrap_or(app);
    let files = app.files_images().map(|name| ImagePull::loaded(state, name));
    image_pulls(state, app).into_iter().chain(files).collect()
}

/// Returns the agents that accept tasks, first those with the most free memory.
fn schedulable(state: &State) -> Vec<&AgentId> {
    let mut free = Vec::from_iter(free_resources(state));
    free.retain(|(id, _)| {
        state.is_reachable(id) && !state.is_draining(id) && !state.is_restricted(id)
    });
    free.sort_by_key(|(_, free)| Reverse(free.mem_bytes));
    free.into_iter().map(|(id, _)| id).collect()
}

/// Returns the next copy if fewer than `copies` of the agents `among` have an image that some agent has.
fn missing(
    holdings: &Holdings,
    image: ImagePull,
    (copies, among): (usize, &[&AgentId]),
    purpose: CopyPurpose,
) -> Option<MissingCopy> {
    let Holding { agents, size_bytes } = holdings.of(&image);
    let (holders, others): (Vec<&AgentId>, Vec<_>) =
        among.iter().partition(|id| agents.contains(id));
    let is_needed = !agents.is_empty() && holders.len() < copies && !others.is_empty();
    is_needed.then(|| MissingCopy {
        image,
        size_bytes,
        candidates: others.into_iter().cloned().collect(),
        purpose,
    })
}

/// Returns the loaded images, and those of current and last working versions, that would leave with an agent.
pub fn last_copies(
    state: &State,
    holdings: &Holdings,
    leaving: &AgentId,
    with_pulled: bool,
) -> Vec<MissingCopy> {
    let mut staying = schedulable(state);
    staying.retain(|id| *id != leaving);
    let versions = state
        .apps
        .values()
        .flat_map(|record| record.rollback_target().into_iter().chain([&*record.app]));
    let pulled = versions
        .flat_map(|app| image_pulls(state, app))
        .filter(|image| with_pulled && !image.is_loaded());
    let loaded = state.image_names.keys().map(|name| ImagePull::loaded(state, name));
    let held = loaded.chain(pulled).filter(|image| holdings.of(image).agents.contains(leaving));
    let distinct: BTreeMap<_, _> = held.map(|image| (image.reference.clone(), image)).collect();
    distinct
        .into_values()
        .filter_map(|image| missing(holdings, image, (1, &staying), CopyPurpose::Last))
        .collect()
}

/// Returns the copies to make, most urgent first. Without `with_spares`, only loaded images are copied.
pub fn missing_copies(state: &State, holdings: &Holdings, with_spares: bool) -> Vec<MissingCopy> {
    let (all, draining) = (schedulable(state), state.draining.keys());
    let mut copies: Vec<_> =
        draining.flat_map(|id| last_copies(state, holdings, id, with_spares)).collect();
    let mut fits = BTreeMap::new();
    let users = state.volume_users();
    let active =
        state.apps.values().filter(|record| record.app.instances > 0 || record.scaled_to_zero);
    for app in active.map(|record| &*record.app).filter(|_| with_spares) {
        for image in needed_images(state, app) {
            if app.has_local_data() {
                let volumes = users
                    .iter()
                    .filter(|user| user.app.id == app.id)
                    .flat_map(|user| &user.volumes);
                let replicas = volumes
                    .filter_map(|id| state.volumes.get(id))
                    .flat_map(|volume| volume.active_replicas());
                let nodes: BTreeSet<_> =
                    replicas.map(|(id, _)| id).filter(|id| all.contains(id)).collect();
                copies.extend(nodes.into_iter().filter_map(|id| {
                    missing(holdings, image.clone(), (1, &[id]), CopyPurpose::Replica)
                }));
                continue;
            }
            let mut suitable = all.clone();
            suitable.retain(|id| {
                let fit = fits.entry(*id).or_insert_with(|| AgentFit::of(state, id));
                state.agents.get(id).is_some_and(|agent| {
                    app.resources.mem_bytes <= agent.total.mem_bytes
                        && fit.first_violation(app, &agent.name).is_none()
                })
            });
            copies.extend(missing(holdings, image, (2, &suitable), CopyPurpose::Spare));
        }
    }
    let earlier =
        state.apps.values().filter_map(|record| record.rollback_target()).flat_map(App::images);
    let names: BTreeSet<String> = state.image_users().into_keys().chain(earlier).collect();
    let loaded =
        names.iter().map(|name| ImagePull::loaded(state, name)).filter(ImagePull::is_loaded);
    copies.extend(
        loaded.filter_map(|image| missing(holdings, image, (2, &all), CopyPurpose::Loaded)),
    );
    copies
}

/// Makes the single task of an app prefer a node that has its image, unless the node that it prefers is reachable.
/// This is for the time in which a node is lost, because it would otherwise keep apps from spreading.
pub fn prefer_holders(state: &State, holdings: &Holdings, demands: &mut [Demand<'_>]) {
    let all = std::cell::LazyCell::new(|| schedulable(state));
    for demand in demands.iter_mut().filter(|demand| demand.app.instances == 1) {
        if !demand.preferred.as_ref().is_some_and(|id| state.is_reachable(id))
            && let Some(image) = image_pulls(state, demand.app).first()
        {
            let holders = holdings.of(image).agents;
            demand.preferred = all.iter().copied().find(|id| holders.contains(id)).cloned();
        }
    }
}
