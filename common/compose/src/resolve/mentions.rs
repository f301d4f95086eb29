//! Finds references to other containers in a container's settings: `postgres://user@db:5432/shop`,
//! `DB_HOST=db`.

use crate::draft::app::AppDraft;
use std::collections::{BTreeMap, BTreeSet};

/// Default ports of well-known server images. Compose files rarely list them, because in Docker
/// every port of a container is open to the other containers on its network.
const KNOWN_PORTS: [(&str, u16); 37] = [
    ("clickhouse", 8123),
    ("clickhouse-server", 8123),
    ("couchdb", 5984),
    ("docker-socket-proxy", 2375),
    ("dragonfly", 6379),
    ("eclipse-mosquitto", 1883),
    ("elasticsearch", 9200),
    ("etcd", 2379),
    ("guacd", 4822),
    ("influxdb", 8086),
    ("kafka", 9092),
    ("keydb", 6379),
    ("loki", 3100),
    ("mariadb", 3306),
    ("meilisearch", 7700),
    ("memcached", 11211),
    ("minio", 9000),
    ("mongo", 27017),
    ("mongodb", 27017),
    ("mysql", 3306),
    ("mysql-server", 3306),
    ("nats", 4222),
    ("neo4j", 7687),
    ("opensearch", 9200),
    ("percona-server", 3306),
    ("pgvector", 5432),
    ("postgis", 5432),
    ("postgres", 5432),
    ("postgresql", 5432),
    ("rabbitmq", 5672),
    ("redis", 6379),
    ("redis-stack", 6379),
    ("redis-stack-server", 6379),
    ("timescaledb", 5432),
    ("typesense", 8108),
    ("valkey", 6379),
    ("zookeeper", 2181),
];

/// Maps each hostname to the ports that it is mentioned with.
pub(crate) type Ports = BTreeMap<String, BTreeSet<u16>>;

/// Returns the port of a well-known server image. Such servers rarely connect to other containers.
pub(crate) fn known_port(image: &str) -> Option<u16> {
    KNOWN_PORTS.iter().find(|(name, _)| *name == image).map(|(_, port)| *port)
}

fn is_name_char(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._-".contains(character)
}

impl AppDraft {
    /// Returns the container's environment values, arguments and labels.
    fn texts(&self) -> impl Iterator<Item = &str> {
        let settings = self.env.values();
        let args = self.entrypoint.iter().chain(&self.args).chain(self.labels.values());
        settings.chain(args).map(String::as_str)
    }

    /// Returns the `name:port` pairs in the settings.
    pub(crate) fn mentioned_ports(&self) -> Ports {
        ports(std::slice::from_ref(self))
    }

    /// Returns the words in the settings that could be names of other containers.
    pub(crate) fn words(&self) -> BTreeSet<&str> {
        self.texts().flat_map(|text| text.split(|character| !is_name_char(character))).collect()
    }
}

/// Collects every `name:port` pair in the settings of all containers.
pub(crate) fn ports(drafts: &[AppDraft]) -> Ports {
    let mut ports = Ports::new();
    drafts.iter().flat_map(AppDraft::texts).for_each(|text| add(text, &mut ports));
    ports
}

fn add(text: &str, ports: &mut Ports) {
    let mut parts = text.split(':').peekable();
    while let (Some(before), Some(after)) = (parts.next(), parts.peek()) {
        let digits = after.find(|c: char| !c.is_ascii_digit()).unwrap_or(after.len());
        let Ok(port) = after[..digits].parse::<u16>() else { continue };
        let name = before.rsplit(|character| !is_name_char(character)).next().unwrap_or_default();
        if port != 0 && !name.is_empty() {
            ports.entry(name.into()).or_default().insert(port);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_found_after_hostnames() {
        let mut ports = Ports::new();
        add("postgres://me:pw@db:5432/x,http://api:80 redis:6379", &mut ports);
        add("ž:1 :: a:b:99999999", &mut ports);
        let first_port = |name: &str| ports.get(name).and_then(|ports| ports.first().copied());
        assert_eq!(
            ["db", "api", "redis", "me"].map(first_port),
            [Some(5432), Some(80), Some(6379), None]
        );
    }
}
