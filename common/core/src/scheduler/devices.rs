//! Allocates an offer's devices to device requests.

use super::Reason;
use crate::model::{DeviceRequest, HeldDevice, Offer, OfferedDevice};

/// The devices of an offer during placement, each with a flag that is set if it is in use.
pub(super) struct FreeDevices<'a> {
    devices: Vec<(&'a OfferedDevice, bool)>,
}

impl<'a> FreeDevices<'a> {
    pub fn of(offer: &'a Offer) -> Self {
        let is_in_use = |device: &OfferedDevice| device.in_use && !device.shared;
        Self { devices: offer.devices.iter().map(|device| (device, is_in_use(device))).collect() }
    }

    /// Checks that all requests can be satisfied. The error lists those that cannot.
    pub fn check(&self, requests: &[DeviceRequest]) -> Result<(), Vec<Reason>> {
        if requests.is_empty() {
            return Ok(());
        }
        let assignments = self.match_requests(requests);
        let missing = requests.iter().zip(&assignments).filter(|(_, assigned)| assigned.is_none());
        let reason = |(request, _): (&DeviceRequest, _)| Reason::DeviceMissing {
            id: request.id.clone(),
            in_use: self.devices.iter().any(|(device, _)| device.ids.contains(&request.id)),
        };
        let missing: Vec<Reason> = missing.map(reason).collect();
        if missing.is_empty() { Ok(()) } else { Err(missing) }
    }

    /// Allocates devices, in request order, for requests that [`FreeDevices::check`] accepted.
    pub fn take(&mut self, requests: &[DeviceRequest]) -> Vec<HeldDevice> {
        let mut allocated = Vec::new();
        for at in self.match_requests(requests).into_iter().flatten() {
            let (device, in_use) = &mut self.devices[at];
            *in_use = !device.shared;
            allocated.push(HeldDevice { key: device.key.clone(), shared: device.shared });
        }
        allocated
    }

    /// Matches a device to each request. A device that fits two requests goes to the request
    /// without an alternative, so that the order of the requests cannot cause a failure.
    fn match_requests(&self, requests: &[DeviceRequest]) -> Vec<Option<usize>> {
        let mut assignments = vec![None; requests.len()];
        for request in 0..requests.len() {
            let mut visited = vec![false; self.devices.len()];
            self.assign(requests, request, &mut assignments, &mut visited);
        }
        assignments
    }

    /// Finds a device for a request, reassigning other requests if necessary.
    fn assign(
        &self,
        requests: &[DeviceRequest],
        request: usize,
        assignments: &mut [Option<usize>],
        visited: &mut [bool],
    ) -> bool {
        for (at, (device, in_use)) in self.devices.iter().enumerate() {
            if *in_use || visited[at] || !device.ids.contains(&requests[request].id) {
                continue;
            }
            visited[at] = true;
            let holder = assignments.iter().position(|assigned| *assigned == Some(at));
            let free = match holder.filter(|_| !device.shared) {
                None => true,
                Some(holder) => self.assign(requests, holder, assignments, visited),
            };
            if free {
                assignments[request] = Some(at);
                return true;
            }
        }
        false
    }
}
