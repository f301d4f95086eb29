//! Packet buffers that occupy physical memory only while there is traffic.

use tun_rs::{ExpandBuffer, VIRTIO_NET_HDR_LEN};

pub(super) const PACKET_MAX: usize = 65_535;
/// Size of a buffer for one packet with any header. It is not a power of two, so that consecutive
/// buffers do not compete for the same cache sets.
pub(super) const SLOT_SIZE: usize = 65_536 + 1_536;
/// A multiple of every page size that Linux uses on the supported CPUs.
const PAGE_ALIGNMENT: usize = 65_536;

/// A large allocation whose pages the kernel maps on first use.
pub(super) struct LazyBuffer(Vec<u8>);

impl LazyBuffer {
    pub fn new(length: usize) -> LazyBuffer {
        let mut buffer = LazyBuffer(vec![0; length + 2 * PAGE_ALIGNMENT]);
        // With transparent huge pages, the first packet would map 2 MB.
        buffer.advise(libc::MADV_NOHUGEPAGE);
        buffer.release();
        buffer
    }

    /// Returns at least the requested number of bytes, in whole pages.
    pub fn bytes(&mut self) -> &mut [u8] {
        let start = self.0.as_ptr().addr().wrapping_neg() % PAGE_ALIGNMENT;
        let length = (self.0.len() - start) / PAGE_ALIGNMENT * PAGE_ALIGNMENT;
        &mut self.0[start..start + length]
    }

    /// Returns the pages to the kernel, which discards their contents.
    pub fn release(&mut self) {
        self.advise(libc::MADV_DONTNEED);
    }

    #[allow(unsafe_code)]
    fn advise(&mut self, advice: libc::c_int) {
        let bytes = self.bytes();
        // SAFETY: The range is exclusively borrowed and consists of whole pages. The advice that
        // this type gives can at most replace the bytes with zeros.
        unsafe { libc::madvise(bytes.as_mut_ptr().cast(), bytes.len(), advice) };
    }
}

/// A decrypted packet after space for a virtio header. tun-rs appends the following segments of the
/// same flow to it.
pub(super) struct Slot<'a> {
    pub bytes: &'a mut [u8],
    pub length: usize,
}

impl AsRef<[u8]> for Slot<'_> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl AsMut<[u8]> for Slot<'_> {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[..self.length]
    }
}

impl ExpandBuffer for Slot<'_> {
    /// tun-rs reserves twice the header's length, and must not exceed the size of an IP packet.
    fn buf_capacity(&self) -> usize {
        self.bytes.len().min(PACKET_MAX + 2 * VIRTIO_NET_HDR_LEN)
    }

    fn buf_resize(&mut self, length: usize, value: u8) {
        if let Some(added) = self.bytes.get_mut(self.length..length) {
            added.fill(value);
        }
        self.length = length.min(self.bytes.len());
    }

    fn buf_extend_from_slice(&mut self, more: &[u8]) {
        if let Some(added) = self.bytes.get_mut(self.length..self.length + more.len()) {
            added.copy_from_slice(more);
            self.length += more.len();
        }
    }
}
