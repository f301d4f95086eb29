//! Inspects the host's firewall to detect whether it drops container traffic.
//!
//! bramble never edits an administrator's firewall, except for `DOCKER-USER`, the chain that Docker
//! provides for overriding its own FORWARD policy.

use crate::kernel::nft::{generation, output_of};
use crate::kernel::nft_content::{OWN_PREFIX, foreign_fingerprint};
use crate::kernel::overlay::ALL_INTERFACES;
use bramble_core::model::{HostAlert, HostAlertKind};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Legacy iptables has no change counter, so the rules are also read at this interval.
const REREAD_INTERVAL: Duration = Duration::from_secs(60);
const DOCKER_CHAIN: &str = "DOCKER-USER";
/// Placeholder for the family and table of legacy iptables chains, which are not in nftables.
const LEGACY_TABLE: &str = "iptables-legacy";

/// The netfilter hooks at which firewalls filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    Input,
    Forward,
}

/// A kind of traffic that containers need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    ToHost,
    Outbound,
    /// From a task on another node, by plain routing. It arrives on the host's own interface.
    Inbound,
}

impl Path {
    pub(super) fn hook(self) -> Hook {
        if self == Path::ToHost { Hook::Input } else { Hook::Forward }
    }

    fn alert(self, detail: String, command: String) -> HostAlert {
        let kind = match self {
            Path::ToHost => HostAlertKind::InputBlocked,
            Path::Outbound => HostAlertKind::ForwardBlocked,
            Path::Inbound => HostAlertKind::InboundBlocked,
        };
        HostAlert { kind, detail, command }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Chain {
    /// Family and name, for example `ip filter`.
    table: String,
    name: String,
    hook: Option<Hook>,
    /// Whether packets that match no rule are dropped or rejected.
    default_deny: bool,
    jumps: BTreeSet<String>,
    /// Input interfaces that a rule accepts or sends to another chain. A trailing `*` is a
    /// wildcard.
    interfaces: BTreeSet<String>,
    /// The same for output interfaces, and the jumps, of the rules that packets from other hosts can match.
    outputs: BTreeSet<String>,
    inbound_jumps: BTreeSet<String>,
    /// Whether any rule drops or rejects.
    has_denial: bool,
}

impl Chain {
    /// Records a rule that accepts packets or, with a target, sends them to another chain.
    fn add_exception(&mut self, inputs: Vec<String>, outputs: Vec<String>, target: Option<String>) {
        if inputs.is_empty() || inputs.iter().any(|name| !name.starts_with("bramble")) {
            self.outputs.extend(outputs);
            self.inbound_jumps.extend(target.clone());
        }
        self.interfaces.extend(inputs);
        self.jumps.extend(target);
    }
}

/// The filter chains installed by other software, as of the last [`Firewall::refresh`].
#[derive(Debug, Default)]
pub struct Firewall {
    chains: Vec<Chain>,
    /// When the chains were read, and the nftables generation at that time.
    last_read: Option<(Instant, Option<u32>)>,
    /// The fingerprint of the rules that nft last listed.
    listed: Option<u64>,
}

impl Firewall {
    /// Reloads the rules if they may have changed, and returns whether they were reloaded. A call
    /// without a reload costs one netlink request.
    pub async fn refresh(&mut self) -> bool {
        let current_generation = generation().ok();
        if self.last_read.is_some_and(|(at, previous)| {
            previous == current_generation && at.elapsed() < REREAD_INTERVAL
        }) {
            return false;
        }
        // Most changes are to bramble's own tables, and do not justify a run of nft.
        let fingerprint = foreign_fingerprint().ok();
        if fingerprint.is_some() && fingerprint == self.listed {
            self.chains.retain(|chain| chain.table != LEGACY_TABLE);
        } else {
            let (chains, is_complete) = read_nftables().await;
            // The listing may be newer than the fingerprint.
            self.listed =
                fingerprint.filter(|_| is_complete && fingerprint == foreign_fingerprint().ok());
            self.chains = chains;
        }
        self.chains.extend(read_legacy().await);
        self.last_read = Some((Instant::now(), current_generation));
        true
    }

    /// Returns whether the rules have been read at least once.
    pub fn is_loaded(&self) -> bool {
        self.last_read.is_some()
    }

    /// Returns whether packets at this hook are dropped unless a rule accepts them.
    pub fn denies(&self, hook: Hook) -> bool {
        self.denying(hook).next().is_some()
    }

    /// Returns an alert for each hook at which traffic from `bridge` or from networks is dropped. A run on a
    /// network may end before anything has looked at the rules for it.
    pub fn alerts(&self, bridge: &str) -> Vec<HostAlert> {
        [Path::ToHost, Path::Outbound]
            .into_iter()
            .filter_map(|path| {
                // Docker's chain gets its rules with the first task on a network.
                let is_automatic =
                    |chain: &Chain| path == Path::Outbound && chain.jumps.contains(DOCKER_CHAIN);
                let own = self.alert(path, bridge);
                if bridge == ALL_INTERFACES
                    || self.blocking(path, ALL_INTERFACES).is_none_or(is_automatic)
                {
                    return own;
                }
                let mut alert = self.alert(path, ALL_INTERFACES)?;
                if let Some(own) = own {
                    alert.command = format!("{} && {}", own.command, alert.command);
                }
                Some(alert)
            })
            .collect()
    }

    /// Like [`Firewall::alerts`], while the rules for Docker's chain have not been added yet.
    pub fn alerts_before_first_task(&self, bridge: &str) -> Vec<HostAlert> {
        let has_docker = self.chains.iter().any(|chain| chain.name == DOCKER_CHAIN);
        let mut alerts = self.alerts(bridge);
        alerts.retain(|alert| !has_docker || alert.kind != HostAlertKind::ForwardBlocked);
        alerts
    }

    /// Returns an alert if the packets that plain routing brings from other nodes are dropped.
    pub fn inbound_alert(&self) -> Option<HostAlert> {
        self.alert(Path::Inbound, ALL_INTERFACES)
    }

    fn alert(&self, path: Path, bridge: &str) -> Option<HostAlert> {
        let chain = self.blocking(path, bridge)?;
        Some(path.alert(
            format!("chain {} in {}", chain.name, chain.table),
            allow_command(chain, path, bridge),
        ))
    }

    /// Returns the alert for traffic that was seen to be dropped, unless the rules already show that.
    pub(super) fn alert_for_drops(&self, path: Path, bridge: &str) -> Option<HostAlert> {
        let chains = self.chains.iter().filter(|chain| chain.hook == Some(path.hook()));
        let suspect = chains
            .max_by_key(|chain| (chain.default_deny, chain.has_denial, !chain.jumps.is_empty()))?;
        let detail =
            format!("seen in traffic; probably chain {} in {}", suspect.name, suspect.table);
        self.blocking(path, bridge)
            .is_none()
            .then(|| path.alert(detail, allow_command(suspect, path, bridge)))
    }

    /// Returns whether other software filters incoming or forwarded packets at all.
    pub(super) fn is_present(&self) -> bool {
        self.chains.iter().any(|chain| chain.default_deny || chain.has_denial)
    }

    /// Allows outbound connections from `bridge` and their replies, if Docker is installed and that
    /// traffic is dropped. Inbound connections from other hosts stay blocked.
    pub async fn add_docker_rules(&mut self, bridge: &str) {
        let Some(forward) = self.blocking(Path::Outbound, bridge) else { return };
        if !forward.jumps.contains(DOCKER_CHAIN) {
            return;
        }
        for rule in docker_rules(bridge) {
            if !iptables("-C", &rule).await && !iptables("-I", &rule).await {
                tracing::warn!(rule, "failed to add a rule to {DOCKER_CHAIN}");
            }
        }
        self.last_read = None;
        self.refresh().await;
    }

    /// Removes the rules that [`Firewall::add_docker_rules`] added.
    pub async fn remove_docker_rules(&self, bridge: &str) {
        if self.chains.iter().any(|chain| chain.name == DOCKER_CHAIN) {
            for rule in docker_rules(bridge) {
                iptables("-D", &rule).await;
            }
        }
    }

    fn denying(&self, hook: Hook) -> impl Iterator<Item = &Chain> {
        self.chains.iter().filter(move |chain| chain.hook == Some(hook) && chain.default_deny)
    }

    /// Returns a default-deny chain at this hook that has no rule for `bridge`, either directly or
    /// through a jump.
    fn blocking(&self, path: Path, bridge: &str) -> Option<&Chain> {
        self.denying(path.hook())
            .find(|chain| !self.allows(chain, path, bridge, &mut BTreeSet::new()))
    }

    fn allows<'a>(
        &'a self,
        chain: &'a Chain,
        path: Path,
        bridge: &str,
        visited: &mut BTreeSet<&'a str>,
    ) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => bridge.starts_with(prefix),
            None => pattern == bridge,
        };
        let (interfaces, jumps) = match path {
            Path::Inbound => (&chain.outputs, &chain.inbound_jumps),
            _ => (&chain.interfaces, &chain.jumps),
        };
        let is_target = |next: &&Chain| next.table == chain.table && jumps.contains(&next.name);
        visited.insert(&chain.name)
            && (interfaces.iter().any(matches)
                || self
                    .chains
                    .iter()
                    .filter(is_target)
                    .any(|next| self.allows(next, path, bridge, visited)))
    }
}

