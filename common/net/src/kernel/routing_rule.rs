//! The policy routing rule that keeps the cluster range in the main table, ahead of the rules of VPNs.

use super::netlink::{Netlink, NetlinkError};
use bramble_core::model::Ipv4Cidr;
use rtnetlink::RuleMessageBuilder;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use std::net::Ipv4Addr;

/// Tailscale's rules start at 5210. The number also identifies the rule.
const PRIORITY: u32 = 4977;
/// The kernel's own rules, for the tables `local`, `main` and `default`.
const DEFAULT_RULES: usize = 3;
const MAIN_TABLE: u32 = 254;

impl Netlink {
    /// Makes the routes of the main table apply to `range`, except for its default route. `None` removes the rule.
    /// A host without policy routing gets no rule, because any rule slows down all its route lookups.
    ///
    /// # Errors
    /// The kernel rejects a change.
    pub async fn set_range_rule(&self, range: Option<Ipv4Cidr>) -> Result<(), NetlinkError> {
        // A kernel without policy routing cannot list rules.
        let rules = self
            .dump("rules", |handle| {
                handle.rule().dump().match_family(AddressFamily::Inet).execute()
            })
            .await;
        let is_own = |rule: &RuleMessage| {
            let marks = [RuleAttribute::Priority(PRIORITY), RuleAttribute::SuppressPrefixLen(0)];
            marks.iter().all(|mark| rule.attributes.contains(mark))
        };
        let (own, others): (Vec<_>, Vec<_>) =
            rules.unwrap_or_default().into_iter().partition(is_own);
        let mut missing = range.filter(|_| others.len() > DEFAULT_RULES);
        for rule in own {
            let is_current = |range: &mut Ipv4Cidr| {
                rule.header.dst_len == range.prefix()
                    && rule.attributes.contains(&RuleAttribute::Destination(range.address().into()))
            };
            if missing.take_if(is_current).is_none() {
                let removed = self.handle().rule().del(rule).execute().await;
                removed.map_err(NetlinkError::of("remove the routing rule", PRIORITY))?;
            }
        }
        let Some(range) = missing else { return Ok(()) };
        let rule = RuleMessageBuilder::<Ipv4Addr>::new()
            .destination_prefix(range.address(), range.prefix())
            .table_id(MAIN_TABLE)
            .action(RuleAction::ToTable)
            .priority(PRIORITY)
            .suppress_prefix_len(0);
        let add = self.handle().rule().add(rule.build());
        add.execute().await.map_err(NetlinkError::of("add the routing rule for", range))
    }
}
