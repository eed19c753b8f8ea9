//! Reads an archive while it arrives. Nothing in it may be used before `finish` has checked the checksums.

use std::io::{self, Write};

use bytes::{Buf, Bytes, BytesMut};
use flate2::write::GzDecoder;
use sha2::{Digest, Sha256};

use super::writer::BLOCK;
use super::{ArchiveError, META, Meta, SEALED_SUMS, STATE, SUMS, format_checksums};
use crate::runtime::UnixTime;

/// Maximum size in bytes of each file in an archive, except for the state itself. One of these files lists the members
/// of the cluster.
const SMALL: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq)]
pub enum ArchivePart {
    /// Content of `meta.json`.
    Meta(Box<Meta>),
    /// Next bytes of `state.bin`.
    State(Bytes),
}

/// Reads an archive: call `push` for each piece, then `finish`.
pub struct Reader {
    gzip: GzDecoder<Vec<u8>>,
    buffer: BytesMut,
    file: Option<TarEntry>,
    /// Size of the next file, if a separate header gave it, as for large files.
    long: Option<u64>,
    sums: Vec<(String, [u8; 32])>,
    listed_sums: Option<String>,
    sealed: Option<Bytes>,
    time: Option<UnixTime>,
}

struct TarEntry {
    name: String,
    left: u64,
    padding: usize,
    hash: Sha256,
    /// Content of the current file, if it is a small one.
    small: Vec<u8>,
}

impl Default for Reader {
    fn default() -> Reader {
        Reader {
            gzip: GzDecoder::new(Vec::new()),
            buffer: BytesMut::new(),
            file: None,
            long: None,
            sums: Vec::new(),
            listed_sums: None,
            sealed: None,
            time: None,
        }
    }
}