fn docker_rules(bridge: &str) -> [String; 2] {
    // The overlay's own table filters new connections to its interfaces.
    let state =
        if bridge == ALL_INTERFACES { "" } else { " -m conntrack --ctstate RELATED,ESTABLISHED" };
    [format!("-o {bridge}{state} -j ACCEPT"), format!("-i {bridge} -j ACCEPT")]
}

/// Runs an iptables action on `DOCKER-USER` and returns whether it succeeded. nft is not used
/// because Docker cannot read a table that contains native nft rules.
async fn iptables(action: &str, rule: &str) -> bool {
    let arguments: Vec<&str> =
        ["-w", "5", action, DOCKER_CHAIN].into_iter().chain(rule.split(' ')).collect();
    output_of("iptables", &arguments).await.is_some()
}

/// Returns the command that allows traffic from `bridge`, using the tool that manages the chain.
fn allow_command(chain: &Chain, path: Path, bridge: &str) -> String {
    let Chain { table, name, .. } = chain;
    let ufw = chain.jumps.iter().any(|target| target.starts_with("ufw-"));
    let iptables = ["ip filter", LEGACY_TABLE].contains(&table.as_str())
        && ["INPUT", "FORWARD"].contains(&name.as_str());
    let (nft_name, state) = match bridge.strip_suffix('+') {
        Some(prefix) => (format!("'\"{prefix}*\"'"), ""),
        None => (bridge.to_string(), " ct state established,related"),
    };
    match path.hook() {
        // A policy for the trusted zone would also open that zone's other interfaces.
        _ if table == "inet firewalld" && path == Path::Inbound => {
            let steps = [
                "--new-zone=bramble",
                "--zone=bramble --set-target=ACCEPT",
                &format!("--zone=bramble --change-interface={bridge}"),
                "--new-policy=to-bramble",
                "--policy=to-bramble --add-ingress-zone=ANY",
                "--policy=to-bramble --add-egress-zone=bramble",
                "--policy=to-bramble --set-target=ACCEPT",
            ];
            steps.map(|step| format!("firewall-cmd --permanent {step}; ")).concat()
                + "firewall-cmd --reload"
        }
        _ if table == "inet firewalld" => format!(
            "firewall-cmd --permanent --zone=trusted --add-interface={bridge} && firewall-cmd --reload"
        ),
        Hook::Input if ufw => format!("ufw allow in on {bridge}"),
        // With plain routing, packets from other nodes arrive on the host's own interface.
        Hook::Forward if ufw && bridge == ALL_INTERFACES => {
            format!("ufw route allow in on {bridge} && ufw route allow out on {bridge}")
        }
        Hook::Forward if ufw => format!("ufw route allow in on {bridge}"),
        Hook::Input if iptables => format!("iptables -I INPUT -i {bridge} -j ACCEPT"),
        Hook::Forward if iptables => {
            docker_rules(bridge).map(|rule| format!("iptables -I FORWARD {rule}")).join(" && ")
        }
        Hook::Input => format!("nft insert rule {table} {name} iifname {nft_name} accept"),
        Hook::Forward => format!(
            "nft insert rule {table} {name} oifname {nft_name}{state} accept && \
             nft insert rule {table} {name} iifname {nft_name} accept"
        ),
    }
}

