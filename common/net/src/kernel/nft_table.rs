//! An nftables table that this process maintains, and that other software may replace or change.

use super::nft::{NftError, generation, nft, remove_table};
use super::nft_content::fingerprint;
use super::nft_elements::TableChange;

/// Remembers the content that this process has written, so that any other content is noticed.
#[derive(Debug)]
pub struct OwnedTable {
    /// The family and the name, such as `ip example`.
    name: String,
    written: Option<Written>,
    /// Whether the next write only confirms a contended one. It is trusted, so that two owners of tables do
    /// not keep making each other write.
    is_confirming: bool,
}

#[derive(Debug)]
struct Written {
    /// The generation of the ruleset in which the table last had this fingerprint.
    generation: Option<u32>,
    fingerprint: Option<u64>,
    /// Whether another transaction was committed during a write, so that the fingerprint may include it.
    is_contended: bool,
}

impl OwnedTable {
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), written: None, is_confirming: false }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the table is known to be as this process last wrote it. Unless some table has changed
    /// since the previous call, this costs one netlink request.
    pub fn is_intact(&mut self) -> bool {
        if self.written.take_if(|written| written.is_contended).is_some() {
            self.is_confirming = true;
        }
        self.is_unchanged()
    }

    fn is_unchanged(&mut self) -> bool {
        let Some(written) = &mut self.written else { return false };
        let current = generation().ok();
        if current == written.generation {
            return true;
        }
        match fingerprint(&self.name) {
            Ok(found) if Some(found) == written.fingerprint => written.generation = current,
            Ok(_) => {
                tracing::info!(table = self.name, "another program has changed an nftables table");
                self.written = None;
            }
            // A concurrent change interrupts the listing. The next call tries again.
            Err(_) => {}
        }
        self.written.is_some()
    }

    /// Applies `update` if the table is intact, and otherwise the script `replacement`, which must not
    /// depend on the table's content.
    ///
    /// # Errors
    /// nft is missing, or rejects the replacement.
    pub async fn write(
        &mut self,
        update: Option<TableChange>,
        replacement: impl FnOnce() -> String,
    ) -> Result<(), NftError> {
        let before = generation().ok();
        let update = update.filter(|_| self.is_unchanged());
        // The caller may be cancelled while nft runs.
        let was_contended = self.written.take().is_some_and(|written| written.is_contended);
        let is_updated = match update {
            Some(change) if change.suits_netlink() => {
                let sent = change.send(&self.name).await;
                let warn = |error: &std::io::Error| tracing::warn!(table = self.name, %error, "failed to update an nftables table, replacing it");
                sent.inspect_err(warn).is_ok()
            }
            Some(change) => nft(&change.script(&self.name)).await.is_ok(),
            None => false,
        };
        if !is_updated {
            nft(&replacement()).await?;
        }
        let fingerprint = fingerprint(&self.name).ok();
        let generation = generation().ok();
        let overlapped =
            before.zip(generation).is_some_and(|(before, now)| now.wrapping_sub(before) > 1);
        let is_trusted = std::mem::take(&mut self.is_confirming);
        let is_contended = (overlapped && !is_trusted) || (was_contended && is_updated);
        self.written = Some(Written { generation, fingerprint, is_contended });
        Ok(())
    }

    pub async fn remove(&mut self) {
        self.written = None;
        remove_table(&self.name).await;
    }
}