impl Reader {
    /// Adds the next bytes of an archive. Returns the parts that they complete.
    ///
    /// # Errors
    /// If the data is not a valid archive.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<ArchivePart>, ArchiveError> {
        let mut parts = Vec::new();
        // Decompress small pieces, because a few bytes can expand to a thousand times as many.
        for piece in bytes.chunks(PIECE) {
            self.decompress(piece).map_err(|error| ArchiveError::Gzip(error.to_string()))?;
            self.buffer.extend_from_slice(&std::mem::take(self.gzip.get_mut()));
            while self.read_next_part(&mut parts)? {}
        }
        Ok(parts)
    }

    /// Decompresses `piece` completely. The decoder returns its last output only on the next write, so
    /// this writes once more.
    fn decompress(&mut self, piece: &[u8]) -> io::Result<()> {
        self.gzip.write_all(piece)?;
        loop {
            let before = self.gzip.get_ref().len();
            let taken = self.gzip.write(&[])?;
            if taken == 0 && self.gzip.get_ref().len() == before {
                return Ok(());
            }
        }
    }

    /// Ends the archive. Returns the checksums, as text and in sealed form.
    ///
    /// # Errors
    /// If a file is missing or a checksum is wrong.
    pub fn finish(mut self) -> Result<(String, Bytes), ArchiveError> {
        // gzip reports cut and changed data with the same error. The checksums inside tell them apart.
        let ended = self.gzip.try_finish();
        let (Some(given), Some(sealed)) = (self.listed_sums, self.sealed) else { return Err(ArchiveError::Cut) };
        for name in [META, STATE] {
            let sum = self.sums.iter().find(|(known, _)| known == name).ok_or(ArchiveError::Cut)?;
            let line = format_checksums(std::slice::from_ref(sum));
            if !given.lines().any(|known| known == line.trim_end()) {
                return Err(ArchiveError::Checksum(name.into()));
            }
        }
        ended.map(|()| (given, sealed)).map_err(|_| ArchiveError::Cut)
    }

    /// Processes the next part. Returns whether there was enough data for it.
    fn read_next_part(&mut self, parts: &mut Vec<ArchivePart>) -> Result<bool, ArchiveError> {
        let Some(mut file) = self.file.take() else { return self.begin_file() };
        if file.left > 0 {
            let length = self.buffer.len().min(usize::try_from(file.left).unwrap_or(usize::MAX));
            if length == 0 {
                self.file = Some(file);
                return Ok(false);
            }
            let bytes = self.buffer.split_to(length).freeze();
            file.left -= length as u64;
            file.hash.update(&bytes);
            match file.name == STATE {
                true => parts.push(ArchivePart::State(bytes)),
                false => file.small.extend_from_slice(&bytes),
            }
            self.file = Some(file);
            return Ok(true);
        }
        if self.buffer.len() < file.padding {
            self.file = Some(file);
            return Ok(false);
        }
        self.buffer.advance(file.padding);
        parts.extend(self.end_file(file)?);
        Ok(true)
    }

    fn begin_file(&mut self) -> Result<bool, ArchiveError> {
        if self.buffer.len() < BLOCK {
            return Ok(false);
        }
        let block = self.buffer.split_to(BLOCK);
        if block.iter().all(|byte| *byte == 0) {
            return Ok(true);
        }
        let layout = |what: &str| ArchiveError::Layout(what.to_string());
        let head = tar::Header::from_byte_slice(&block);
        let sum: u32 = block
            .iter()
            .enumerate()
            .map(|(at, byte)| if (148..156).contains(&at) { 32 } else { u32::from(*byte) })
            .sum();
        if head.cksum().ok() != Some(sum) {
            return Err(layout("it is not a tar file, or is damaged"));
        }
        let is_extension = head.entry_type().is_pax_local_extensions();
        if !is_extension && !head.entry_type().is_file() {
            return Err(layout("it contains an entry that is not a file"));
        }
        let size = head.entry_size().map_err(|error| layout(&error.to_string()))?;
        let name =
            if is_extension { EXTENSION.into() } else { String::from_utf8_lossy(&head.path_bytes()).into_owned() };
        let size = if is_extension { size } else { self.long.take().unwrap_or(size) };
        if ![META, STATE, SUMS, SEALED_SUMS, EXTENSION].contains(&name.as_str()) {
            return Err(layout(&format!("it contains an unexpected file {name:?}")));
        }
        if name != STATE && size > SMALL {
            return Err(layout(&format!("{name} has {size} bytes")));
        }
        if !is_extension && self.sums.iter().any(|(known, _)| *known == name) {
            return Err(layout(&format!("it contains {name} twice")));
        }
        if name == META {
            let nanos = head.mtime().ok().and_then(|seconds| i64::try_from(seconds).ok()?.checked_mul(1_000_000_000));
            self.time = nanos.filter(|nanos| *nanos > 0).map(UnixTime);
        }
        let padding = (BLOCK - (size % BLOCK as u64) as usize) % BLOCK;
        self.file = Some(TarEntry { name, left: size, padding, hash: Sha256::new(), small: Vec::new() });
        Ok(true)
    }

    fn end_file(&mut self, file: TarEntry) -> Result<Option<ArchivePart>, ArchiveError> {
        let layout = |error: String| ArchiveError::Layout(format!("{}: {error}", file.name));
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).map_err(|error| layout(error.to_string()));
        if file.name == EXTENSION {
            let fields = tar::PaxExtensions::new(&file.small).flatten();
            let size =
                fields.filter(|field| field.key() == Ok("size")).find_map(|field| field.value().ok()?.parse().ok());
            self.long = size;
            return Ok(None);
        }
        self.sums.push((file.name.clone(), file.hash.finalize().into()));
        match file.name.as_str() {
            META => {
                let meta = serde_json::from_slice(&file.small).map_err(|error| layout(error.to_string()))?;
                return Ok(Some(ArchivePart::Meta(Box::new(meta))));
            }
            SUMS => self.listed_sums = Some(text(file.small)?),
            SEALED_SUMS => self.sealed = Some(file.small.into()),
            _ => {}
        }
        Ok(None)
    }

    /// Returns the time of the archive's data, once the reader has returned [`ArchivePart::Meta`]. It is the modification
    /// time of `meta.json`, which all releases and Vault set.
    pub fn data_time(&self) -> Option<UnixTime> {
        self.time
    }
}

/// Marks an extension header, which precedes a file that is too large for a plain header.
const EXTENSION: &str = "(extension)";

/// Compressed bytes to decompress at once.
const PIECE: usize = 16 << 10;
