//! Reads the entries of a tar stream, and accepts what container engines accept.
//!
//! The `tar` crate decodes single headers here. Its archive reader splits PAX records at newlines inside values, misreads PAX
//! sparse files, and rejects blank numbers and a missing padding at the end. All of these occur in published images.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;

use tar::{EntryType, Header};

const BLOCK: u64 = 512;
/// Of a long name, of an entry's PAX records, and of a sparse map.
const METADATA_BYTES_MAX: u64 = 1 << 20;

const MODE: Range<usize> = 100..108;
const UID: Range<usize> = 108..116;
const GID: Range<usize> = 116..124;
const SIZE: Range<usize> = 124..136;
const MTIME: Range<usize> = 136..148;
const CHECKSUM: Range<usize> = 148..156;
/// In a GNU sparse header: the first pairs of offset and length, followed by a flag for more, and the file's size.
const SPARSE_MAP: Range<usize> = 386..482;
const SPARSE_SIZE: Range<usize> = 483..495;

type Record = (Vec<u8>, Vec<u8>);

/// The metadata of an entry, with all extension headers applied.
#[derive(Debug)]
pub struct Entry {
    pub kind: EntryType,
    pub path: Vec<u8>,
    pub link: Vec<u8>,
    pub mode: u32,
    pub uid: i64,
    pub gid: i64,
    /// In whole seconds.
    pub mtime: i64,
    /// Names and values.
    pub xattrs: Vec<Record>,
}

/// `Read` yields the content of the current entry.
pub struct Reader<R> {
    input: R,
    /// Bytes of the current entry that are still in the input, and the padding after them.
    unread: u64,
    padding: u64,
    /// The parts of the content that are stored and still ahead. The rest, up to `size`, is zeros.
    extents: VecDeque<Range<u64>>,
    position: u64,
    size: u64,
}

impl<R: Read> Reader<R> {
    pub fn new(input: R) -> Self {
        Reader { input, unread: 0, padding: 0, extents: VecDeque::new(), position: 0, size: 0 }
    }

    pub fn into_inner(self) -> R {
        self.input
    }

