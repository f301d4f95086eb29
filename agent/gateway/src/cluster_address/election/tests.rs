//! Runs elections on a simulated link with packet loss and partitions.

use super::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::net::Ipv4Addr;

const STEP: Duration = Duration::from_millis(10);
const FOREIGN: Mac = Mac([0xaa; 6]);
const SEEDS: u64 = 50;

struct Host {
    mac: Mac,
    /// `None` if no gateway is running.
    election: Option<Election>,
    /// When the kernel removes the address.
    expires: Option<Instant>,
    side: bool,
}

struct Link {
    hosts: Vec<Host>,
    /// Packets in flight, with the sender's side of the partition, the sender and the destination.
    packets: Vec<(bool, Mac, Mac, Message)>,
    now: Instant,
    random: StdRng,
    loss: f64,
    drops_announcement_broadcasts: bool,
    has_foreign_owner: bool,
    /// The MAC address in a client's ARP cache.
    cached: Option<Mac>,
    has_alerted: bool,
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

impl Link {
    fn new(seed: u64, priorities: &[u8]) -> Link {
        let (mut random, now) = (StdRng::seed_from_u64(seed), Instant::now());
        let host = |priority: &u8| {
            let mac = Mac(random.random());
            let election = Some(Election::new(mac, *priority, false, now));
            Host { mac, election, expires: None, side: false }
        };
        Link {
            hosts: priorities.iter().map(host).collect(),
            packets: Vec::new(),
            now,
            random,
            loss: 0.0,
            drops_announcement_broadcasts: false,
            has_foreign_owner: false,
            cached: None,
            has_alerted: false,
        }
    }

    /// Returns a link on which healthy nodes have elected a holder, and that holder.
    fn settled(seed: u64, count: usize) -> (Link, usize) {
        let mut link = Link::new(seed, &vec![PRIORITY_MAX; count]);
        link.run(seconds(6) + STEP * seed as u32);
        let holder = link.holder();
        (link, holder)
    }

    fn step(&mut self) {
        self.now += STEP;
        let (now, packets) = (self.now, std::mem::take(&mut self.packets));
        let is_probe = |message: &Message| match message {
            Message::Gateway { purpose, .. } => *purpose != Purpose::Announce,
            Message::InUse => false,
        };
        for (side, from, to, message) in &packets {
            if is_probe(message) && self.has_foreign_owner {
                self.packets.push((*side, FOREIGN, *from, Message::InUse));
            } else if !is_probe(message) && *to == Mac::BROADCAST {
                self.cached = Some(*from);
            }
        }
        for host in &mut self.hosts {
            host.expires = host.expires.filter(|expires| now < *expires);
            let mut actions = Vec::new();
            for (side, from, to, message) in &packets {
                let is_dropped = self.random.random_bool(self.loss)
                    || (self.drops_announcement_broadcasts
                        && !is_probe(message)
                        && *to != host.mac);
                let is_addressed = [host.mac, Mac::BROADCAST].contains(to) && *from != host.mac;
                if *side != host.side || is_dropped || !is_addressed {
                    continue;
                }
                if is_probe(message) && host.expires.is_some() {
                    self.packets.push((host.side, host.mac, *from, Message::InUse));
                }
                actions.extend(
                    host.election
                        .iter_mut()
                        .flat_map(|election| election.receive(*from, *message, now)),
                );
            }
            let Some(election) = &mut host.election else { continue };
            actions.extend(election.advance(now));
            self.has_alerted |= election.owner().is_some();
            for action in actions {
                match action {
                    Action::Assign => host.expires = Some(now + LIFETIME),
                    Action::Remove => host.expires = None,
                    Action::Send(purpose, to) => {
                        self.packets.push((
                            host.side,
                            host.mac,
                            to,
                            message(purpose, election.priority),
                        ));
                    }
                }
            }
        }
    }

    fn run(&mut self, duration: Duration) {
        self.run_checking(duration, |_| {});
    }

    fn run_checking(&mut self, duration: Duration, check: impl Fn(&Link)) {
        let end = self.now + duration;
        while self.now < end {
            self.step();
            check(self);
        }
    }

    fn holders(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|host| self.hosts[*host].expires.is_some()).collect()
    }

    /// Returns the only holder, which must be the one that clients send to.
    #[track_caller]
    fn holder(&self) -> usize {
        let [holder] = self.holders()[..] else { panic!("holders: {:?}", self.holders()) };
        assert_eq!(self.cached, Some(self.hosts[holder].mac));
        holder
    }

    fn owners(&self) -> Vec<Mac> {
        self.hosts.iter().filter_map(|host| host.election.as_ref()?.owner()).collect()
    }

    fn power_off(&mut self, host: usize) {
        (self.hosts[host].election, self.hosts[host].expires) = (None, None);
    }

    fn start(&mut self, host: usize) {
        let host = &mut self.hosts[host];
        host.election =
            Some(Election::new(host.mac, PRIORITY_MAX, host.expires.is_some(), self.now));
    }

    fn set_priority(&mut self, host: usize, priority: u8) {
        self.hosts[host].election.as_mut().unwrap().priority = priority;
    }
}

fn message(purpose: Purpose, priority: u8) -> Message {
    Message::Gateway { purpose, priority, node: Ipv4Addr::UNSPECIFIED }
}

