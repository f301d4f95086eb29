//! Random offers and demands, checked by a second implementation of the rules.

use crate::harness::{TestCluster, agent, app, cases};
use bramble_core::model::*;
use bramble_core::scheduler::{Policy, place};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const FIELD: &str = "rack";

fn offer() -> impl Strategy<Value = Offer> {
    let rack = prop::option::of(0..3u8);
    (0..3000u64, 0..600u64, 0..6u16, rack, 0..2u32).prop_map(|(cpu, mem, width, rack, gpus)| {
        Offer {
            id: String::new(),
            agent_id: AgentId::new(""),
            hostname: String::new(),
            free: Resources { cpus_milli: cpu, mem_bytes: mem, disk_bytes: 100, gpus },
            ports: match width {
                0 => vec![],
                _ => vec![PortRange { begin: 31_000, end: 30_999 + width }],
            },
            attributes: rack.map(|r| (FIELD.to_string(), format!("r{r}"))).into_iter().collect(),
            roles: <_>::default(),
            generation: 0,
            devices: <_>::default(),
            vitals: <_>::default(),
            own_ports: vec![],
            occupied_ports: vec![],
            denied: <_>::default(),
            knows_jobs: true,
            kv: <_>::default(),
            api_port: None,
            tunnels: <_>::default(),
        }
    })
}

fn constraint() -> impl Strategy<Value = Constraint> {
    use Operator::*;
    let field = prop_oneof![Just("hostname"), Just(FIELD)];
    let rule = prop_oneof![
        Just((Unique, None)),
        Just((Cluster, None)),
        (0..3u8).prop_map(|r| (Cluster, Some(format!("r{r}")))),
        Just((GroupBy, None)),
        (1..4u8).prop_map(|n| (GroupBy, Some(n.to_string()))),
        (0..3u8).prop_map(|r| (Like, Some(format!("r{r}|h{r}|r0")))),
        (0..3u8).prop_map(|r| (Unlike, Some(format!("r{r}|h{r}")))),
        (1..4u8).prop_map(|n| (MaxPer, Some(n.to_string()))),
        (0..3u8).prop_map(|r| (Is, Some(format!("r{r}")))),
    ];
    (field, rule).prop_map(|(field, (operator, value))| Constraint {
        field: field.to_string(),
        operator,
        value,
    })
}

fn random_app(index: usize) -> impl Strategy<Value = App> {
    let ports = prop::collection::vec(prop_oneof![3 => Just(0), 1 => 31_000..31_004u16], 0..3);
    (0..900u64, 0..200u64, ports, prop::collection::vec(constraint(), 0..3)).prop_map(
        move |(cpu, mem, ports, constraints)| {
            let mut app = app(&format!("/app{index}"), 1);
            app.resources = Resources { cpus_milli: cpu, mem_bytes: mem, disk_bytes: 10, gpus: 0 };
            app.constraints = constraints;
            app.require_ports = true;
            app.port_definitions = ports
                .into_iter()
                .map(|port| PortDefinition {
                    port,
                    protocol: Protocol::Tcp,
                    name: None,
                    labels: BTreeMap::new(),
                })
                .collect();
            app
        },
    )
}

/// The remaining resources of an offer in the reference implementation.
struct Remaining {
    free: Resources,
    ports: BTreeSet<u16>,
}

fn value<'a>(field: &str, place: &'a TaskPlacement) -> Option<&'a String> {
    if field == "hostname" { Some(&place.0) } else { place.1.get(field) }
}

/// A naive reference implementation of constraints (Marathon's contract, section 7).
pub fn holds(rule: &Constraint, candidate: &TaskPlacement, placed: &[TaskPlacement]) -> bool {
    let Some(candidate_value) = value(&rule.field, candidate) else {
        return rule.operator == Operator::Unlike;
    };
    let all: Vec<&String> = placed.iter().filter_map(|p| value(&rule.field, p)).collect();
    let same_count = all.iter().filter(|v| **v == candidate_value).count();
    let operand = rule.value.as_deref();
    let number = || operand.and_then(|v| v.parse::<usize>().ok());
    let listed = || operand.is_some_and(|v| v.split('|').any(|part| part == candidate_value));
    match rule.operator {
        Operator::Unique => same_count == 0,
        Operator::Cluster => match operand {
            Some(v) => v == candidate_value,
            None => all.first().is_none_or(|first| *first == candidate_value),
        },
        Operator::GroupBy => {
            let groups: BTreeSet<&String> = all.iter().copied().collect();
            let min = groups.iter().map(|g| all.iter().filter(|v| *v == g).count()).min();
            same_count == 0 || (groups.len() >= number().unwrap_or(0) && min == Some(same_count))
        }
        Operator::Like => listed(),
        Operator::Unlike => !listed(),
        Operator::MaxPer => number().is_some_and(|n| same_count < n),
        Operator::Is => operand == Some(candidate_value),
    }
}

