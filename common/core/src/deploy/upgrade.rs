//! The bounds of a rolling update (Marathon's contract, section 8).

use crate::model::{App, PPM};

/// The minimum and maximum instance counts during a rolling update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    /// Healthy instances are never stopped below this count.
    pub min_healthy: u32,
    /// Instances are never added above this count, which includes stopping instances.
    pub max_capacity: u32,
}

impl Bounds {
    /// Computes the bounds for an app's desired count.
    ///
    /// Equal bounds would block the update. In that case an ordinary app may temporarily have one
    /// extra instance, and an app with volumes or devices may have one fewer.
    pub fn of(app: &App) -> Bounds {
        let is_singleton = app.is_singleton();
        let is_pinned = app.is_resident()
            || app.wants_devices()
            || app.stops_before_start()
            || app.restarts_in_place();
        let (min_ppm, over_ppm) = match is_singleton {
            true => (0, 0),
            // Persistent data is on one agent, so an extra instance would have no data to start
            // from. Likewise, a device serves only one task at a time.
            false if is_pinned => (app.upgrade.min_health_ppm.min(PPM), 0),
            false => (app.upgrade.min_health_ppm.min(PPM), app.upgrade.max_over_ppm),
        };
        let n = u128::from(app.instances);
        let scale = u128::from(PPM);
        let min_healthy = (n * u128::from(min_ppm)).div_ceil(scale);
        let max_capacity = n * (scale + u128::from(over_ppm)) / scale;
        let bounds = Bounds {
            min_healthy: u32::try_from(min_healthy).unwrap_or(u32::MAX),
            max_capacity: u32::try_from(max_capacity).unwrap_or(u32::MAX),
        };
        match bounds {
            Bounds { min_healthy, max_capacity } if min_healthy < max_capacity => bounds,
            _ if is_pinned => {
                Bounds { min_healthy: bounds.min_healthy.saturating_sub(1), ..bounds }
            }
            _ => Bounds { max_capacity: bounds.max_capacity.saturating_add(1), ..bounds },
        }
    }
}
