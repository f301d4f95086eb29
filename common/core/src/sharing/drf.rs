//! Weighted dominant resource fairness (Ghodsi et al., NSDI 2011), by progressive filling.

use crate::model::Resources;

/// The share that stands for all of a resource.
pub const WHOLE: u64 = 1_000_000_000_000;

/// A demand for resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// At least 1.
    pub weight: u64,
    /// The proportions in which the claim uses resources, such as the size of one task.
    pub shape: Resources,
    /// A share that counts towards the claim's fair share, but is not part of the result.
    pub base: u64,
    /// The largest share that the claim wants or may have.
    pub ceiling: u64,
}

fn amounts(resources: &Resources) -> [u128; 4] {
    let Resources { cpus_milli, mem_bytes, disk_bytes, gpus } = *resources;
    [cpus_milli.into(), mem_bytes.into(), disk_bytes.into(), gpus.into()]
}

fn shares(used: &Resources, total: &Resources) -> [u128; 4] {
    let (used, total) = (amounts(used), amounts(total));
    [0, 1, 2, 3].map(|kind| (used[kind] * u128::from(WHOLE)).checked_div(total[kind]).unwrap_or(0))
}

fn narrow(value: u128) -> u64 {
    value.try_into().unwrap_or(u64::MAX)
}

/// Returns the largest fraction that `used` is of any resource in `total`.
pub fn dominant_share(used: &Resources, total: &Resources) -> u64 {
    narrow(shares(used, total).into_iter().max().unwrap_or(0))
}

/// Returns the same share of every resource.
pub(super) fn portion(total: &Resources, share: u64) -> Resources {
    let [cpus_milli, mem_bytes, disk_bytes, gpus] =
        amounts(total).map(|amount| narrow((amount * u128::from(share)).div_ceil(WHOLE.into())));
    Resources { cpus_milli, mem_bytes, disk_bytes, gpus: gpus.try_into().unwrap_or(u32::MAX) }
}

/// Returns the dominant share at which a claim of this shape reaches a limit.
pub(super) fn share_at(limit: &Resources, shape: &Resources, total: &Resources) -> u64 {
    let (limit, rates) = (shares(limit, total), rates(shape, total));
    let reached = (0..4).filter_map(|kind| {
        (limit[kind].min(WHOLE.into()) * u128::from(WHOLE)).checked_div(rates[kind])
    });
    narrow(reached.min().unwrap_or(0)).min(WHOLE)
}

/// Returns the share of each resource that a shape uses when its dominant share is [`WHOLE`].
fn rates(shape: &Resources, total: &Resources) -> [u128; 4] {
    let shares = shares(shape, total).map(|share| u128::from(narrow(share)));
    let dominant = shares.into_iter().max().unwrap_or(0).max(1);
    shares.map(|share| share * u128::from(WHOLE) / dominant)
}