#[test]
fn the_address_moves_after_a_power_loss_and_does_not_move_back() {
    for seed in 0..SEEDS {
        let (mut link, first) = Link::settled(seed, 5);
        link.power_off(first);
        link.run(Duration::from_millis(2500));
        let second = link.holder();
        link.start(first);
        link.run_checking(seconds(10), |link| assert_eq!(link.holder(), second, "seed {seed}"));
    }
}

#[test]
fn one_holder_remains_after_loss_partitions_and_crashes() {
    for seed in 0..4 * SEEDS {
        let (mut link, _) = Link::settled(seed, 5);
        for _ in 0..10 {
            let host = link.random.random_range(0..5);
            link.loss = link.random.random_range(0.0..0.6);
            match link.random.random_range(0..4) {
                0 => link.power_off(host),
                1 => link.hosts[host].election = None,
                2 => link.start(host),
                _ => link.hosts.iter_mut().for_each(|host| host.side = link.random.random()),
            }
            let duration = link.random.random_range(100..5000);
            link.run(Duration::from_millis(duration));
        }
        link.loss = 0.0;
        for host in 0..5 {
            link.hosts[host].side = false;
            if link.hosts[host].election.is_none() {
                link.start(host);
            }
        }
        link.run(seconds(5));
        let holder = link.holder();
        link.run_checking(seconds(10), |link| assert_eq!(link.holder(), holder, "seed {seed}"));
        assert!(!link.has_alerted, "seed {seed}");
    }
}

#[test]
fn each_side_of_a_partition_has_a_holder_until_it_heals() {
    for seed in 0..SEEDS {
        let (mut link, holder) = Link::settled(seed, 4);
        link.hosts[holder].side = true;
        link.run(seconds(3));
        assert_eq!(link.holders().len(), 2, "seed {seed}");
        link.hosts[holder].side = false;
        link.run(seconds(1));
        link.holder();
    }
}

#[test]
fn lost_announcements_do_not_move_the_address() {
    for seed in 0..SEEDS {
        let (mut link, holder) = Link::settled(seed, 3);
        link.drops_announcement_broadcasts = true;
        link.run_checking(seconds(20), |link| assert_eq!(link.holders(), [holder], "seed {seed}"));
        assert!(!link.has_alerted, "seed {seed}");
    }
}

#[test]
fn a_killed_gateway_is_replaced_without_an_alert() {
    for seed in 0..SEEDS {
        let (mut link, first) = Link::settled(seed, 3);
        link.hosts[first].election = None;
        link.run(LIFETIME + seconds(3));
        assert!(link.holder() != first && !link.has_alerted, "seed {seed}");
    }
}

#[test]
fn a_new_gateway_on_the_same_node_retains_the_address() {
    for seed in 0..SEEDS {
        let (mut link, holder) = Link::settled(seed, 3);
        link.hosts[holder].election = None;
        link.run(seconds(2));
        link.start(holder);
        link.run_checking(seconds(10), |link| assert_eq!(link.holder(), holder, "seed {seed}"));
    }
}

#[test]
fn a_stalled_gateway_does_not_take_the_address_back() {
    for seed in 0..SEEDS {
        let (mut link, first) = Link::settled(seed, 3);
        let stalled = link.hosts[first].election.take();
        link.run(seconds(8));
        let second = link.holder();
        link.hosts[first].election = stalled;
        link.run_checking(seconds(5), |link| assert_eq!(link.holder(), second, "seed {seed}"));
    }
}

#[test]
fn a_stopping_gateway_hands_over_at_once() {
    for seed in 0..SEEDS {
        let (mut link, first) = Link::settled(seed, 3);
        link.power_off(first);
        let resignation = message(Purpose::Resign, PRIORITY_MAX);
        link.packets.push((false, link.hosts[first].mac, Mac::BROADCAST, resignation));
        link.run(Duration::from_millis(400));
        assert_ne!(link.holder(), first);
    }
}

#[test]
fn an_unhealthy_holder_yields_only_to_a_healthier_node() {
    for seed in 0..SEEDS {
        let (mut link, holder) = Link::settled(seed, 3);
        (0..3).for_each(|host| link.set_priority(host, 2));
        link.run_checking(seconds(5), |link| assert_eq!(link.holder(), holder, "seed {seed}"));
        let healthy = (holder + 1) % 3;
        link.set_priority(healthy, 3);
        link.run_checking(seconds(1), |link| assert!(!link.holders().is_empty(), "seed {seed}"));
        assert_eq!(link.holder(), healthy);
    }
}

#[test]
fn a_foreign_owner_is_reported_once_and_never_displaced() {
    for seed in 0..SEEDS {
        let mut link = Link::new(seed, &[3, 3, 2, 1]);
        (link.has_foreign_owner, link.loss) = (true, 0.1);
        link.run_checking(seconds(30), |link| assert_eq!(link.holders(), [0; 0], "seed {seed}"));
        link.loss = 0.0;
        link.run(seconds(15));
        assert_eq!(link.owners(), [FOREIGN], "seed {seed}");
        link.has_foreign_owner = false;
        link.run(seconds(10));
        link.holder();
        assert_eq!(link.owners(), []);
    }
}

#[test]
fn the_holder_yields_to_a_foreign_owner_that_appears_later() {
    for seed in 0..SEEDS {
        let (mut link, _) = Link::settled(seed, 3);
        link.has_foreign_owner = true;
        link.run(seconds(12));
        link.run_checking(seconds(20), |link| assert_eq!(link.holders(), [0; 0], "seed {seed}"));
        assert_eq!(link.owners(), [FOREIGN], "seed {seed}");
    }
}
