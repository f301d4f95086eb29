//! Minimal FAT32 support: writes a complete file system in one pass ([`Volume`]), and reads and
//! replaces single files in an existing one ([`Editor`]).
//!
//! The `fatfs` crate is not used because it does not align clusters, which is slow on SD cards, and
//! loops forever on a directory with a cyclic cluster chain.
//!
//! Output is reproducible: all dates are the FAT epoch, and clusters are allocated in order.
//! Corrupt file systems are not repaired.

mod edit;
mod entry;
mod write;

pub use edit::Editor;
pub use write::{Content, Volume, VolumeSize};

use thiserror::Error;

const SECTOR: usize = 512;
/// The FSInfo sector and its backup.
const FSINFO_SECTORS: [u64; 2] = [1, 7];
/// End-of-chain marker. Every value from `END_OF_CHAIN_MIN` upwards also ends a chain.
const END: u32 = 0x0fff_ffff;
const END_OF_CHAIN_MIN: u32 = 0x0fff_fff8;
/// Mask for the cluster number in a FAT entry.
const CLUSTER_BITS: u32 = 0x0fff_ffff;
/// The first data cluster, which holds the root directory.
const FIRST_CLUSTER: u32 = 2;
/// Drivers treat a file system with fewer clusters as FAT16.
const CLUSTERS_MIN: u64 = 65_525;

#[derive(Debug, Error)]
pub enum FatError {
    #[error("no FAT32 file system found")]
    NotFat,
    #[error("corrupt file system: {0}")]
    Corrupt(&'static str),
    #[error("{0} bytes is too small for FAT32 (minimum 33 MiB)")]
    TooSmall(u64),
    #[error("file system is full: {0} more bytes needed")]
    Full(u64),
    #[error("invalid FAT file name {0:?}")]
    Name(String),
    #[error("{0} not found")]
    NotFound(String),
    #[error("{path} has {found} bytes, expected {announced}")]
    Changed { path: String, announced: u64, found: u64 },
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// The on-disk layout of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Geometry {
    /// Size of the file system, in sectors.
    sectors: u32,
    /// Number of reserved sectors before the first FAT.
    reserved: u32,
    /// Size of one FAT, in sectors.
    table: u32,
    tables: u32,
    /// Size of a cluster, in sectors.
    cluster: u32,
}

impl Geometry {
    /// Computes the geometry of a new file system. Clusters are as large as FAT32 allows, up to 4
    /// KiB, and aligned to their size.
    fn new(bytes: u64) -> Result<Geometry, FatError> {
        const CLUSTER_SECTORS: [u32; 4] = [8, 4, 2, 1];
        const ALIGN: u32 = 8;
        const RESERVED_MIN: u32 = 32;
        let sectors =
            u32::try_from(bytes / SECTOR as u64).map_err(|_| FatError::TooSmall(bytes))?;
        for cluster in CLUSTER_SECTORS {
            // The FAT is sized as if its own sectors were data, so it may be slightly larger than
            // needed.
            let entries = u64::from(sectors / cluster) + u64::from(FIRST_CLUSTER);
            let table = (entries * 4).div_ceil(SECTOR as u64) as u32;
            let meta = (RESERVED_MIN + 2 * table).next_multiple_of(ALIGN);
            let geometry =
                Geometry { sectors, reserved: meta - 2 * table, table, tables: 2, cluster };
            if sectors > meta && u64::from(geometry.clusters()) >= CLUSTERS_MIN {
                return Ok(geometry);
            }
        }
        Err(FatError::TooSmall(bytes))
    }

    /// Parses the geometry from the boot sector.
    fn parse(sector: &[u8; SECTOR]) -> Result<Geometry, FatError> {
        let read_u16 = |at: usize| u32::from(u16::from_le_bytes([sector[at], sector[at + 1]]));
        let read_u32 = |at: usize| read_u16(at) | read_u16(at + 2) << 16;
        let fat32 =
            sector[510..] == [0x55, 0xaa] && read_u16(11) as usize == SECTOR && read_u16(22) == 0;
        let geometry = Geometry {
            sectors: read_u32(32),
            reserved: read_u16(14),
            table: read_u32(36),
            tables: u32::from(sector[16]),
            cluster: u32::from(sector[13]),
        };
        let is_valid = geometry.cluster.is_power_of_two()
            && geometry.reserved > 0
            && geometry.tables > 0
            && u64::from(geometry.data()) < u64::from(geometry.sectors)
            && u64::from(geometry.table) * SECTOR as u64 / 4 >= u64::from(geometry.clusters());
        if fat32 && is_valid && read_u32(44) == FIRST_CLUSTER {
            Ok(geometry)
        } else {
            Err(FatError::NotFat)
        }
    }

    /// Returns the first sector of the data region.
    fn data(&self) -> u32 {
        self.tables.saturating_mul(self.table).saturating_add(self.reserved)
    }

    fn clusters(&self) -> u32 {
        self.sectors.saturating_sub(self.data()) / self.cluster
    }

    fn cluster_bytes(&self) -> u64 {
        u64::from(self.cluster) * SECTOR as u64
    }

    /// Returns the byte offset of a cluster.
    fn position(&self, cluster: u32) -> u64 {
        u64::from(self.data()) * SECTOR as u64
            + u64::from(cluster - FIRST_CLUSTER) * self.cluster_bytes()
    }

    /// Returns the byte offset of a FAT copy.
    fn table_position(&self, number: u32) -> u64 {
        (u64::from(self.reserved) + u64::from(number) * u64::from(self.table)) * SECTOR as u64
    }

    /// Creates the boot sector.
    fn boot_sector(&self, label: &[u8; 11], serial: u32) -> [u8; SECTOR] {
        let mut sector = [0; SECTOR];
        let mut put = |at: usize, bytes: &[u8]| sector[at..at + bytes.len()].copy_from_slice(bytes);
        put(0, &[0xeb, 0x58, 0x90]);
        put(3, b"BRAMBLE ");
        put(11, &(SECTOR as u16).to_le_bytes());
        put(13, &[self.cluster as u8]);
        put(14, &(self.reserved as u16).to_le_bytes());
        put(16, &[self.tables as u8]);
        put(21, &[0xf8]);
        // Sectors per track and head count are obsolete, but some firmware divides by them.
        put(24, &[63, 0, 255, 0]);
        put(32, &self.sectors.to_le_bytes());
        put(36, &self.table.to_le_bytes());
        put(44, &FIRST_CLUSTER.to_le_bytes());
        put(48, &1u16.to_le_bytes());
        put(50, &6u16.to_le_bytes());
        put(64, &[0x80, 0, 0x29]);
        put(67, &serial.to_le_bytes());
        put(71, label);
        put(82, b"FAT32   ");
        put(510, &[0x55, 0xaa]);
        sector
    }
}

/// Returns the FSInfo sector: the free cluster count and the next free cluster.
fn fsinfo_sector(free: u32, next: u32) -> [u8; SECTOR] {
    let mut sector = [0; SECTOR];
    sector[..4].copy_from_slice(b"RRaA");
    sector[484..488].copy_from_slice(b"rrAa");
    sector[488..492].copy_from_slice(&free.to_le_bytes());
    sector[492..496].copy_from_slice(&next.to_le_bytes());
    sector[510..].copy_from_slice(&[0x55, 0xaa]);
    sector
}

#[cfg(test)]
mod tests;
