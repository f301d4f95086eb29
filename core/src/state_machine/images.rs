//! Image names. A name resolves to the image that was last loaded under it.

use crate::event::Event;
use crate::model::{IMAGE_NAMES_MAX, ImageName, State};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn name(state: &mut State, images: &BTreeMap<String, BTreeSet<String>>) -> Vec<Event> {
    for (name, digests) in images {
        if digests.is_empty() {
            drop(state.image_names.remove(name))
        } else {
            let image = ImageName { digests: digests.clone(), since: state.now };
            state.image_names.insert(name.clone(), image);
        }
    }
    while state.image_names.len() > IMAGE_NAMES_MAX as usize {
        let oldest = state.image_names.iter().min_by_key(|(name, image)| (image.since, *name));
        let Some(name) = oldest.map(|(name, _)| name.clone()) else { break };
        state.image_names.remove(&name);
    }
    Vec::new()
}