/// Divides `available`, and returns each claim's dominant share of `total`.
///
/// All shares grow in proportion to their weights. A claim stops at its ceiling, or when a resource
/// that it uses runs out, and the others continue.
pub fn fair_shares(total: &Resources, available: &Resources, claims: &[Claim]) -> Vec<u64> {
    let (whole, capacity) = (u128::from(WHOLE), shares(available, total));
    let rates: Vec<_> = claims.iter().map(|claim| rates(&claim.shape, total)).collect();
    let heaviest = claims.iter().map(|claim| u128::from(claim.weight)).max().unwrap_or(1);
    let mut stopped: Vec<Option<u64>> = vec![None; claims.len()];
    loop {
        let at = |level: u128| -> Vec<u64> {
            let grown = |claim: &Claim| {
                let share = narrow(level.saturating_mul(claim.weight.into()) / heaviest);
                share.saturating_sub(claim.base).min(claim.ceiling).min(WHOLE)
            };
            claims
                .iter()
                .zip(&stopped)
                .map(|(claim, stop)| stop.unwrap_or_else(|| grown(claim)))
                .collect()
        };
        let exhausted = |level: u128| {
            let shares = at(level);
            [0, 1, 2, 3].map(|kind| {
                let used =
                    shares.iter().zip(&rates).map(|(share, rate)| u128::from(*share) * rate[kind]);
                used.sum::<u128>() > capacity[kind] * whole
            })
        };
        // At the upper bound, even a claim with weight 1 and the largest base has reached its ceiling.
        let (mut fits, mut exceeds) = (0, 2 * whole * heaviest);
        if exhausted(exceeds) == [false; 4] {
            return at(exceeds);
        }
        while exceeds - fits > 1 {
            let level = fits.midpoint(exceeds);
            *(if exhausted(level) == [false; 4] { &mut fits } else { &mut exceeds }) = level;
        }
        let (shares, exhausted) = (at(fits), exhausted(exceeds));
        for ((stopped, share), rate) in stopped.iter_mut().zip(shares).zip(&rates) {
            if (0..4).any(|kind| exhausted[kind] && rate[kind] > 0) {
                *stopped = Some(share);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const TOTAL: Resources =
        Resources { cpus_milli: 9000, mem_bytes: 18 << 30, disk_bytes: 0, gpus: 4 };
    /// One millionth.
    const TOLERANCE: u64 = WHOLE / 1_000_000;

    fn claim(weight: u64, cpus_milli: u64, mem_bytes: u64, gpus: u32) -> Claim {
        let shape = Resources { cpus_milli, mem_bytes, disk_bytes: 0, gpus };
        Claim { weight, shape, base: 0, ceiling: WHOLE }
    }

    #[test]
    fn the_example_of_the_paper() {
        let claims = [claim(1, 1000, 4 << 30, 0), claim(1, 3000, 1 << 30, 0)];
        for share in fair_shares(&TOTAL, &TOTAL, &claims) {
            assert!(share.abs_diff(WHOLE * 2 / 3) < TOLERANCE, "{share}");
        }
    }

    fn claims() -> impl Strategy<Value = Vec<Claim>> {
        let one = (1..5000u64, 0..4000u64, 1..4u64 << 30, 0..2u32, WHOLE / 10..2 * WHOLE);
        let one = one.prop_map(|(weight, cpus, mem, gpus, ceiling)| Claim {
            ceiling: ceiling.min(WHOLE),
            ..claim(weight, cpus, mem, gpus)
        });
        prop::collection::vec(one, 1..8)
    }

    /// Returns the share of each resource that the claims use together.
    fn used(claims: &[Claim], shares: &[u64]) -> [u64; 4] {
        [0, 1, 2, 3].map(|kind| {
            let of = |(claim, share): (&Claim, &u64)| {
                rates(&claim.shape, &TOTAL)[kind] * u128::from(*share) / u128::from(WHOLE)
            };
            narrow(claims.iter().zip(shares).map(of).sum())
        })
    }

    proptest! {
        /// The definition of max-min fairness: a claim below its ceiling uses an exhausted resource
        /// in which no other claim has a larger weighted share.
        #[test]
        fn shares_are_feasible_and_max_min_fair(claims in claims()) {
            let shares = fair_shares(&TOTAL, &TOTAL, &claims);
            let used = used(&claims, &shares);
            prop_assert!(used.iter().all(|share| *share <= WHOLE));
            for (claim, share) in claims.iter().zip(&shares) {
                prop_assert!(*share <= claim.ceiling);
                let uses = |claim: &Claim, kind: usize| rates(&claim.shape, &TOTAL)[kind] > 0;
                let is_bottleneck = |kind: usize| {
                    let mut others = claims.iter().zip(&shares).filter(|entry| uses(entry.0, kind));
                    uses(claim, kind) && used[kind] + TOLERANCE > WHOLE && others.all(|(other, its)| {
                        its / other.weight <= (share + TOLERANCE) / claim.weight
                    })
                };
                prop_assert!(*share == claim.ceiling || (0..4).any(is_bottleneck));
            }
        }

        #[test]
        fn no_claim_gets_less_than_in_a_static_partition(claims in claims()) {
            let weights: u64 = claims.iter().map(|claim| claim.weight).sum();
            for (claim, share) in claims.iter().zip(fair_shares(&TOTAL, &TOTAL, &claims)) {
                prop_assert!(share + TOLERANCE >= claim.ceiling.min(WHOLE / weights * claim.weight));
            }
        }

        #[test]
        fn misreporting_a_shape_gains_nothing(claims in claims(), cpus in 1..4000u64, mem in 1..4u64 << 30) {
            let honest = fair_shares(&TOTAL, &TOTAL, &claims)[0];
            let mut false_claims = claims.clone();
            false_claims[0].shape = Resources { cpus_milli: cpus, mem_bytes: mem, ..claims[0].shape };
            let share = u128::from(fair_shares(&TOTAL, &TOTAL, &false_claims)[0]);
            let (got, needs) = (rates(&false_claims[0].shape, &TOTAL), rates(&claims[0].shape, &TOTAL));
            let usable = (0..4).filter_map(|kind| (got[kind] * share).checked_div(needs[kind])).min();
            prop_assert!(usable.unwrap() <= u128::from(honest + TOLERANCE));
        }
    }
}
