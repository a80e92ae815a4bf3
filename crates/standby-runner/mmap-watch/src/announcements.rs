//! The kernel's record of each `mmap` and `mprotect` on this machine, as profilers read it.
//!
//! A record is in its ring before the call returns. So once the rings are read, every file that has been written
//! through a mapping is known. Reading empty rings takes no system call.

use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::time::Duration;

use parking_lot::Mutex;
use perf_event::data::Record;
use perf_event::events::Software;
use perf_event::{Builder, Sampler};

const ONLINE_PROCESSORS: &str = "/sys/devices/system/cpu/online";
/// For each processor. A process without `CAP_IPC_LOCK` may have twice as much.
const RING_BYTES: usize = 256 << 10;
/// A record has a path.
const LARGEST_RECORD: usize = 8 << 10;
const HEADER_BYTES: usize = 8;

/// Announces the writable shared mappings that any process makes.
pub struct Announcements {
    rings: Mutex<Rings>,
}

struct Rings {
    /// As the kernel lists them.
    processors: String,
    of_processors: Vec<Sampler>,
    /// A processor has run without a ring since the last reading.
    have_gap: bool,
}

/// What was mapped since the last reading.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct News {
    /// The numbers of the files.
    pub inodes: Vec<u64>,
    /// Records may be missing, so any file may have been mapped.
    pub is_incomplete: bool,
}

impl Announcements {
    /// Begins to listen.
    ///
    /// # Errors
    /// Without `CAP_SYS_ADMIN` or `CAP_PERFMON`, and where `perf_event_open` is forbidden.
    pub fn start() -> io::Result<Self> {
        Rings::open().map(|rings| Self { rings: Mutex::new(rings) })
    }

    /// Empties the rings, and returns what concerns the file system with this major and minor number.
    pub fn read(&self, device: (u32, u32)) -> News {
        let mut rings = self.rings.lock();
        let mut news = News { inodes: Vec::new(), is_incomplete: std::mem::take(&mut rings.have_gap) };

        for ring in &mut rings.of_processors {
            read_ring(ring, device, &mut news);
        }
        news
    }

    /// Waits until a ring should be read, for at most `limit`. Only one thread may call it.
    pub fn wait(&self, limit: Duration) {
        self.follow_processors();

        let watch = |ring: &Sampler| libc::pollfd { fd: ring.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        let mut watched: Vec<_> = self.rings.lock().of_processors.iter().map(watch).collect();
        // SAFETY: the pointer and the length are those of the vector.
        unsafe { libc::poll(watched.as_mut_ptr(), watched.len() as libc::nfds_t, limit.as_millis() as i32) };
    }

    /// A virtual machine can get more processors while it runs.
    fn follow_processors(&self) {
        let Ok(online) = fs::read_to_string(ONLINE_PROCESSORS) else { return };
        if online == self.rings.lock().processors {
            return;
        }

        let opened = Rings::open();
        let mut rings = self.rings.lock();
        if let Ok(opened) = opened {
            *rings = opened;
        }
        rings.have_gap = true;
    }
}

impl Rings {
    fn open() -> io::Result<Self> {
        let processors = fs::read_to_string(ONLINE_PROCESSORS)?;
        let numbers = parse_list(&processors).ok_or(io::ErrorKind::InvalidData)?;
        let of_processors = numbers.into_iter().map(open_ring).collect::<io::Result<_>>()?;
        Ok(Self { processors, of_processors, have_gap: false })
    }
}

fn open_ring(processor: usize) -> io::Result<Sampler> {
    let mut builder = Builder::new(Software::DUMMY);
    builder.any_pid().one_cpu(processor).mmap_data(true).mmap2(true).wakeup_watermark(RING_BYTES / 8);

    let mut ring = builder.build()?.sampled(RING_BYTES)?;
    ring.enable()?;
    Ok(ring)
}

fn read_ring(ring: &mut Sampler, device: (u32, u32), news: &mut News) {
    // The kernel says that it has dropped records only once it can write again, which may be much later.
    const MAY_HAVE_BEEN_FULL: usize = RING_BYTES - LARGEST_RECORD;

    let mut bytes = 0;
    while bytes < RING_BYTES
        && let Some(record) = ring.next_record()
    {
        bytes += HEADER_BYTES + record.len();
        match record.parse_record() {
            Ok(Record::Mmap2(mapping)) => {
                let is_ours = mapping.maj().zip(mapping.min()) == Some(device);
                let is_shared = mapping.flags.cast_signed() & libc::MAP_SHARED != 0;
                let is_writable = mapping.prot.cast_signed() & libc::PROT_WRITE != 0;
                news.inodes.extend(mapping.ino().filter(|_| is_ours && is_shared && is_writable));
            }
            Ok(_) => {}
            Err(_) => news.is_incomplete = true,
        }
    }
    news.is_incomplete |= bytes >= MAY_HAVE_BEEN_FULL;
}

/// Such as `0-3,8`.
fn parse_list(list: &str) -> Option<Vec<usize>> {
    let mut numbers = Vec::new();
    for range in list.trim().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        numbers.extend(first.parse::<usize>().ok()?..=last.parse().ok()?);
    }
    Some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_processors_have_ranges_and_gaps() {
        assert_eq!(parse_list("0-2,5\n"), Some(vec![0, 1, 2, 5]));
    }
}

#[cfg(test)]
mod as_root {
    use std::fs::File;
    use std::os::unix::fs::MetadataExt;

    use memmap2::{MmapOptions, MmapRaw};

    use super::*;

    /// On a tmpfs, because an overlay announces the file below it.
    fn file() -> (File, (u32, u32), u64) {
        let file = tempfile::tempfile_in("/dev/shm").unwrap();
        file.set_len(1).unwrap();
        let found = file.metadata().unwrap();
        (file, (libc::major(found.dev()), libc::minor(found.dev())), found.ino())
    }

    #[test]
    fn only_a_writable_mapping_is_announced() {
        testkit::needs::root();
        let announcements = Announcements::start().unwrap();
        let (file, device, inode) = file();

        MmapOptions::new().map_raw_read_only(&file).unwrap();
        assert!(!announcements.read(device).inodes.contains(&inode));

        MmapRaw::map_raw(&file).unwrap();
        assert!(announcements.read(device).inodes.contains(&inode));
    }

    #[test]
    fn a_ring_that_has_run_over_says_so() {
        testkit::needs::root();
        let announcements = Announcements::start().unwrap();
        let (file, device, _) = file();

        let processors = announcements.rings.lock().of_processors.len();
        (0..processors * RING_BYTES / 64).for_each(|_| drop(MmapRaw::map_raw(&file).unwrap()));
        assert!(announcements.read(device).is_incomplete);
    }
}