async fn nft_list(arguments: &[&str]) -> Option<Vec<Chain>> {
    let output = output_of("nft", &[&["--json", "--terse", "list"], arguments].concat()).await?;
    Some(parse_nftables(&serde_json::from_slice(&output).unwrap_or_default()))
}

/// Reads the tables that can filter IPv4. bramble's own tables are skipped because they may be
/// large. Also returns whether nft has listed all of them.
async fn read_nftables() -> (Vec<Chain>, bool) {
    let Some(all) = nft_list(&["chains"]).await else { return (Vec::new(), false) };
    let filters = all.into_iter().filter(|chain| chain.hook.is_some());
    let tables: BTreeSet<String> = filters.map(|chain| chain.table).collect();
    let (mut chains, mut is_complete) = (Vec::new(), true);
    for (family, name) in tables.iter().filter_map(|table| table.split_once(' ')) {
        if ["ip", "inet"].contains(&family) && !name.starts_with(OWN_PREFIX) {
            let table = nft_list(&["table", family, name]).await;
            is_complete &= table.is_some();
            chains.extend(table.into_iter().flatten());
        }
    }
    (chains, is_complete)
}

fn parse_nftables(listing: &Value) -> Vec<Chain> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
    let table = |item: &Value| format!("{} {}", text(&item["family"]), text(&item["table"]));
    let items = || listing["nftables"].as_array().into_iter().flatten();
    let chain = |item: &Value| Chain {
        table: table(item),
        name: text(&item["name"]),
        hook: parse_hook(&text(&item["hook"])),
        default_deny: item["policy"] == "drop",
        ..Chain::default()
    };
    let mut chains: Vec<Chain> = items().filter_map(|item| item.get("chain")).map(chain).collect();
    for rule in items().filter_map(|item| item.get("rule")) {
        let owner = |chain: &&mut Chain| rule["chain"] == *chain.name && chain.table == table(rule);
        let (Some(chain), Some(parts)) = (chains.iter_mut().find(owner), rule["expr"].as_array())
        else {
            continue;
        };
        let part = |key: &str| parts.iter().find_map(|part| part.get(key));
        let target = part("jump").or(part("goto")).map(|jump| text(&jump["target"]));
        // iptables' comments, and its REJECT and LOG targets, are all listed as `xt`.
        let extensions = || parts.iter().filter_map(|part| part.get("xt"));
        let is_condition = |xt: &Value| xt["type"] != "target" && xt["name"] != "comment";
        let unconditional = ["match", "limit", "vmap"].iter().all(|key| part(key).is_none())
            && !extensions().any(is_condition);
        let denies = part("drop").or(part("reject")).is_some()
            || extensions().any(|xt| xt["name"] == "REJECT");
        chain.default_deny |= unconditional && denies;
        chain.has_denial |= denies;
        let interfaces = |keys: [&str; 2]| {
            let conditions = parts.iter().map(|part| &part["match"]).filter(|condition| {
                condition["op"] == "=="
                    && keys.iter().any(|key| condition["left"]["meta"]["key"] == *key)
            });
            let values = conditions.flat_map(|condition| {
                condition["right"]["set"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .chain([&condition["right"]])
            });
            values.filter_map(Value::as_str).map(String::from).collect()
        };
        if target.is_some() || part("accept").is_some() {
            chain.add_exception(
                interfaces(["iifname", "iif"]),
                interfaces(["oifname", "oif"]),
                target,
            );
        }
    }
    chains
}

