//! Groups the tests of all crates and levels by the part of the product that they cover.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Area {
    Access,
    Api,
    Backups,
    Cli,
    Compose,
    Consensus,
    Frameworks,
    Images,
    Jobs,
    Kv,
    Networks,
    NodeOs,
    Runtime,
    Scheduling,
    Ui,
    Upgrades,
    Volumes,
    /// The tests that are in no other area
    Other,
}

impl Area {
    /// A test is in the area if the path of its module contains one of these.
    fn keywords(self) -> &'static str {
        match self {
            Self::Access => {
                "access login users authoriz permissions revocation secret vault redaction"
            }
            Self::Api => {
                "::api _api:: bramble_protocol normalize validate surface clients samples events _input golden"
            }
            Self::Backups => "backup restore",
            Self::Cli => {
                "bramble_client bramble:: commands ::client getting_started ::why uninstall"
            }
            Self::Compose => "compose project local_paths docker",
            Self::Consensus => {
                "consensus membership simulation autopilot bootstrap joining leaders formation consistency \
                 corruption clock blackout outages dropouts slow_hardware relay"
            }
            Self::Frameworks => "framework mesos sharing",
            Self::Images => "bramble_oci ::image registry",
            Self::Jobs => "job",
            Self::Kv => "::kv etcd patroni",
            Self::Networks => {
                "bramble_net gateway network overlay tunnels dns service route vips acme traffic \
                 cluster_address reachability haproxy marathon_lb"
            }
            Self::NodeOs => {
                "bramble_disk bramble_init bramble_image bramble-image bramble_lab ::os"
            }
            Self::Runtime => {
                "agent container checks devices fetch hello hosts leaks survival trial pod"
            }
            Self::Scheduling => {
                "schedul deploy state_machine control scal rolling strategies drain groups readiness resize \
                 unreachable disconnected"
            }
            Self::Ui => "bramble_ui web_ui views",
            Self::Upgrades => "upgrade ::format compat golden",
            Self::Volumes => "volume resident stateful full_disk",
            Self::Other => "",
        }
    }

    pub fn contains(self, test: &str) -> bool {
        let module = test.trim_end_matches(|c| c != ':');
        let matches =
            |area: &Self| area.keywords().split_whitespace().any(|word| module.contains(word));
        matches(&self) || (self == Self::Other && !Self::value_variants().iter().any(matches))
    }
}

#[test]
fn the_module_of_a_test_decides_its_areas() {
    for (test, expected) in [
        ("scenarios::full_backup::a_volume_is_saved", &[Area::Backups][..]),
        ("bramble_agent::volumes::tests::it_works", &[Area::Runtime, Area::Volumes]),
        ("tidy::files_are_short", &[Area::Other]),
    ] {
        let areas = Area::value_variants().iter().copied().filter(|area| area.contains(test));
        assert_eq!(areas.collect::<Vec<_>>(), expected, "{test}");
    }
}
