//! The bytes of one file: the written ones, and those that a power cut can restore.

use std::collections::BTreeMap;
use std::io;

/// Size in bytes of the unit that a power cut keeps or loses as a whole.
pub(super) const SECTOR: u64 = 512;

type Sector = Box<[u8; SECTOR as usize]>;

/// A sparse file. A sector that is not in the map contains only zeros, and so does every byte after the length.
#[derive(Clone, Default)]
pub(super) struct FileContent {
    len: u64,
    sectors: BTreeMap<u64, Sector>,
    synced_len: u64,
    /// The durable bytes of each sector that was written since the last sync.
    synced: BTreeMap<u64, Option<Sector>>,
}

impl FileContent {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn read(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        if offset.checked_add(len as u64).is_none_or(|end| end > self.len) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut bytes = vec![0; len];
        for (number, within, range) in split_by_sector(offset, len) {
            if let Some(sector) = self.sectors.get(&number) {
                let piece = &sector[within..within + range.len()];
                bytes[range].copy_from_slice(piece);
            }
        }
        Ok(bytes)
    }

    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let end = offset.checked_add(bytes.len() as u64).ok_or(io::ErrorKind::FileTooLarge)?;
        for (number, within, range) in split_by_sector(offset, bytes.len()) {
            let piece = &bytes[range];
            if !self.sectors.contains_key(&number) && piece.iter().all(|byte| *byte == 0) {
                continue;
            }
            self.save_synced_sector(number);
            let sector = self.sectors.entry(number).or_insert_with(zero_sector);
            sector[within..within + piece.len()].copy_from_slice(piece);
        }
        self.len = self.len.max(end);
        Ok(())
    }

    pub(super) fn set_len(&mut self, len: u64) {
        self.len = len;
        let first = len / SECTOR;
        for number in self.sectors.range(first..).map(|(number, _)| *number).collect::<Vec<_>>() {
            self.save_synced_sector(number);
        }
        self.clear_past_len();
    }

    pub(super) fn sync(&mut self) {
        self.synced.clear();
        self.synced_len = self.len;
    }

    /// Keeps or loses each sector and the length that were not synced, depending on `draw`.
    pub(super) fn power_cut(&mut self, draw: &mut dyn FnMut(u64) -> u64) {
        for (number, durable) in std::mem::take(&mut self.synced) {
            if draw(2) == 0 {
                match durable {
                    Some(sector) => drop(self.sectors.insert(number, sector)),
                    None => drop(self.sectors.remove(&number)),
                }
            }
        }
        if self.len != self.synced_len && draw(2) == 0 {
            self.len = self.synced_len;
        }
        self.clear_past_len();
        self.sync();
    }

    /// Flips the bits of `mask` in one byte. Returns false if the byte does not exist.
    pub(super) fn flip_bits(&mut self, offset: u64, mask: u8) -> bool {
        if offset >= self.len {
            return false;
        }
        let (number, within) = (offset / SECTOR, (offset % SECTOR) as usize);
        self.sectors.entry(number).or_insert_with(zero_sector)[within] ^= mask;
        if let Some(durable) = self.synced.get_mut(&number) {
            durable.get_or_insert_with(zero_sector)[within] ^= mask;
        }
        true
    }

    /// Stores the durable bytes of a sector that is about to change.
    fn save_synced_sector(&mut self, number: u64) {
        self.synced.entry(number).or_insert_with(|| self.sectors.get(&number).cloned());
    }

    fn clear_past_len(&mut self) {
        self.sectors.split_off(&self.len.div_ceil(SECTOR));
        let within = (self.len % SECTOR) as usize;
        if within > 0
            && let Some(sector) = self.sectors.get_mut(&(self.len / SECTOR))
        {
            sector[within..].fill(0);
        }
    }
}

/// Splits a range of a file at sector boundaries: sector number, offset in it, range of the caller's bytes.
fn split_by_sector(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        (done < len).then(|| {
            let at = offset + done as u64;
            let within = (at % SECTOR) as usize;
            let start = done;
            done += (SECTOR as usize - within).min(len - done);
            (at / SECTOR, within, start..done)
        })
    })
}

fn zero_sector() -> Sector {
    Box::new([0; SECTOR as usize])
}
