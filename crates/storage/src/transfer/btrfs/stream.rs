//! Splits version 1 of the send stream into commands, in bounded memory and time.
//!
//! A command is a length, a kind, a checksum, and attributes. Each attribute is a type, a length
//! and a value. All numbers are little-endian.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, BufReader};
use tokio::time::Instant;

use super::numbers::END_OF_STREAM;
use crate::transfer::Error;
use crate::transfer::process::within;

/// How long each end waits for the next [`STEP_BYTES`].
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(600);
pub(super) const STEP_BYTES: usize = 64 << 10;
/// The lowest rate limit, in bytes per second. A step then takes about a minute.
pub(super) const MIN_RATE: u64 = 1024;

pub(super) const MAGIC: &[u8; 17] = b"btrfs-stream\0\x01\0\0\0";
const HEADER_BYTES: usize = 10;
/// The kernel sends no more. `btrfs receive` would allocate up to 4 GiB.
const MAX_COMMAND_BYTES: usize = 64 << 10;
const READ: &str = "read the snapshot stream";

/// The values of a command, by type.
pub(super) type Attributes<'a> = BTreeMap<u16, &'a [u8]>;

pub(super) struct Command {
    pub(super) kind: u16,
    /// The whole command, with its header.
    pub(super) bytes: Vec<u8>,
}

impl Command {
    /// Verifies the checksum, so that [`encode`] cannot hide damage.
    pub(super) fn attributes(&self) -> Result<Attributes<'_>, Error> {
        let mut rest = &self.bytes[HEADER_BYTES..];
        if frame(self.kind, rest)? != self.bytes {
            return Err(malformed());
        }
        let mut attributes = Attributes::new();
        while !rest.is_empty() {
            let header = rest.split_off(..4).ok_or_else(malformed)?;
            let length = usize::from(u16::from_le_bytes([header[2], header[3]]));
            let value = rest.split_off(..length).ok_or_else(malformed)?;
            attributes.insert(u16::from_le_bytes([header[0], header[1]]), value);
        }
        Ok(attributes)
    }
}

pub(super) fn encode(kind: u16, attributes: &Attributes) -> Result<Vec<u8>, Error> {
    let mut body = Vec::new();
    for (attribute, value) in attributes {
        body.extend(attribute.to_le_bytes());
        body.extend(u16::try_from(value.len()).map_err(|_| malformed())?.to_le_bytes());
        body.extend_from_slice(value);
    }
    frame(kind, &body)
}

