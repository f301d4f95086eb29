//! Reads the device trees of a Pi, and derives an overlay from two of them.

use super::error::{DiskError, ErrorContext, failed_to};
use dtoolkit::fdt::Fdt;
use dtoolkit::model::{DeviceTree, DeviceTreeNode, DeviceTreeProperty};
use dtoolkit::{Node, Property};
use std::collections::BTreeMap;
use std::path::Path;

/// The properties of each node, by its path.
#[derive(Debug, PartialEq, Eq)]
pub struct Nodes(BTreeMap<String, BTreeMap<String, Vec<u8>>>);

impl Nodes {
    /// # Errors
    /// The file is unreadable, or is no device tree.
    pub fn read(path: &Path) -> Result<Nodes, DiskError> {
        let bytes = std::fs::read(path).with_context(failed_to("read", path))?;
        Nodes::parse(&bytes)
            .map_err(|error| DiskError::Refused(format!("{}: {error}", path.display())))
    }

    fn parse(bytes: &[u8]) -> Result<Nodes, String> {
        let tree = DeviceTree::from_fdt(&Fdt::new(bytes).map_err(|error| error.to_string())?);
        let (mut nodes, mut pending) = (BTreeMap::new(), vec![(String::new(), &tree.root)]);
        while let Some((path, node)) = pending.pop() {
            let children = DeviceTreeNode::children(node);
            pending.extend(children.map(|child| (format!("{path}/{}", child.name()), child)));
            let properties = DeviceTreeNode::properties(node);
            nodes.insert(
                path,
                properties.map(|it| (it.name().into(), it.value().to_vec())).collect(),
            );
        }
        Ok(Nodes(nodes))
    }

    fn strings(&self, path: &str, property: &str) -> Vec<String> {
        let value = self.0.get(path).and_then(|properties| properties.get(property));
        let text = String::from_utf8_lossy(value.map_or(&[], Vec::as_slice));
        text.split_terminator('\0').map(String::from).collect()
    }

    /// Returns the `compatible` strings of each enabled device. CPUs and caches have no drivers.
    pub fn devices(&self) -> Vec<Vec<String>> {
        let is_enabled = |path: &str| {
            let ancestors = path.match_indices('/').map(|(at, _)| &path[..at]).chain([path]);
            ancestors
                .flat_map(|node| self.strings(node, "status"))
                .all(|status| status.starts_with("ok"))
        };
        let devices = self.0.keys().filter(|path| !path.is_empty() && !path.starts_with("/cpus/"));
        let devices =
            devices.filter(|path| is_enabled(path)).map(|path| self.strings(path, "compatible"));
        devices.filter(|compatible| !compatible.is_empty()).collect()
    }

    /// Returns the overlay that turns this tree into `wanted`. The root keeps its model and its
    /// `compatible` strings, by which the Wi-Fi driver finds its files.
    ///
    /// # Errors
    /// The trees differ in more than the values that an overlay can set.
    pub fn overlay_to(&self, wanted: &Nodes) -> Result<Vec<u8>, String> {
        if !self.0.keys().eq(wanted.0.keys()) {
            return Err("they have different nodes".into());
        }
        let mut overlay = DeviceTree::new();
        let property = |name: &str, value: &[u8]| DeviceTreeProperty::new_unchecked(name, value);
        if let Some(compatible) = self.0.get("").and_then(|root| root.get("compatible")) {
            overlay.root.add_property(property("compatible", compatible));
        }
        let pairs = self.0.iter().zip(wanted.0.values());
        let changed = pairs.filter(|((path, old), new)| !path.is_empty() && old != new);
        for (number, ((path, old), new)) in changed.enumerate() {
            if old.keys().any(|name| !new.contains_key(name))
                || old.get("phandle") != new.get("phandle")
            {
                return Err(format!("{path} loses a property or changes its phandle"));
            }
            let mut content = DeviceTreeNode::new_unchecked("__overlay__");
            for (name, value) in new.iter().filter(|(name, value)| old.get(*name) != Some(value)) {
                content.add_property(property(name, value));
            }
            let mut fragment = DeviceTreeNode::new_unchecked(format!("fragment@{number}"));
            fragment.add_property(property("target-path", format!("{path}\0").as_bytes()));
            fragment.add_child(content);
            overlay.root.add_child(fragment);
        }
        Ok(overlay.to_dtb())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns a tree of nodes with a path, a `compatible` string and a status.
    pub(crate) fn tree(nodes: &[(&str, &str, &str)]) -> Nodes {
        let node = |(path, compatible, status): &(&str, &str, &str)| {
            let value = |text: &str| format!("{text}\0").into_bytes();
            let properties =
                [("compatible".into(), value(compatible)), ("status".into(), value(status))];
            (path.to_string(), properties.into())
        };
        Nodes(nodes.iter().map(node).collect())
    }

    #[test]
    fn a_device_below_a_disabled_bus_is_not_enabled() {
        let nodes = tree(&[
            ("", "board", "okay"),
            ("/cpus/cpu@0", "arm", "okay"),
            ("/i2c", "bus", "disabled"),
            ("/i2c/rtc", "clock", "okay"),
            ("/i2c2", "new\0old", "okay"),
        ]);
        assert_eq!(nodes.devices(), [["new", "old"]]);
    }

    #[test]
    fn an_overlay_sets_only_what_differs() {
        let c1 = tree(&[("", "c1", "okay"), ("/pins", "c1", "okay"), ("/uart", "same", "okay")]);
        let d0 = tree(&[("", "d0", "okay"), ("/pins", "d0", "okay"), ("/uart", "same", "okay")]);
        let overlay = Nodes::parse(&c1.overlay_to(&d0).unwrap()).unwrap();
        assert!(overlay.0.keys().eq(["", "/fragment@0", "/fragment@0/__overlay__"]));
        assert_eq!(overlay.strings("/fragment@0", "target-path"), ["/pins"]);
        assert_eq!(
            overlay.0["/fragment@0/__overlay__"],
            [("compatible".into(), b"d0\0".into())].into()
        );
        assert!(c1.overlay_to(&tree(&[("", "d0", "okay")])).is_err());
    }
}