/// Whether all rules allow one more task on an offer.
fn is_feasible(
    app: &App,
    place: &TaskPlacement,
    remaining: &Remaining,
    placed: &[TaskPlacement],
    fixed_ports: &[u16],
) -> bool {
    let requests = app.port_requests();
    let fixed: Vec<u16> = requests.iter().filter_map(|r| r.fixed).collect();
    let distinct: BTreeSet<&u16> = fixed.iter().collect();
    let dynamic_ports = remaining.ports.iter().filter(|p| !fixed_ports.contains(p)).count();
    remaining.free.holds(&app.resources)
        && app.constraints.iter().all(|c| holds(c, place, placed))
        && distinct.len() == fixed.len()
        && fixed.iter().all(|p| remaining.ports.contains(p))
        && dynamic_ports >= requests.len() - fixed.len()
}

proptest! {
    #![proptest_config(cases(400))]

    #[test]
    fn every_placement_is_valid_and_every_refusal_is_justified(
        mut offers in prop::collection::vec(offer(), 0..6),
        apps in (random_app(0), random_app(1), random_app(2)),
        app_indices in prop::collection::vec(0..3usize, 0..14),
        placed in prop::collection::vec(0..6usize, 0..4),
        port_seed in any::<u64>(),
    ) {
        let apps = [apps.0, apps.1, apps.2];
        for (at, offer) in offers.iter_mut().enumerate() {
            offer.agent_id = AgentId::new(format!("agent{at}"));
            offer.hostname = format!("h{at}");
        }
        let placement_on = |o: &Offer| (o.hostname.clone(), o.attributes.clone());
        let existing: Vec<TaskPlacement> =
            placed.iter().filter_map(|at| offers.get(*at)).map(placement_on).collect();
        let demands: Vec<Demand<'_>> = app_indices
            .iter()
            .enumerate()
            .map(|(at, app)| Demand {
                instance_id: InstanceId::new(format!("i{at:02}")),
                app: &apps[*app],
                reservation: None,
                placed: if *app == 0 { existing.clone() } else { vec![] },
                placed_across_versions: None,
                missing_secrets: vec![],
                ineligible: <_>::default(),
                avoided: <_>::default(),
                preferred: None,
            })
            .collect();
        let placement = place(&offers, &demands, &Policy { port_seed });
        prop_assert_eq!(&placement, &place(&offers, &demands, &Policy { port_seed }));
        prop_assert_eq!(placement.decisions.len() + placement.refused.len(), demands.len());

        let fixed_ports: Vec<u16> = demands
            .iter().flat_map(|d| d.app.port_requests()).filter_map(|r| r.fixed).collect();
        let mut remaining: BTreeMap<AgentId, Remaining> = offers
            .iter()
            .map(|o| {
                let ports = o.ports.iter().flat_map(|r| r.begin..=r.end).collect();
                (o.agent_id.clone(), Remaining { free: o.free, ports })
            })
            .collect();
        let mut tasks = [existing, vec![], vec![]];
        for (demand, app) in demands.iter().zip(&app_indices) {
            let definition = &apps[*app];
            let fits = |o: &&Offer| {
                is_feasible(definition, &placement_on(o), &remaining[&o.agent_id], &tasks[*app], &fixed_ports)
            };
            let found_decision =
                placement.decisions.iter().find(|p| p.instance_id == demand.instance_id);
            let Some(decision) = found_decision else {
                prop_assert_eq!(offers.iter().find(fits), None, "refused, yet it fits");
                let refusal = placement.refused.iter()
                    .find(|r| r.instance_id == demand.instance_id)
                    .expect("refused");
                prop_assert_eq!(refusal.per_agent.len(), offers.len());
                prop_assert!(refusal.per_agent.iter().all(|(_, reasons)| !reasons.is_empty()));
                continue;
            };
            let offer = offers.iter().find(|o| o.agent_id == decision.agent_id).expect("offered");
            prop_assert!(fits(&offer), "placed where it does not fit");
            let tasks_on_host = |o: &Offer| tasks[*app].iter().filter(|(h, _)| *h == o.hostname).count();
            let min = offers.iter().filter(fits).map(tasks_on_host).min();
            prop_assert_eq!(Some(tasks_on_host(offer)), min, "not spread");
            let requests = definition.port_requests();
            prop_assert_eq!(decision.ports.len(), requests.len());
            let capacity = remaining.get_mut(&decision.agent_id).expect("offered");
            for (request, port) in requests.iter().zip(&decision.ports) {
                prop_assert!(request.fixed.is_none_or(|fixed| fixed == *port));
                prop_assert!(capacity.ports.remove(port), "port {} is not free", port);
            }
            capacity.free = capacity.free.minus(&definition.resources);
            tasks[*app].push(placement_on(offer));
        }
    }
}

/// An update with extra instances counts only tasks of the same configuration; otherwise it would
/// wait forever on a cluster with only one host.
#[test]
fn an_app_with_a_unique_constraint_can_be_updated_on_one_host() {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    let mut unique = app("/a", 1);
    unique.constraints =
        vec![Constraint { field: "hostname".into(), operator: Operator::Unique, value: None }];
    cluster.create(unique.clone());
    cluster.finish();
    unique.cmd = Some("sleep 2".into());
    cluster.update(unique.clone());
    cluster.finish();
    // Scaling finds no second host, and the reason says so.
    unique.instances = 2;
    cluster.update(unique);
    cluster.settle();
    let refusals = cluster.place().refused;
    let reasons: Vec<&str> = refusals[0].per_agent[0].1.iter().map(|r| r.as_str()).collect();
    assert_eq!(reasons, ["UnfulfilledConstraint"]);
}
