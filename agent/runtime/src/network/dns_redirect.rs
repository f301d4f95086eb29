//! The nftables table that redirects the DNS queries of bridge containers to the gateway while a
//! task has port 53.

use bramble_net::{NftError, OwnedTable};
use bramble_protocol::gateway::{DNS_PORT, REDIRECTED_DNS_PORT};
use std::net::Ipv4Addr;

/// Writes the table for a bridge that has this address.
///
/// # Errors
/// nft is missing, or the kernel rejects the table.
pub async fn redirect_dns(
    table: &mut OwnedTable,
    bridge: &str,
    address: Ipv4Addr,
) -> Result<(), NftError> {
    let script = script(table.name(), bridge, address);
    table.write(None, || script).await
}

/// The chain precedes those for published ports, because the first translation wins.
fn script(table: &str, bridge: &str, address: Ipv4Addr) -> String {
    let rule = |protocol| {
        format!(
            "iifname \"{bridge}\" ip daddr {address} {protocol} dport {DNS_PORT} \
             dnat to {address}:{REDIRECTED_DNS_PORT}"
        )
    };
    let (tcp, udp) = (rule("tcp"), rule("udp"));
    format!(
        "\
table {table} {{}}
delete table {table}
table {table} {{
  chain dns {{
    type nat hook prerouting priority -101; policy accept;
    {tcp}
    {udp}
  }}
}}
"
    )
}
