//! Generates random IDs on the leader. `core` takes its ID source as a parameter.

use bramble_core::deploy::IdSource;
use bramble_core::model::InstanceId;
use uuid::Uuid;

pub struct RandomIds;

impl IdSource for RandomIds {
    fn uuid(&mut self) -> String {
        loop {
            let uuid = Uuid::new_v4().to_string();
            // Resolvers take a hostname of only digits for an address, so Docker avoids such IDs too.
            if !InstanceId::new(&uuid).hostname().bytes().all(|byte| byte.is_ascii_digit()) {
                return uuid;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::AppId;

    /// One UUID in 280 begins with twelve digits.
    #[test]
    fn no_hostname_is_a_number() {
        for _ in 0..10_000 {
            let id = InstanceId::compose(&AppId::new("/web"), &RandomIds.uuid());
            assert!(id.hostname().parse::<u64>().is_err(), "{id}");
        }
    }
}