    pub fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let (mut records, mut long_path, mut long_link) = (Vec::new(), None, None);
        while let Some(header) = self.next_header()? {
            match header.entry_type() {
                EntryType::XHeader => records = pax_records(&self.metadata(&header)?)?,
                EntryType::XGlobalHeader => drop(self.metadata(&header)?),
                EntryType::GNULongName => long_path = Some(until_nul(&self.metadata(&header)?).to_vec()),
                EntryType::GNULongLink => long_link = Some(until_nul(&self.metadata(&header)?).to_vec()),
                _ => return self.entry(&header, &records, long_path, long_link).map(Some),
            }
        }
        if records.is_empty() && long_path.is_none() && long_link.is_none() { Ok(None) } else { Err(truncated()) }
    }

    /// Skips what is left of the current entry. `None` at the end of the archive, which need not be padded or marked.
    fn next_header(&mut self) -> io::Result<Option<Header>> {
        if io::copy(&mut self.input.by_ref().take(self.unread), &mut io::sink())? < self.unread {
            return Err(truncated());
        }
        io::copy(&mut self.input.by_ref().take(self.padding), &mut io::sink())?;
        self.begin(0);
        let mut block = Vec::with_capacity(BLOCK as usize);
        self.input.by_ref().take(BLOCK).read_to_end(&mut block)?;
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        if block.len() < BLOCK as usize {
            return Err(truncated());
        }
        let stated = number(&block[CHECKSUM]).ok();
        let summed = || block.iter().enumerate().map(|(at, byte)| if CHECKSUM.contains(&at) { b' ' } else { *byte });
        // Some old writers summed signed bytes.
        let sums: [i64; 2] = [summed().map(i64::from).sum(), summed().map(|byte| i64::from(byte.cast_signed())).sum()];
        if !stated.is_some_and(|stated| sums.contains(&stated)) {
            return Err(invalid("invalid tar header checksum; this may not be a tar archive"));
        }
        Ok(Some(Header::from_byte_slice(&block).clone()))
    }

    /// The next `size` bytes of the input are the content.
    fn begin(&mut self, size: u64) {
        (self.unread, self.padding, self.position, self.size) = (size, size.wrapping_neg() % BLOCK, 0, size);
        self.extents.clear();
        self.extents.push_back(0..size);
    }

    fn metadata(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        let size = unsigned(number(&header.as_bytes()[SIZE])?)?;
        if size > METADATA_BYTES_MAX {
            return Err(too_long());
        }
        self.begin(size);
        let mut bytes = Vec::new();
        self.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn entry(
        &mut self,
        header: &Header,
        records: &[Record],
        long_path: Option<Vec<u8>>,
        long_link: Option<Vec<u8>>,
    ) -> io::Result<Entry> {
        let bytes = header.as_bytes();
        let text = |key| record(records, key).map(<[u8]>::to_vec);
        let field = |key, at: Range<usize>| record(records, key).map_or_else(|| number(&bytes[at]), decimal);
        let path = text("GNU.sparse.name").or(long_path).or_else(|| text("path"));
        let path = path.unwrap_or_else(|| header.path_bytes().into_owned());
        let link = long_link.or_else(|| text("linkpath"));
        let link = link.unwrap_or_else(|| header.link_name_bytes().unwrap_or_default().into_owned());
        let kind = match header.entry_type() {
            // Before directories had a type, a slash marked them.
            EntryType::Regular if path.ends_with(b"/") && field("size", SIZE)? == 0 => EntryType::Directory,
            EntryType::Continuous | EntryType::GNUSparse => EntryType::Regular,
            other => other,
        };
        // Other types have no content, whatever size they state.
        if kind == EntryType::Regular {
            self.begin(unsigned(field("size", SIZE)?)?);
            if let Some((map, size)) = self.sparse_map(header, records)? {
                self.spread(&map, size)?;
            }
        }
        let xattr = |(key, value): &Record| Some((key.strip_prefix(b"SCHILY.xattr.")?.to_vec(), value.clone()));
        Ok(Entry {
            kind,
            path,
            link,
            mode: (number(&bytes[MODE])? & 0o7777) as u32,
            uid: field("uid", UID)?,
            gid: field("gid", GID)?,
            mtime: field("mtime", MTIME)?,
            xattrs: records.iter().filter_map(xattr).collect(),
        })
    }

    /// For a sparse file: offsets and lengths in turn, and the file's size. GNU tar has four formats for them.
    fn sparse_map(&mut self, header: &Header, records: &[Record]) -> io::Result<Option<(Vec<i64>, i64)>> {
        if header.entry_type() == EntryType::GNUSparse {
            return Ok(Some((self.map_in_headers(header)?, number(&header.as_bytes()[SPARSE_SIZE])?)));
        }
        let size = record(records, "GNU.sparse.realsize").or_else(|| record(records, "GNU.sparse.size"));
        let Some(size) = size else { return Ok(None) };
        let map = if record(records, "GNU.sparse.major") == Some(b"1") {
            self.map_in_content()?
        } else if let Some(list) = record(records, "GNU.sparse.map") {
            list.split(|byte| *byte == b',').map(decimal).collect::<io::Result<_>>()?
        } else {
            let pairs = records.iter().filter(|(key, _)| key == b"GNU.sparse.offset" || key == b"GNU.sparse.numbytes");
            pairs.map(|(_, value)| decimal(value)).collect::<io::Result<_>>()?
        };
        Ok(Some((map, decimal(size)?)))
    }

    fn map_in_headers(&mut self, header: &Header) -> io::Result<Vec<i64>> {
        const PAIR: usize = 24;
        let mut pairs = header.as_bytes()[SPARSE_MAP].to_vec();
        let mut has_more = header.as_bytes()[SPARSE_MAP.end] != 0;
        while has_more {
            if pairs.len() as u64 > METADATA_BYTES_MAX {
                return Err(too_long());
            }
            let mut block = [0; BLOCK as usize];
            self.input.read_exact(&mut block)?;
            pairs.extend_from_slice(&block[..21 * PAIR]);
            has_more = block[21 * PAIR] != 0;
        }
        pairs.chunks(PAIR).filter(|pair| pair[0] != 0).flat_map(|pair| pair.chunks(PAIR / 2)).map(number).collect()
    }

    /// A line with the number of extents, then two lines for each, padded to whole blocks.
    fn map_in_content(&mut self) -> io::Result<Vec<i64>> {
        let (mut numbers, mut line) = (Vec::<i64>::new(), Vec::new());
        while self.position < METADATA_BYTES_MAX {
            let mut block = [0; BLOCK as usize];
            self.read_exact(&mut block)?;
            for byte in block {
                if byte != b'\n' {
                    line.push(byte);
                    continue;
                }
                numbers.push(decimal(&std::mem::take(&mut line))?);
                if numbers[0].checked_mul(2) == i64::try_from(numbers.len() - 1).ok() {
                    return Ok(numbers.split_off(1));
                }
            }
        }
        Err(too_long())
    }

    /// Distributes the unread content over a file of `size` bytes.
    fn spread(&mut self, map: &[i64], size: i64) -> io::Result<()> {
        let wrong = || invalid("the map of a sparse file does not match its content");
        (self.extents, self.position, self.size) = (VecDeque::new(), 0, unsigned(size)?);
        let (mut end, mut stored) = (0, 0);
        for pair in map.chunks(2) {
            let &[offset, length] = pair else { return Err(wrong()) };
            let (offset, length) = (unsigned(offset)?, unsigned(length)?);
            if offset < end || offset + length > self.size {
                return Err(wrong());
            }
            (end, stored) = (offset + length, stored + length);
            self.extents.push_back(offset..end);
        }
        if stored == self.unread { Ok(()) } else { Err(wrong()) }
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.extents.front().is_some_and(|extent| extent.end <= self.position) {
            self.extents.pop_front();
        }
        let next = self.extents.front().cloned().unwrap_or(self.size..self.size);
        let is_stored = next.contains(&self.position);
        let left = if is_stored { next.end } else { next.start } - self.position;
        let mut count = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
        if is_stored && count > 0 {
            count = self.input.read(&mut buffer[..count])?;
            if count == 0 {
                return Err(truncated());
            }
            self.unread -= count as u64;
        } else {
            buffer[..count].fill(0);
        }
        self.position += count as u64;
        Ok(count)
    }
}

