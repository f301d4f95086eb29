//! An nftables table that this process maintains, and that other software may replace or change.

use super::nft::{NftError, generation, nft, remove_table};
use super::nft_content::fingerprint;

/// Remembers the content that this process has written, so that any other content is noticed.
#[derive(Debug)]
pub struct OwnedTable {
    /// The family and the name, such as `ip example`.
    name: String,
    written: Option<Written>,
}

#[derive(Debug)]
struct Written {
    /// The generation of the ruleset in which the table last had this fingerprint.
    generation: Option<u32>,
    fingerprint: Option<u64>,
}

impl OwnedTable {
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), written: None }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the table is as this process last wrote it. Unless some table has changed since the
    /// previous call, this costs one netlink request.
    pub fn is_intact(&mut self) -> bool {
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

    /// Runs the script `update` if the table is intact, and otherwise `replacement`, which must not depend on
    /// the table's content.
    ///
    /// # Errors
    /// nft is missing, or rejects the replacement.
    pub async fn write(
        &mut self,
        update: Option<String>,
        replacement: impl FnOnce() -> String,
    ) -> Result<(), NftError> {
        let update = update.filter(|_| self.is_intact());
        // The caller may be cancelled while nft runs.
        self.written = None;
        let is_updated = match update {
            Some(script) => nft(&script).await.is_ok(),
            None => false,
        };
        if !is_updated {
            nft(&replacement()).await?;
        }
        let generation = generation().ok();
        self.written = Some(Written { generation, fingerprint: fingerprint(&self.name).ok() });
        Ok(())
    }

    pub async fn remove(&mut self) {
        self.written = None;
        remove_table(&self.name).await;
    }
}