fn frame(kind: u16, body: &[u8]) -> Result<Vec<u8>, Error> {
    let length = u32::try_from(body.len()).map_err(|_| malformed())?;
    let mut bytes = [&length.to_le_bytes()[..], &kind.to_le_bytes(), &[0; 4], body].concat();
    let checksum = checksum(&bytes);
    bytes[6..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    Ok(bytes)
}

/// CRC-32C without its two inversions. The content of files never passes through this function.
fn checksum(bytes: &[u8]) -> u32 {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let shift = |sum: u32, _| (sum >> 1) ^ ((sum & 1) * POLYNOMIAL);
    bytes.iter().fold(0, |sum, &byte| (0..8).fold(sum ^ u32::from(byte), shift))
}

pub(super) struct Reader<R> {
    input: BufReader<R>,
    max_bytes: u64,
    bytes: u64,
    /// The wait for the peer in this step. Time spent on the local disk does not count.
    waited: Duration,
    has_ended: bool,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(super) fn new(input: R, max_bytes: u64) -> Self {
        let input = BufReader::new(input);
        Self { input, max_bytes, bytes: 0, waited: Duration::ZERO, has_ended: false }
    }

    pub(super) async fn first(&mut self) -> Result<Command, Error> {
        let mut magic = [0; MAGIC.len()];
        self.fill(&mut magic).await?;
        if magic != *MAGIC {
            return Err(refused("it is not a btrfs stream of version 1"));
        }
        self.command().await
    }

    /// Returns [`END_OF_STREAM`] only if the input ends there, and `None` after that.
    pub(super) async fn next(&mut self) -> Result<Option<Command>, Error> {
        if self.has_ended {
            return Ok(None);
        }
        let command = self.command().await?;
        self.has_ended = command.kind == END_OF_STREAM;
        if self.has_ended && self.read(&mut [0]).await? > 0 {
            return Err(refused("it continues after its end"));
        }
        Ok(Some(command))
    }

    async fn command(&mut self) -> Result<Command, Error> {
        let mut header = [0; HEADER_BYTES];
        self.fill(&mut header).await?;
        let length = u32::from_le_bytes([header[0], header[1], header[2], header[3]]) as usize;
        if length > MAX_COMMAND_BYTES {
            return Err(malformed());
        }
        let mut bytes = vec![0; HEADER_BYTES + length];
        bytes[..HEADER_BYTES].copy_from_slice(&header);
        self.fill(&mut bytes[HEADER_BYTES..]).await?;
        Ok(Command { kind: u16::from_le_bytes([header[4], header[5]]), bytes })
    }

    async fn fill(&mut self, mut buffer: &mut [u8]) -> Result<(), Error> {
        while !buffer.is_empty() {
            match self.read(buffer).await? {
                0 => return Err(Error::io(READ)(io::ErrorKind::UnexpectedEof.into())),
                length => buffer = &mut buffer[length..],
            }
        }
        Ok(())
    }

    async fn read(&mut self, buffer: &mut [u8]) -> Result<usize, Error> {
        let start = Instant::now();
        let read = async { self.input.read(buffer).await.map_err(Error::io(READ)) };
        let length = within(STALL_TIMEOUT.saturating_sub(self.waited), READ, read).await?;
        self.waited += start.elapsed();
        let step = self.bytes / STEP_BYTES as u64;
        self.bytes += length as u64;
        if self.bytes / STEP_BYTES as u64 > step {
            self.waited = Duration::ZERO;
        }
        if self.bytes > self.max_bytes {
            return Err(refused(format!("it is longer than {} bytes", self.max_bytes)));
        }
        Ok(length)
    }
}

pub(super) fn refused(reason: impl Into<String>) -> Error {
    Error::invalid("snapshot stream", reason, "check the sending node")
}

pub(super) fn malformed() -> Error {
    refused("a command is malformed")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
    use tokio::time::sleep;

    use super::*;
    use crate::transfer::Progress;
    use crate::transfer::btrfs::Sender;

    /// A stream of about 2 MiB.
    fn stream() -> Vec<u8> {
        let command = frame(15, &[0; 48 << 10]).unwrap();
        [MAGIC.to_vec(), command.repeat(43), frame(END_OF_STREAM, &[]).unwrap()].concat()
    }

    async fn send(stream: &[u8], to: DuplexStream, rate: Option<u64>) -> Result<u64, Error> {
        let mut sender = Sender::new(to, rate, Progress::default());
        sender.relay(stream).await?;
        sender.end().await
    }

    async fn read_all(input: DuplexStream) -> Result<(), Error> {
        let mut reader = Reader::new(input, u64::MAX);
        reader.first().await?;
        while reader.next().await?.is_some() {}
        Ok(())
    }

    #[tokio::test]
    async fn only_an_existing_file_with_a_new_owner_costs_a_walk() {
        use crate::transfer::btrfs::numbers::{CHMOD, CHOWN, MKFILE, SNAPSHOT, SYMLINK};
        for (kinds, walks) in [
            ([MKFILE, CHOWN, CHMOD], false),
            ([CHMOD, SYMLINK, CHOWN], false),
            ([SYMLINK, CHOWN, CHOWN], true),
        ] {
            let kinds = [SNAPSHOT].into_iter().chain(kinds).chain([END_OF_STREAM]);
            let mut stream = MAGIC.to_vec();
            stream.extend(kinds.flat_map(|kind| frame(kind, &[]).unwrap()));
            let mut sender = Sender::new(tokio::io::sink(), None, Progress::default());

            assert_eq!(sender.relay(&stream[..]).await.unwrap(), walks);
        }
    }

    fn is_timeout(error: &Error) -> bool {
        matches!(error, Error::Io { cause, .. } if cause.kind() == io::ErrorKind::TimedOut)
    }

    #[tokio::test(start_paused = true)]
    async fn silent_or_trickling_sender_times_out() {
        for pause in [STALL_TIMEOUT * 2, Duration::from_secs(7)] {
            let (mut near, far) = duplex(STEP_BYTES);
            let start = Instant::now();
            let trickle = async {
                near.write_all(MAGIC).await.unwrap();
                for _ in 0..1000 {
                    near.write_all(&frame(15, &[]).unwrap()).await.unwrap();
                    sleep(pause).await;
                }
                Ok(())
            };

            let error = tokio::try_join!(trickle, read_all(far)).unwrap_err();

            assert!(is_timeout(&error), "{error}");
            assert_eq!(start.elapsed().as_secs(), STALL_TIMEOUT.as_secs());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sender_with_the_lowest_rate_limit_does_not_time_out() {
        let (near, far) = duplex(STEP_BYTES);
        let stream = stream();
        let start = Instant::now();

        tokio::try_join!(send(&stream, near, Some(1)), read_all(far)).unwrap();

        assert_eq!(start.elapsed().as_secs(), stream.len() as u64 / MIN_RATE);
        assert!(start.elapsed() > STALL_TIMEOUT * 3);
    }

    #[tokio::test(start_paused = true)]
    async fn receiver_that_does_not_read_times_out() {
        let (near, _far) = duplex(STEP_BYTES);

        let error = send(&stream(), near, None).await.unwrap_err();

        assert!(is_timeout(&error), "{error}");
    }
}