/// Splits `LENGTH KEY=VALUE\n` records by their lengths. A malformed one is an error, because it could hide a path or a size.
fn pax_records(mut bytes: &[u8]) -> io::Result<Vec<Record>> {
    fn first(bytes: &[u8]) -> Option<(Record, &[u8])> {
        let space = bytes.iter().position(|byte| *byte == b' ')?;
        let (whole, rest) = bytes.split_at_checked(str::from_utf8(&bytes[..space]).ok()?.parse().ok()?)?;
        let pair = whole.get(space + 1..)?.strip_suffix(b"\n")?;
        let equals = pair.iter().position(|byte| *byte == b'=')?;
        Some(((pair[..equals].to_vec(), pair[equals + 1..].to_vec()), rest))
    }
    let mut records = Vec::new();
    while bytes.iter().any(|byte| *byte != 0) {
        let (record, rest) = first(bytes).ok_or_else(|| invalid("a PAX record is malformed"))?;
        records.push(record);
        bytes = rest;
    }
    Ok(records)
}

/// The last value of a key. An empty one leaves the header's field in force.
fn record<'a>(records: &'a [Record], key: &str) -> Option<&'a [u8]> {
    let (_, value) = records.iter().rfind(|(name, _)| name == key.as_bytes())?;
    Some(value.as_slice()).filter(|value| !value.is_empty())
}

/// A header's field: octal, blank for zero, or base 256 after a set first bit.
fn number(field: &[u8]) -> io::Result<i64> {
    let value = if field[0] & 0x80 == 0 {
        let start = field.iter().position(|byte| !matches!(byte, 0 | b' ')).unwrap_or(field.len());
        match until_nul(&field[start..]).trim_ascii() {
            b"" => Some(0),
            digits => str::from_utf8(digits).ok().and_then(|digits| i64::from_str_radix(digits, 8).ok()),
        }
    } else {
        // The second bit is the sign.
        let top = i128::from((field[0] << 1).cast_signed() >> 1);
        i64::try_from(field[1..].iter().fold(top, |value, byte| (value << 8) | i128::from(*byte))).ok()
    };
    value.ok_or_else(|| invalid(format!("invalid number in a header: {}", field.escape_ascii())))
}

/// A PAX number, without its fraction.
fn decimal(text: &[u8]) -> io::Result<i64> {
    let whole = str::from_utf8(text).ok().and_then(|text| text.split('.').next()?.parse().ok());
    whole.ok_or_else(|| invalid(format!("invalid number in a PAX record: {:.40}", text.escape_ascii().to_string())))
}

fn unsigned(size: i64) -> io::Result<u64> {
    u64::try_from(size).map_err(|_| invalid("a size is negative"))
}

fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

fn too_long() -> io::Error {
    invalid(format!("the metadata of an entry exceeds {METADATA_BYTES_MAX} bytes"))
}

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the archive ends in the middle of an entry")
}
