//! Shares the cluster between apps, jobs and Mesos frameworks (docs/internals/frameworks.md).

mod allocator;
mod drf;
mod holdings;
mod offers;

pub use allocator::{Allocator, OfferError, OpenOffer, Pool};
pub use drf::{Claim, WHOLE, dominant_share, fair_shares};
pub use holdings::Holdings;
pub use offers::Round;