fn parse_hook(name: &str) -> Option<Hook> {
    match name {
        "input" | "INPUT" => Some(Hook::Input),
        "forward" | "FORWARD" => Some(Hook::Forward),
        _ => None,
    }
}

async fn read_legacy() -> Vec<Chain> {
    // Listing a table that is not in use would load its kernel module.
    let tables = std::fs::read_to_string("/proc/thread-self/net/ip_tables_names");
    if !tables.is_ok_and(|tables| tables.lines().any(|table| table == "filter")) {
        return Vec::new();
    }
    let output = output_of("iptables-legacy", &["-w", "5", "-S"]).await.unwrap_or_default();
    parse_legacy(&String::from_utf8_lossy(&output))
}

fn parse_legacy(listing: &str) -> Vec<Chain> {
    let mut chains: Vec<Chain> = Vec::new();
    for line in listing.lines() {
        match &line.split(' ').collect::<Vec<_>>()[..] {
            ["-P" | "-N", name, policy @ ..] => chains.push(Chain {
                table: LEGACY_TABLE.into(),
                name: name.to_string(),
                hook: parse_hook(name),
                default_deny: policy == ["DROP"],
                ..Chain::default()
            }),
            ["-A", name, rule @ ..] => {
                let Some(chain) = chains.iter_mut().find(|chain| chain.name == *name) else {
                    continue;
                };
                let value = |flag| rule.windows(2).find(|pair| pair[0] == flag).map(|pair| pair[1]);
                match value("-j").or(value("-g")) {
                    Some("DROP" | "REJECT") => {
                        chain.has_denial = true;
                        chain.default_deny |= matches!(rule, ["-j", ..] | ["-m", "comment", ..])
                            && !rule[2..].contains(&"-m");
                    }
                    Some("LOG" | "RETURN") | None => {}
                    Some(target) => {
                        let interfaces =
                            |flag| Vec::from_iter(value(flag).map(|name| name.replace('+', "*")));
                        chain.add_exception(
                            interfaces("-i"),
                            interfaces("-o"),
                            Some(target.into()),
                        );
                    }
                }
            }
            _ => {}
        }
    }
    chains
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn commands(chains: Vec<Chain>) -> Vec<String> {
        let alerts = Firewall { chains, ..Firewall::default() }.alerts("bramble0");
        alerts.into_iter().map(|alert| alert.command).collect()
    }

    #[test]
    fn an_exception_counts_only_where_the_denying_chain_reaches_it() {
        let ufw = "-P INPUT DROP\n-P FORWARD DROP\n-N ufw-user-input\n-N ufw-user-forward\n\
                   -A INPUT -j ufw-user-input\n-A FORWARD -j ufw-user-forward\n\
                   -A ufw-user-forward -i docker0 -j ACCEPT\n";
        let expected = [
            "ufw allow in on bramble0 && ufw allow in on bramble-+",
            "ufw route allow in on bramble0 && ufw route allow in on bramble-+ && ufw route allow out on bramble-+",
        ];
        assert_eq!(commands(parse_legacy(ufw)), expected);
        let with_docker =
            parse_legacy(&format!("{ufw}-N DOCKER-USER\n-A FORWARD -j DOCKER-USER\n"));
        let early = Firewall { chains: with_docker, ..Firewall::default() }
            .alerts_before_first_task("bramble0");
        assert_eq!(Vec::from_iter(early.iter().map(|alert| &alert.command)), expected[..1]);
        let for_bridge = format!("{ufw}-A ufw-user-input -i bramble0 -j ACCEPT\n");
        assert_eq!(commands(parse_legacy(&for_bridge))[0], "ufw allow in on bramble-+");
        let opened = format!("{ufw}-A ufw-user-input -i bramble+ -j ACCEPT\n");
        assert_eq!(commands(parse_legacy(&opened)), expected[1..]);
        assert!(commands(parse_legacy("-P INPUT ACCEPT\n-A INPUT -s 10.0.0.1 -j DROP")).is_empty());
        assert_eq!(commands(parse_legacy("-P INPUT ACCEPT\n-A INPUT -j REJECT")).len(), 1);
    }

    #[test]
    fn iptables_extensions_are_conditions_only_if_they_match_packets() {
        let xt = |kind: &str, name: &str| json!({"xt": {"type": kind, "name": name}});
        for (expr, denies) in [
            (json!([xt("target", "REJECT")]), true),
            (json!([xt("match", "comment"), {"drop": null}]), true),
            (json!([xt("match", "conntrack"), xt("target", "REJECT")]), false),
            (json!([xt("target", "LOG")]), false),
        ] {
            let chain =
                json!({"family": "ip", "table": "filter", "name": "INPUT", "hook": "input"});
            let rule = json!({"family": "ip", "table": "filter", "chain": "INPUT", "expr": expr});
            let chains = parse_nftables(&json!({"nftables": [{"chain": chain}, {"rule": rule}]}));
            assert_eq!(chains[0].default_deny, denies, "{expr}");
        }
    }

    /// The chains are those of firewalld 1.3 with the tasks' interfaces in the trusted zone.
    #[test]
    fn a_trusted_zone_does_not_admit_packets_from_other_nodes() {
        let chain = |name: &str, hook: Value| json!({"chain": {"family": "inet", "table": "firewalld", "name": name, "hook": hook}});
        let rule = |chain: &str, expr: Value| json!({"rule": {"family": "inet", "table": "firewalld", "chain": chain, "expr": expr}});
        let on = |key: &str| json!({"match": {"op": "==", "left": {"meta": {"key": key}}, "right": "bramble-*"}});
        let mut items =
            Vec::from(["trusted", "public", "policies"].map(|name| chain(name, Value::Null)));
        items.extend([
            chain("forward", "forward".into()),
            rule("forward", json!([on("iifname"), {"goto": {"target": "trusted"}}])),
            rule("forward", json!([{"goto": {"target": "public"}}])),
            rule("forward", json!([{"reject": null}])),
            rule("trusted", json!([on("oifname"), {"accept": null}])),
            rule("public", json!([{"jump": {"target": "policies"}}])),
        ]);
        let firewall = |items: &[Value]| Firewall {
            chains: parse_nftables(&json!({"nftables": items})),
            ..Firewall::default()
        };
        assert_eq!(firewall(&items).alerts(ALL_INTERFACES), []);
        assert!(
            firewall(&items).inbound_alert().unwrap().command.contains("--add-egress-zone=bramble")
        );
        items.push(rule("policies", json!([on("oifname"), {"jump": {"target": "to-bramble"}}])));
        assert_eq!(firewall(&items).inbound_alert(), None);
    }

    #[test]
    fn a_final_reject_denies_like_a_policy() {
        let rule = |expr: Value| json!({"rule": {"family": "inet", "table": "firewalld", "chain": "in", "expr": expr}});
        let mut items = vec![
            json!({"chain": {"family": "inet", "table": "firewalld", "name": "in", "hook": "input",
                "policy": "accept"}}),
            rule(json!([{"reject": {"type": "icmpx"}}])),
        ];
        let actual = commands(parse_nftables(&json!({"nftables": items})));
        assert!(actual.len() == 1 && actual[0].starts_with("firewall-cmd "), "{actual:?}");
        let trusted = json!({"op": "==", "left": {"meta": {"key": "iifname"}},
            "right": {"set": ["lo", "bramble0", "bramble-*"]}});
        items.push(rule(json!([{"match": trusted}, {"goto": {"target": "trusted"}}])));
        assert!(commands(parse_nftables(&json!({"nftables": items}))).is_empty());
    }
}
